//! How far the fill of a new index may read. What is written beyond is not logged for that index: the fill will find it.
//!
//! ```text
//!   rows   start ├──── filled ────┼── being filled ──┼────────── unreached ──────────┤ end
//!                               fill               reach
//!                └────── writes are logged and fed ──┘└── writes cost the index nothing ┘
//! ```
//! Invariant: no entry of a row is sent to the index, by any leader, before a command that takes the reach beyond the row is applied. So the index
//! has nothing of it that an unlogged write could leave behind. Each replica decides as it applies a write, so all have the same log.
//!
//! The position of the fill would not do for that: it follows what was sent, and a leader that is lost may have sent more than it has told.

use bytes::Bytes;

use super::command::ReplicaState;
use super::feeds::Feed;

/// The reach is kept ahead of the fill by one part in so many of the partition's tokens.
const PARTS: u128 = 32;
/// Bytes of a row's key: the table, and then the token.
const TABLE_BYTES: usize = 8;
const TOKEN_BYTES: usize = 16;

impl Feed {
    /// Whether this is an index whose fill may not read this row yet.
    pub fn is_short_of(&self, row: &[u8]) -> bool {
        !self.reach.is_empty() && row >= &self.reach[..]
    }

    /// It never goes back, and is done away with at the partition's end.
    pub(super) fn extend_reach(&mut self, to: Bytes, end: &Bytes) {
        if self.is_short_of(&to) {
            self.reach = if to < end { to } else { Bytes::new() };
        }
    }
}

impl ReplicaState {
    /// The reach for a fill that has come to `at`. One that has caught up with the last has little to read, or nobody to give way to: its steps double.
    pub fn reach_from(&self, at: &[u8], has_caught_up: bool) -> Bytes {
        let Some(table) = self.start.get(..TABLE_BYTES) else {
            return self.end.clone();
        };
        let [start, at, end] = [&self.start[..], at, &self.end[..]].map(|key| token(table, key));
        let mut step = end.saturating_sub(start) / PARTS;
        if has_caught_up {
            step = step.max(at.saturating_sub(start));
        }
        match at.checked_add(step) {
            Some(reach) if step > 0 && reach < end => [table, &reach.to_be_bytes()].concat().into(),
            _ => self.end.clone(),
        }
    }
}

/// Of a row or a border of a table; the last one behind the table.
fn token(table: &[u8], key: &[u8]) -> u128 {
    let Some(behind) = key.strip_prefix(table) else {
        return u128::MAX;
    };
    let mut token = [0; TOKEN_BYTES];
    let known = behind.len().min(TOKEN_BYTES);
    token[..known].copy_from_slice(&behind[..known]);
    u128::from_be_bytes(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(token: u128, behind: &[u8]) -> Bytes {
        [&1u64.to_be_bytes()[..], &token.to_be_bytes(), behind]
            .concat()
            .into()
    }

    fn between(start: Bytes, end: Bytes) -> ReplicaState {
        ReplicaState {
            start,
            end,
            ..Default::default()
        }
    }

    #[test]
    fn it_is_a_little_ahead_of_the_fill_and_ends_with_the_partition() {
        let state = between(key(1000, b""), key(4200, b""));
        assert_eq!(state.reach_from(&key(2000, b"row"), false), key(2100, b""));
        assert_eq!(state.reach_from(&key(2000, b""), true), key(3000, b""));
        assert_eq!(state.reach_from(&key(4100, b""), false), state.end);
    }

    #[test]
    fn a_row_that_was_reached_stays_so() {
        let mut feed = Feed {
            reach: "c".into(),
            ..Default::default()
        };
        let mut unreached = |to: &'static str| {
            feed.extend_reach(to.into(), &"f".into());
            (b'a'..b'f').filter(|row| feed.is_short_of(&[*row])).count()
        };
        let left = ["b", "", "d", "c", "f", "e"].map(&mut unreached);
        assert_eq!(left, [3, 3, 2, 2, 0, 0]);
    }

    #[test]
    fn a_fill_that_always_catches_up_is_through_in_a_few_steps() {
        let border = |table: u64| Bytes::copy_from_slice(&table.to_be_bytes());
        for (state, steps) in [
            (between(border(1), border(2)), 7),
            (between(key(7, b"a"), key(7, b"b")), 1),
        ] {
            let next = |at: &Bytes| (*at < state.end).then(|| state.reach_from(at, true));
            let all = std::iter::successors(next(&state.start), next);
            assert_eq!(all.take(100).count(), steps);
        }
    }
}
