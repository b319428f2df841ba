//! The trace of a run, with one line per event. It is always hashed, and kept as text on request.

use std::hash::{DefaultHasher, Hash, Hasher};

#[derive(Debug, Default)]
pub struct Trace {
    digest: DefaultHasher,
    text: Option<String>,
}

impl Trace {
    pub fn new(with_text: bool) -> Self {
        Self {
            digest: DefaultHasher::new(),
            text: with_text.then(String::new),
        }
    }

    pub fn line(&mut self, at_ms: u64, line: &str) {
        (at_ms, line).hash(&mut self.digest);
        if let Some(text) = &mut self.text {
            text.push_str(&format!("{:>9.3} {line}\n", at_ms as f64 / 1e3));
        }
    }

    pub fn digest(&self) -> u64 {
        self.digest.finish()
    }

    pub fn text(&mut self) -> Option<String> {
        self.text.take()
    }
}
