//! Describes an error together with its causes.

use std::error::Error;

/// Joins the messages of an error and its causes with colons, omitting repetitions.
pub fn describe(error: &dyn Error) -> String {
    describe_with(error, |_| None)
}

/// Like [`describe`]. If `summary` returns a text for a cause, that text replaces the cause and all
/// deeper ones.
pub fn describe_with(
    error: &dyn Error,
    summary: fn(&(dyn Error + 'static)) -> Option<String>,
) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let summary = summary(cause);
        source = cause.source().filter(|_| summary.is_none());
        let message = summary.unwrap_or_else(|| cause.to_string());
        if !text.contains(&message) {
            text = format!("{text}: {message}");
        }
    }
    text
}
