//! The parsers of the DynamoDB API, included from the kv-node sources.

#[path = "../../../../node/src/dynamo/auth/mod.rs"]
pub mod auth;
#[path = "../../../../node/src/dynamo/describe.rs"]
pub mod describe;
#[path = "../../../../node/src/dynamo/error.rs"]
pub mod error;
#[path = "../../../../node/src/dynamo/input/mod.rs"]
pub mod input;
#[path = "../../../../node/src/dynamo/output.rs"]
pub mod output;
#[path = "../../../../node/src/dynamo/partiql/mod.rs"]
pub mod partiql;
pub mod policy;
#[path = "../../../../node/src/dynamo/throttle.rs"]
pub mod throttle;
#[path = "../../../../node/src/dynamo/values.rs"]
pub mod values;
