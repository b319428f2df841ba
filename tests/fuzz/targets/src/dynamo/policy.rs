//! The policy parser and evaluator, included from the kv-node sources.

#[path = "../../../../node/src/dynamo/policy/document.rs"]
pub mod document;
#[path = "../../../../node/src/dynamo/policy/evaluate.rs"]
pub mod evaluate;
#[path = "../../../../node/src/dynamo/policy/pattern.rs"]
pub mod pattern;
#[path = "../../../../node/src/dynamo/policy/syntax.rs"]
pub mod syntax;
