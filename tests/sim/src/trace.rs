//! The trace of a run. Its checksum is always computed, and its text only on request.

use std::fmt::Write as _;

/// The lines of a trace and their checksum.
#[derive(Debug, Default)]
pub struct Trace {
    hash: u64,
    lines: u64,
    text: Option<String>,
}

impl Trace {
    pub fn new(with_text: bool) -> Trace {
        Trace {
            text: with_text.then(String::new),
            ..Trace::default()
        }
    }

    /// Records an event. `numbers` identify it in the checksum. `describe` is called only if the
    /// text is kept.
    pub fn note(&mut self, at_us: u64, numbers: &[u64], describe: impl FnOnce() -> String) {
        self.lines += 1;
        for number in [at_us].iter().chain(numbers) {
            self.hash = (self.hash ^ number)
                .wrapping_mul(0x9e37_79b9_7f4a_7c15)
                .rotate_left(29);
        }
        if let Some(text) = &mut self.text {
            let line = describe();
            // Writing to a `String` cannot fail.
            let _ = writeln!(text, "{:>12.6} {line}", at_us as f64 / 1e6);
        }
    }

    pub fn has_text(&self) -> bool {
        self.text.is_some()
    }

    pub fn digest(&self) -> (u64, u64) {
        (self.hash, self.lines)
    }

    pub fn into_text(self) -> Option<String> {
        self.text
    }
}
