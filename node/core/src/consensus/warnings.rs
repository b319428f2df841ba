//! Collects the warnings and errors that raft-rs logs, in memory, so that the core performs no I/O.

use std::fmt::{self, Write as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use slog::{KV as _, Level, Logger, Never, OwnedKVList, Record};

use crate::ids::GroupId;

/// A warning or an error from raft-rs.
#[derive(Debug, PartialEq, Eq)]
pub struct RaftWarning {
    pub group: GroupId,
    pub is_error: bool,
    pub text: String,
}

/// The warnings of a reactor's groups. Clones share them. The reactor takes them in every tick.
///
/// slog requires a logger that is unwind safe, which the locks of `parking_lot` are not.
#[derive(Clone, Debug, Default)]
pub struct RaftWarnings(Arc<Mutex<Vec<RaftWarning>>>);

impl RaftWarnings {
    /// Returns the logger for a group's replica.
    pub fn logger(&self, group: GroupId) -> Logger {
        let warnings = self.clone();
        Logger::root(GroupDrain { group, warnings }, slog::o!())
    }

    pub fn take(&self) -> Vec<RaftWarning> {
        std::mem::take(&mut self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, Vec<RaftWarning>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct GroupDrain {
    group: GroupId,
    warnings: RaftWarnings,
}

impl slog::Drain for GroupDrain {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        if record.level().is_at_least(Level::Warning) {
            let mut text = Text(record.msg().to_string());
            // Writing to a string cannot fail.
            let _ = record.kv().serialize(record, &mut text);
            self.warnings.lock().push(RaftWarning {
                group: self.group,
                is_error: record.level().is_at_least(Level::Error),
                text: text.0,
            });
        }
        Ok(())
    }
}

/// A message, to which the record's fields are appended.
struct Text(String);

impl slog::Serializer for Text {
    fn emit_arguments(&mut self, key: slog::Key, value: &fmt::Arguments<'_>) -> slog::Result {
        Ok(write!(self.0, ", {key}: {value}")?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_warnings_and_discards_other_records() {
        let warnings = RaftWarnings::default();
        let logger = warnings.logger(GroupId(2));
        slog::info!(logger, "became leader");
        slog::warn!(logger, "stepped down"; "term" => 3);
        let expected = RaftWarning {
            group: GroupId(2),
            is_error: false,
            text: "stepped down, term: 3".to_owned(),
        };
        assert_eq!(warnings.take(), [expected]);
        assert_eq!(warnings.take(), []);
    }
}
