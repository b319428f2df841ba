//! Decides what a support bundle may contain.
//!
//! Objects, log lines and admin responses have named fields. Numbers and booleans are kept, but a
//! string is kept only if an allow-list names its field, so a new field is withheld until someone
//! has checked it. Messages have no such structure. They lose the parts in which ringkv, Kubernetes
//! or a library is known to quote data.
//!
//! - `objects`: Kubernetes objects. `logs`: log lines. `responses`: responses of the admin API.
//! - `messages`: free text and URLs.

mod logs;
mod messages;
mod objects;
mod responses;

use std::collections::HashSet;
use std::sync::OnceLock;

pub use logs::log_line;
pub use messages::text;
pub use objects::object;
pub use responses::response;

/// The replacement for anything that is withheld.
const REDACTED: &str = "<redacted>";

/// A set of names, written as one string with white space between them.
struct Names(OnceLock<HashSet<&'static str>>, &'static str);

impl Names {
    const fn new(names: &'static str) -> Self {
        Self(OnceLock::new(), names)
    }

    fn contains(&self, name: &str) -> bool {
        let set = self.0.get_or_init(|| self.1.split_whitespace().collect());
        set.contains(name)
    }
}
