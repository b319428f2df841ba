//! Formats log lines as JSON objects.
//!
//! The format of `tracing_subscriber` is not used, because it adds the source file of every record
//! from the `log` crate, which is a path on the build machine.

use std::fmt::{self, Write as _};

use serde_json::Value;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// A log line that is being built. Its fields keep their order.
pub(super) struct Line {
    text: String,
    target: String,
}

impl Line {
    pub fn new(level: Level, target: &str) -> Line {
        let mut text = String::from("{\"timestamp\":\"");
        // Writing to a string cannot fail.
        let _ = SystemTime.format_time(&mut Writer::new(&mut text));
        let _ = write!(text, "\",\"level\":\"{level}\"");
        let target = target.to_owned();
        Line { text, target }
    }

    pub fn add(&mut self, name: &str, value: impl Into<Value>) {
        if !name.starts_with("log.") {
            let _ = write!(self.text, ",{}:{}", Value::from(name), value.into());
        }
    }

    /// Returns the line, including its newline.
    pub fn finish(mut self) -> String {
        let target = std::mem::take(&mut self.target);
        self.add("target", target);
        self.text + "}\n"
    }
}

impl Visit for Line {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "log.target" => value.clone_into(&mut self.target),
            name => self.add(name, value),
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field.name(), value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field.name(), value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field.name(), value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field.name(), value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field.name(), format!("{value:?}"));
    }
}

/// Formats each event as a [`Line`].
pub(super) struct JsonFormat;

impl<S, N> FormatEvent<S, N> for JsonFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = Line::new(*event.metadata().level(), event.metadata().target());
        event.record(&mut line);
        writer.write_str(&line.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_is_one_json_object_without_source_paths() {
        let mut line = Line::new(Level::WARN, "kv_node");
        line.add("message", "a \"quoted\"\nmessage");
        line.add("partition", 2);
        line.add("log.file", "/build/lib.rs");
        let text = line.finish();
        assert_eq!(text.lines().count(), 1);
        let mut value: Value = serde_json::from_str(&text).expect("the line is JSON");
        assert!(value["timestamp"].take().is_string());
        let expected = serde_json::json!({
            "timestamp": null,
            "level": "WARN",
            "message": "a \"quoted\"\nmessage",
            "partition": 2,
            "target": "kv_node",
        });
        assert_eq!(value, expected);
    }
}
