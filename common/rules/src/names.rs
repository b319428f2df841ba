//! The syntax of each kind of name, and the messages that several rules use for it.

use crate::check::{Check, matches, size};

const SUBDOMAIN: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*";
const LABEL_NAME: &str = "[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?";
const TABLE_CHAR: &str = "[a-zA-Z0-9_.-]";

/// The message for [`object`], if the object is a Secret.
pub const SECRET: &str = "must be the name of a Secret: DNS labels in lowercase, separated by '.'";
/// The message for [`resource`].
pub const RESOURCE: &str = "must be a DNS label of at most 40 characters: lowercase letters, \
    digits or '-', starting with a letter and not ending with '-'";
/// The message for [`table`].
pub const TABLE: &str = "must be 3 to 255 characters from a-z, A-Z, 0-9, '_', '.' and '-'";
/// The message for [`endpoint`].
pub const ENDPOINT: &str = "must be an http:// or https:// URL without credentials or a query";

/// The name of a Secret and of most other Kubernetes objects: a DNS subdomain (RFC 1123). It is
/// safe in a URL and as a file name.
pub fn object() -> Check {
    size(..=253) & matches(SUBDOMAIN)
}

/// The name of a namespace, a container or a volume: a DNS label (RFC 1123).
pub fn dns_label() -> Check {
    matches("[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
}

/// A name in a certificate: a DNS name, which may have a wildcard, or an IP address.
pub fn host() -> Check {
    matches(&format!("([*][.])?{SUBDOMAIN}")) | matches("([0-9a-fA-F]{0,4}:){2,8}[0-9a-fA-F.]*")
}

/// The name of a cluster, a cache, a pipeline, an access key or a backup schedule. The names of
/// their objects add suffixes to it, and must remain DNS labels.
pub fn resource() -> Check {
    matches("[a-z]([-a-z0-9]{0,38}[a-z0-9])?")
}

/// The name of a region.
pub fn region() -> Check {
    matches("[a-z]([-a-z0-9]{0,30}[a-z0-9])?")
}

/// The name of a table or an index in the DynamoDB API.
pub fn table() -> Check {
    matches(&format!("{TABLE_CHAR}{{3,255}}"))
}

/// The name of a table, or a prefix of one that is followed by `*`.
pub fn table_pattern() -> Check {
    table() | matches(&format!("{TABLE_CHAR}{{1,254}}[*]"))
}

/// The ID of an account.
pub fn account() -> Check {
    matches("[0-9]{12}")
}

/// The URL of an S3-compatible service. It has no user information, because it appears in error
/// messages.
pub fn endpoint() -> Check {
    matches(r"https?://[^@?#\s]+")
}

/// The value of a label, unless it is empty. The name of a zone is such a value.
pub fn label_value() -> Check {
    matches(LABEL_NAME)
}

/// The key of a label.
pub fn label_key() -> Check {
    key(SUBDOMAIN)
}

/// The key of an annotation. Unlike that of a label, its prefix may have capital letters.
pub fn annotation_key() -> Check {
    key(&format!("(?i:{SUBDOMAIN})"))
}

fn key(prefix: &str) -> Check {
    matches(&format!("([^/]{{1,253}}/)?{LABEL_NAME}")) & matches(&format!("({prefix}/)?[^/]*"))
}
