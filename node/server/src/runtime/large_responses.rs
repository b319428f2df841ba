//! Limits the memory and the CPU time of large responses.
//!
//! A front end renders a response without yielding, which takes 100 ms for the most expensive item.
//! If hundreds of such tasks were runnable at once, every other task, including the reactors, would
//! wait for all of them. Large responses therefore sleep in a [`RenderQueue`], and are charged to a
//! budget meanwhile.

use kv_core::admission::{Charge, Controller, MemoryKind};
use kv_core::api::{Error, Response};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::yield_now;

use super::mailbox::ChargedResponse;

/// A response with more bytes of items than this is large. A smaller one is rendered within a few
/// milliseconds.
pub const LARGE_BYTES: usize = 16 << 10;

/// Charges a large result. If there is no memory and the request has changed nothing, replaces the
/// result with a throttling error.
pub(super) fn charge(admission: &Controller, result: Result<Response, Error>) -> ChargedResponse {
    let bytes = match &result {
        Ok(response) => response.encoded_len(),
        Err(Error::ConditionFailed { item: Some(item) }) => item.len(),
        Err(_) => 0,
    };
    match result {
        _ if bytes <= LARGE_BYTES => (result, Charge::default()),
        Ok(Response::Write(_)) => (result, admission.charge(MemoryKind::Responses, bytes)),
        _ => match admission.admit_response(bytes) {
            Ok(charge) => (result, charge),
            Err(throttle) => (Err(throttle.into()), Charge::default()),
        },
    }
}

/// Makes at most one task with a large response runnable per worker thread.
#[derive(Debug)]
pub struct RenderQueue {
    permits: Semaphore,
}

impl Default for RenderQueue {
    fn default() -> RenderQueue {
        let workers = Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers());
        RenderQueue {
            permits: Semaphore::new(workers),
        }
    }
}

impl RenderQueue {
    /// Waits until earlier large responses and all runnable tasks have run. The caller must render
    /// its response before it yields again.
    pub async fn wait(&self) {
        let _permit = self.permits.acquire().await;
        yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kv_core::admission::Throttle;
    use kv_core::api::{GetResponse, WriteResponse};

    use super::*;

    #[test]
    fn full_budget_throttles_only_large_results_without_effect() {
        let admission = Controller::default();
        let item = |bytes| Some(Bytes::from(vec![0; bytes]));
        let read = |bytes| {
            Ok(Response::Get(GetResponse {
                item: item(bytes),
                version: 1,
                causality: None,
            }))
        };
        let written = Ok(Response::Write(WriteResponse {
            attributes: item(400_000),
            ..Default::default()
        }));
        let failed = Err(Error::ConditionFailed {
            item: item(400_000),
        });
        let throttled = Err(Throttle::ReadMemory.into());
        let large = read(admission.limit_bytes(MemoryKind::Responses));
        let (result, memory) = charge(&admission, large);
        assert!(result.is_ok());
        assert_eq!(charge(&admission, read(400_000)).0, throttled);
        assert_eq!(charge(&admission, failed.clone()).0, throttled);
        assert_eq!(charge(&admission, read(1000)).0, read(1000));
        assert!(charge(&admission, written.clone()).0 == written);
        drop(memory);
        assert!(charge(&admission, failed.clone()).0 == failed);
    }
}
