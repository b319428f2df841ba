//! A shared connection that is replaced after a failure and at regular intervals. A new connection
//! reads the Secret again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

const AGE_MAX: Duration = Duration::from_secs(300);

/// The current connection, if there is one, and when it was opened.
pub struct Connection<T>(Mutex<Option<(Arc<T>, Instant)>>);

impl<T> Default for Connection<T> {
    fn default() -> Self {
        Connection(Mutex::new(None))
    }
}

impl<T> Connection<T> {
    /// Returns the current connection, or else the result of `open`.
    pub async fn get<E>(&self, open: impl Future<Output = Result<T, E>>) -> Result<Arc<T>, E> {
        let mut current = self.0.lock().await;
        if let Some((connection, _)) = current.as_ref().filter(|(_, at)| at.elapsed() < AGE_MAX) {
            return Ok(connection.clone());
        }
        let connection = Arc::new(open.await?);
        *current = Some((connection.clone(), Instant::now()));
        Ok(connection)
    }

    /// Discards a connection that has failed, unless it has been replaced already.
    pub async fn discard(&self, failed: &Arc<T>) {
        self.0
            .lock()
            .await
            .take_if(|(current, _)| Arc::ptr_eq(current, failed));
    }
}
