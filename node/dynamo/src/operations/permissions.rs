//! Enforces the role and the table limits of the caller's access key.
//!
//! | Check | Where |
//! | --- | --- |
//! | The role allows the operation. | Before any operation runs or is forwarded. |
//! | The role allows a PartiQL statement. | Where the statement looks up its table. |
//! | The key covers the table. | Before every lookup, so that a denial reveals no table. |
//! | The key covers a new table. | In `CreateTable` and in restores. |
//! | A listing shows only covered tables. | In each `List` operation. |
//! | The key stays within its quotas, and blocks no maintenance. | See `quotas`. |
//!
//! Resource policies are evaluated afterwards, and can only restrict a key further.

use std::sync::OnceLock;

use bytes::Bytes;
use kv_access::{Grant, Role};

use super::{Context, Operation};
use crate::auth::digits_of;
use crate::error::Error;
use crate::input::table_name_of;
use crate::policy::{CONSOLE, user_arn};

/// The permissions of one request.
#[derive(Clone, Debug)]
pub struct Permissions {
    grant: Grant,
    partial_denial: OnceLock<String>,
    /// The table and the action of a PartiQL statement of the console, for the audit log.
    statement: OnceLock<(String, &'static str)>,
}

impl Permissions {
    pub fn new(grant: Grant) -> Self {
        Permissions {
            grant,
            partial_denial: OnceLock::new(),
            statement: OnceLock::new(),
        }
    }

    /// Encodes the grant, for the node that runs the request in place of this process.
    pub(super) fn encode(&self) -> Result<Bytes, Error> {
        let json = serde_json::to_vec(&self.grant);
        Ok(json.map_err(|e| Error::Internal(e.to_string()))?.into())
    }

    pub(super) fn decode(encoded: &[u8]) -> Result<Self, Error> {
        let unknown = |_| Error::Unavailable("the node does not know the role of the key".into());
        serde_json::from_slice(encoded)
            .map(Self::new)
            .map_err(unknown)
    }

    pub(super) fn grant(&self) -> &Grant {
        &self.grant
    }

    pub(crate) fn role(&self) -> Role {
        self.grant.role
    }

    pub(super) fn is_admin(&self) -> bool {
        self.grant.role == Role::Admin
    }

    /// Whether the key covers the table with this name.
    pub(super) fn covers(&self, table: &str) -> bool {
        self.grant.covers(table)
    }

    /// Notes the error of one statement of a batch, whose request succeeds nevertheless.
    pub(super) fn note_failure(&self, error: &Error) {
        if let Error::AccessDenied(message) = error {
            self.partial_denial.get_or_init(|| message.clone());
        }
    }

    pub(crate) fn statement(&self) -> Option<(&str, &'static str)> {
        let (table, action) = self.statement.get()?;
        Some((table, action))
    }

    /// Returns the message of the first statement that was denied.
    pub(crate) fn partial_denial(&self) -> Option<&str> {
        self.partial_denial.get().map(String::as_str)
    }
}

impl Context<'_> {
    /// Checks that the key may request the operation at all. A denial names `table`.
    pub(super) fn check_role(&self, table: Option<&str>) -> Result<(), Error> {
        let (grant, action) = (&self.permissions.grant, self.operation.name());
        if grant.role < self.operation.role() {
            return Err(self.denied_by_role(action, table));
        }
        // An import can read the export of any table.
        if self.operation == Operation::ImportTable && grant.is_limited() {
            return Err(self.denied(action, None, "is limited to some tables"));
        }
        Ok(())
    }

    /// Checks the role for a PartiQL statement. `action` is the operation that executes it.
    pub(super) fn check_item_action(&self, table: &str, action: &'static str) -> Result<(), Error> {
        if self.operation.is_partiql() && self.caller.principal == CONSOLE {
            (self.permissions.statement).get_or_init(|| (table.to_owned(), action));
        }
        let is_allowed = self.permissions.grant.role >= Role::ReadWrite
            || !self.operation.is_partiql()
            || matches!(action, "GetItem" | "Query" | "Scan");
        if is_allowed {
            Ok(())
        } else {
            Err(self.denied_by_role(self.action(action), Some(table)))
        }
    }

    /// Checks that the key covers a table, which is given by its name or its ARN.
    pub(super) fn check_table(&self, table: &str, action: &str) -> Result<(), Error> {
        if self.permissions.covers(table_name_of(table)) {
            Ok(())
        } else {
            Err(self.denied(action, Some(table), "is limited to other tables"))
        }
    }

    fn denied_by_role(&self, action: &str, table: Option<&str>) -> Error {
        let role = self.permissions.grant.role;
        self.denied(action, table, &format!("has the role {role:?}"))
    }

    /// Returns a denial that begins like those of DynamoDB.
    pub(super) fn denied(&self, action: &str, table: Option<&str>, why: &str) -> Error {
        let account = digits_of(&self.caller.account);
        let resource = table.map_or_else(String::new, |table| {
            let owner = self.other_account(table).unwrap_or(account);
            let (region, name) = (self.region, table_name_of(table));
            format!(" on resource: arn:aws:dynamodb:{region}:{owner}:table/{name}")
        });
        Error::AccessDenied(format!(
            "User: {} is not authorized to perform: dynamodb:{action}{resource} because its access key {why}",
            user_arn(account, &self.caller.principal),
        ))
    }
}
