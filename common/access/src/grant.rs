//! What an access key may do.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::policy::KeyPolicy;

/// A set of operations. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Reads items and streams, and lists and describes resources.
    ReadOnly,
    /// Also writes items.
    ReadWrite,
    /// Also creates, changes and deletes tables, policies and backups.
    Admin,
}

/// A role on a set of tables. A policy can restrict it further, but cannot extend it.
///
/// Unknown fields are rejected, because such a field could be a restriction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    pub role: Role,
    tables: Option<Arc<[String]>>,
    quota_percent: Option<u8>,
    /// Whether policies name the holder as an IAM role, and not as a user.
    pub is_session: bool,
    /// The policy of the key. It must allow each request.
    pub key_policy: Option<KeyPolicy>,
    /// The policy that a session was requested with. It must also allow each request.
    pub session_policy: Option<KeyPolicy>,
}

/// The quota of a grant that is limited to some tables, unless it has another one.
const QUOTA_PERCENT_DEFAULT: u8 = 25;

impl Grant {
    /// Returns the grant of a role on all tables.
    pub const fn unlimited(role: Role) -> Grant {
        Grant {
            role,
            tables: None,
            quota_percent: None,
            is_session: false,
            key_policy: None,
            session_policy: None,
        }
    }

    /// Creates a grant. `tables` has the form of [`User::tables`](crate::config::User::tables).
    pub fn new(role: Role, tables: Option<&[String]>) -> Grant {
        Grant {
            tables: tables.map(Arc::from),
            ..Grant::unlimited(role)
        }
    }

    /// Sets the quota. `None` selects the default.
    pub fn with_quota(self, quota_percent: Option<u8>) -> Grant {
        Grant {
            quota_percent,
            ..self
        }
    }

    /// Returns the percentage of the cluster's shared resources that the grant's tables may use, or
    /// `None` if they may use all.
    pub fn quota_percent(&self) -> Option<u8> {
        let default = self.is_limited().then_some(QUOTA_PERCENT_DEFAULT);
        self.quota_percent
            .or(default)
            .filter(|percent| *percent < 100)
    }

    /// Whether the key or the session has a policy.
    pub fn has_policy(&self) -> bool {
        self.key_policy.is_some() || self.session_policy.is_some()
    }

    /// Whether the grant applies only to some tables.
    pub fn is_limited(&self) -> bool {
        self.tables.is_some()
    }

    /// Whether the grant applies to the table with this name, and to its indexes, streams and
    /// backups.
    pub fn covers(&self, table: &str) -> bool {
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => table.starts_with(prefix),
            None => table == pattern,
        };
        let patterns = self.tables.as_deref();
        patterns.is_none_or(|patterns| patterns.iter().any(matches))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn covers_exact_names_and_prefixes() {
        let patterns = ["rides".to_owned(), "team-a.*".to_owned()];
        let grant = Grant::new(Role::ReadOnly, Some(&patterns));
        for (table, expected) in [
            ("rides", true),
            ("rides2", false),
            ("Rides", false),
            ("team-a.", true),
            ("team-a.orders", true),
            ("team-ab", false),
            ("x.team-a.orders", false),
        ] {
            assert_eq!(grant.covers(table), expected, "{table}");
        }
        assert!(Grant::unlimited(Role::ReadOnly).covers("rides"));
        assert!(!Grant::new(Role::Admin, Some(&[])).covers("rides"));
    }
}
