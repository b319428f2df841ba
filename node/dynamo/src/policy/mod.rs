//! Resource-based policies for tables and streams.
//!
//! ```text
//!   PutResourcePolicy ─► parse and validate ─► canonical text ─► the table's metadata
//!   request ─► own table without a policy ─► allowed
//!           └► cached Document ─► evaluate ─► allowed, or AccessDeniedException
//! ```
//!
//! Callers in the table's own account may do anything that no statement denies. Other accounts may
//! do only what a statement allows and none denies, and must refer to the table by its ARN. A
//! policy that cannot be evaluated is rejected when it is submitted, and is never ignored later.
//!
//! A cluster is one region, whichever regions its clients sign for. The region in a `Resource` is
//! therefore ignored, so that a client cannot evade a statement by signing for another region.
//!
//! - `syntax` and `document`: parsing and validation.
//! - `canonical`: the normalized text of a policy.
//! - `evaluate` and `pattern`: evaluation and wildcard matching.
//! - `cache`: the cache of parsed policies.

mod cache;
mod canonical;
mod document;
mod evaluate;
mod pattern;
mod syntax;

use kv_api::Caller;
use kv_api::tables::{Stream, Table};

use super::auth::digits_of;
use super::describe::label;
use super::error::Error;
pub use canonical::{canonical, shown};
pub use document::{Document, Kind};
pub use evaluate::{Decision, RequestContext, user_arn};

/// The principal of the operator's calls. Policies do not apply to it, or a policy that a `KvTable`
/// declares could deny the calls that replace that policy. The slash keeps a `KvAccessKey`
/// from having this name.
pub const OPERATOR: &str = "ringkv/kv-operator";
/// The principal of the web console. Policies apply to it as to any other user.
pub const CONSOLE: &str = "ringkv/console";

/// The actions that manage policies.
const POLICY_ACTIONS: [&str; 3] = [
    "GetResourcePolicy",
    "PutResourcePolicy",
    "DeleteResourcePolicy",
];

/// The actions that can be granted to another account. All others are restricted to the owner (see
/// "DynamoDB API operations supported by resource-based policies").
const CROSS_ACCOUNT_ACTIONS: [&str; 19] = [
    "GetItem",
    "PutItem",
    "UpdateItem",
    "DeleteItem",
    "Query",
    "Scan",
    "SearchVectors",
    "BatchGetItem",
    "BatchWriteItem",
    "ConditionCheckItem",
    "DescribeTable",
    "UpdateTable",
    "DeleteTable",
    "TagResource",
    "UntagResource",
    "ListTagsOfResource",
    "DescribeStream",
    "GetShardIterator",
    "GetRecords",
];

/// The resource that a request accesses: a table, one of its indexes, or its stream.
#[derive(Clone, Copy, Debug)]
pub enum Part<'p> {
    Table,
    Index(&'p str),
    Stream(&'p Stream),
}

/// A request to authorize.
#[derive(Clone, Copy, Debug)]
pub struct Request<'r> {
    pub caller: &'r Caller,
    /// Whether the caller is an administrator, who can always get, put and delete the policies of
    /// its account, as the root user can in DynamoDB.
    pub root: bool,
    /// The action, without the prefix `dynamodb:`.
    pub action: &'r str,
    /// The region to show in ARNs.
    pub region: &'r str,
}

impl Request<'_> {
    /// Checks that the action can be granted across accounts.
    ///
    /// # Errors
    /// Returns [`Error::Validation`] if only the owner may perform it.
    pub fn check_across_accounts(&self) -> Result<(), Error> {
        if CROSS_ACCOUNT_ACTIONS.contains(&self.action) {
            Ok(())
        } else {
            Err(Error::validation(
                "This action is only supported by accounts that match the resource owner\u{2019}s account.",
            ))
        }
    }

    /// Authorizes the request against the policy of `part`.
    ///
    /// # Errors
    /// Returns [`Error::AccessDenied`] if the request is not allowed.
    pub fn check(&self, table: &Table, part: Part<'_>) -> Result<(), Error> {
        let own = table.account == self.caller.account;
        let is_exempt = POLICY_ACTIONS.contains(&self.action) || self.caller.principal == OPERATOR;
        if own && self.root && is_exempt {
            return Ok(());
        }
        let stream = match part {
            Part::Stream(stream) => stream.id,
            Part::Table | Part::Index(_) => 0,
        };
        let (owner, resource) = (digits_of(&table.account), relative_id(&table.name, part));
        let decision = match table.settings.policy(stream) {
            None => Decision::NotApplicable,
            Some(policy) => {
                let cached = cache::document(table.id.0, policy);
                // Deny if this build cannot parse the policy, because it might contain a deny
                // statement.
                cached.document().map_or(Decision::Denied, |document| {
                    document.decision(&self.context(owner, &resource))
                })
            }
        };
        match decision {
            Decision::Allowed => Ok(()),
            Decision::NotApplicable if own => Ok(()),
            Decision::NotApplicable => Err(self.not_allowed(owner, &resource)),
            Decision::Denied => Err(Error::AccessDenied(format!(
                "{} with an explicit deny in a resource-based policy",
                self.not_authorized(owner, &resource)
            ))),
        }
    }

    /// Returns whether `document`, once attached, would prevent the caller from replacing it. This
    /// also applies to the root user, whose exemption does not come from the policy.
    pub fn is_locked_out(&self, document: &Document, table: &Table, part: Part<'_>) -> bool {
        let (owner, resource) = (digits_of(&table.account), relative_id(&table.name, part));
        document.decision(&self.context(owner, &resource)) == Decision::Denied
    }

    fn context<'a>(&'a self, owner: &'a str, resource: &'a str) -> RequestContext<'a> {
        RequestContext {
            account: digits_of(&self.caller.account),
            user: &self.caller.principal,
            action: self.action,
            owner,
            resource,
        }
    }

    /// Returns the error for another account's request that no policy allows. It is also used for
    /// resources that do not exist, so that their existence is not revealed.
    pub fn not_allowed(&self, owner: &str, resource: &str) -> Error {
        Error::AccessDenied(format!(
            "{} because no resource-based policy allows the dynamodb:{} action",
            self.not_authorized(owner, resource),
            self.action
        ))
    }

    fn not_authorized(&self, owner: &str, resource: &str) -> String {
        format!(
            "User: {} is not authorized to perform: dynamodb:{} on resource: arn:aws:dynamodb:{}:{owner}:{resource}",
            user_arn(digits_of(&self.caller.account), &self.caller.principal),
            self.action,
            self.region
        )
    }
}

impl From<syntax::Error> for Error {
    fn from(error: syntax::Error) -> Self {
        match error {
            syntax::Error::Public => Error::validation(error.to_string()),
            _ => Error::invalid(error),
        }
    }
}

/// Returns the part of a resource's ARN after the account ID.
pub fn relative_id(table: &str, part: Part<'_>) -> String {
    match part {
        Part::Table => format!("table/{table}"),
        Part::Index(index) => format!("table/{table}/index/{index}"),
        Part::Stream(stream) => format!("table/{table}/stream/{}", label(stream.created_ms)),
    }
}
