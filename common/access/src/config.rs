//! The access configuration, which the operator writes as a JSON file.
//!
//! The file holds secrets, so neither an error message nor `Debug` output may quote it. Unknown
//! fields are rejected, because such a field could be a restriction.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Role;

/// The contents of the file. The default accepts no request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Config {
    /// An opaque value that changes with the other fields. A process reports it once it has loaded
    /// the file.
    pub revision: String,
    /// Whether any signature is accepted. `users` must then be empty.
    pub allow_unauthenticated: bool,
    pub users: Vec<User>,
    /// Without it, no service account can sign in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_issuer: Option<TokenIssuer>,
    /// Without it, the ports serve only plaintext.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
}

/// An identity with its permissions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct User {
    /// The name in resource policies: `arn:aws:iam::ACCOUNT:user/NAME`, or `…:role/NAME` if
    /// `sessions` is set.
    pub name: String,
    /// The account whose tables the user accesses.
    pub account: String,
    pub role: Role,
    /// Table names, or prefixes that end in `*`. `None` means all tables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tables: Option<Vec<String>>,
    /// The percentage of the cluster's shared resources that those tables may use. `None` means 25
    /// if `tables` is set, and otherwise 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_percent: Option<u8>,
    /// An IAM policy that must also allow each request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// Makes this an IAM role. Its `keys` then sign sessions, and are not accepted for requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions: Option<Sessions>,
    /// The user's credentials. There are two during a rotation, of which the first is current.
    pub keys: Vec<KeyPair>,
}

/// Who may assume a role, and for how long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Sessions {
    /// The accepted `sub` claims, such as `system:serviceaccount:NAMESPACE:NAME`.
    pub subjects: Vec<String>,
    /// The maximum duration of a session, in seconds.
    pub seconds_max: u32,
}

/// The issuer of the tokens with which service accounts sign in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TokenIssuer {
    /// The required `iss` claim.
    pub issuer: String,
    /// A value that the `aud` claim must contain.
    pub audience: String,
    /// The issuer's public keys, as JSON Web Keys (RFC 7517).
    pub keys: Vec<serde_json::Value>,
}

impl User {
    /// Returns an administrator of all tables, who is named after the access key ID.
    pub fn admin(id: &str, secret: &str, account: &str) -> User {
        User {
            name: id.to_owned(),
            account: account.to_owned(),
            role: Role::Admin,
            tables: None,
            quota_percent: None,
            policy: None,
            sessions: None,
            keys: vec![KeyPair {
                id: id.to_owned(),
                secret: secret.to_owned(),
            }],
        }
    }
}

/// An access key ID and its secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyPair {
    pub id: String,
    pub secret: String,
}

impl fmt::Debug for KeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyPair")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

/// TLS on the client ports.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Tls {
    /// The certificate, followed by any intermediates, in PEM.
    pub certificate: String,
    /// The private key, in PEM.
    pub key: String,
    /// Whether the same ports also serve requests without TLS.
    #[serde(default)]
    pub allow_plaintext: bool,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("allow_plaintext", &self.allow_plaintext)
            .finish_non_exhaustive()
    }
}

impl Config {
    /// Returns a configuration without TLS. If `users` is empty, it accepts any signature.
    pub fn with_users(users: Vec<User>) -> Config {
        Config {
            allow_unauthenticated: users.is_empty(),
            users,
            ..Config::default()
        }
    }
}
