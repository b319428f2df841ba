//! IAM policies: those of tables and streams, those of access keys, and those of sessions.
//!
//! A policy that uses anything that is not evaluated is rejected when it is submitted, and the
//! error names that part. Evaluation follows "Policy evaluation logic" in the IAM User Guide,
//! except for `dynamodb:LeadingKeys`, which is stricter (see [`Items`]).
//!
//! - `syntax`, `document` and `condition`: parsing and validation.
//! - `canonical`: the normalized text of a policy.
//! - `evaluate` and `pattern`: evaluation and wildcard matching.

mod canonical;
mod condition;
mod document;
mod evaluate;
mod pattern;
mod syntax;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use canonical::{canonical, shown};
pub use document::{Document, Kind};
pub use evaluate::{Decision, Identity, Items, Origin, RequestContext, Tags};
pub use syntax::Error;

/// The policy of an access key or of a session. It is serialized as its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct KeyPolicy(Arc<(String, Document)>);

impl KeyPolicy {
    /// Parses and validates a policy.
    ///
    /// # Errors
    /// The policy is too long, malformed or unsupported.
    pub fn parse(text: &str) -> Result<KeyPolicy, Error> {
        let document = Document::parse(text, Kind::Key)?;
        Ok(KeyPolicy(Arc::new((text.to_owned(), document))))
    }

    pub fn document(&self) -> &Document {
        &self.0.1
    }
}

impl TryFrom<String> for KeyPolicy {
    type Error = Error;

    fn try_from(text: String) -> Result<KeyPolicy, Error> {
        KeyPolicy::parse(&text)
    }
}

impl From<KeyPolicy> for String {
    fn from(policy: KeyPolicy) -> String {
        policy.0.0.clone()
    }
}
