//! Shared code of the batch operations: concurrent execution, and unprocessed requests.

use std::future::Future;

use futures::future::join_all;
use kv_api as api;

use crate::error::Error;

/// The outcome of one request in a batch.
#[derive(Debug)]
pub enum BatchOutcome<T> {
    Done(T),
    /// The request had no effect and may be sent again.
    Unprocessed,
}

/// Runs the requests of one batch concurrently, starting them in order. Returns their outcomes in
/// the same order.
///
/// # Errors
/// The first error that cannot be reported as unprocessed. If no request succeeded because capacity
/// was lacking, the whole batch is rejected, as in DynamoDB.
pub async fn run_all<T, F>(requests: Vec<F>) -> Result<Vec<BatchOutcome<T>>, Error>
where
    F: Future<Output = Result<T, api::Error>>,
{
    // A single task starts the requests in order, so each partition applies them in order.
    classify_outcomes(join_all(requests).await)
}

/// Classifies the results of a batch as done or unprocessed.
///
/// # Errors
/// See [`run_all`].
pub fn classify_outcomes<T>(
    results: impl IntoIterator<Item = Result<T, api::Error>>,
) -> Result<Vec<BatchOutcome<T>>, Error> {
    let mut outcomes = Vec::new();
    let mut rejection = None;
    let mut done = 0;
    for result in results {
        outcomes.push(match result {
            Ok(value) => {
                done += 1;
                BatchOutcome::Done(value)
            }
            // A conflict is brief and unrelated to capacity, so it never fails the whole batch.
            Err(api::Error::Conflict { .. }) => BatchOutcome::Unprocessed,
            Err(
                error @ (api::Error::Throttled(_)
                | api::Error::ThrottledBy(_)
                | api::Error::CapacityExceeded(_)
                | api::Error::Unavailable(_)
                | api::Error::RegionCatchingUp),
            ) => {
                rejection = Some(error);
                BatchOutcome::Unprocessed
            }
            Err(error) => return Err(error.into()),
        });
    }
    match rejection {
        Some(error) if done == 0 => Err(error.into()),
        _ => Ok(outcomes),
    }
}
