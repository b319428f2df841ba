//! Reads request bodies.
//!
//! Memory is charged as a body arrives, not for the length that it announces.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use http::request::Parts;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use sha2::{Digest as _, Sha256};

use super::Client;
use super::client::STREAM_BYTES;
use super::pool::{PROGRESS_BYTES, PoolCharge};

/// The memory of a header beside its name and value, in bytes.
const HEADER_BYTES: usize = 128;

/// Why a body is not available.
#[derive(Debug)]
pub enum Error {
    TooLarge,
    /// There was no memory for the body, so it was read and discarded. Its SHA-256 lets the caller
    /// still authenticate the connection, so that a retry does not compete with unauthenticated
    /// traffic again.
    Discarded {
        digest: [u8; 32],
    },
    /// The upload was ended to free memory for others.
    Evicted,
    /// The body did not arrive in time, or the connection failed.
    Lost,
}

/// A complete body.
#[derive(Debug)]
pub struct Body {
    pub bytes: Bytes,
    /// Drop this once the request's reservation covers the body.
    pub charge: Option<PoolCharge>,
}

/// Reads a body of at most `bytes_max` within `timeout`.
///
/// # Errors
/// [`Error`].
pub async fn read(
    client: &Client,
    parts: &Parts,
    mut body: Incoming,
    bytes_max: usize,
    timeout: Duration,
) -> Result<Body, Error> {
    let first = next(&mut body).now_or_never().transpose()?.flatten();
    let first = first.unwrap_or_default();
    // Most bodies arrive with their headers. They need no copy, timer or charge.
    if body.is_end_stream() {
        return Ok(Body {
            bytes: first,
            charge: None,
        });
    }
    let (mut charge, evicted) = client.upload();
    let headers = parts.headers.iter();
    let headers = headers.map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len());
    let uri = parts
        .uri
        .path_and_query()
        .map_or(0, |uri| uri.as_str().len());
    charge
        .try_grow(STREAM_BYTES + uri + headers.sum::<usize>())
        .map_err(|_| Error::Evicted)?;
    // Boxed, because every request's future would otherwise have room for it.
    Box::pin(async {
        tokio::select! {
            biased;
            body = read_rest(first, body, bytes_max, charge) => body,
            () = evicted.cancelled() => Err(Error::Evicted),
            () = tokio::time::sleep(timeout) => Err(Error::Lost),
        }
    })
    .await
}

async fn read_rest(
    mut data: Bytes,
    mut body: Incoming,
    bytes_max: usize,
    mut charge: PoolCharge,
) -> Result<Body, Error> {
    let mut whole = Vec::new();
    loop {
        let length = whole.len() + data.len();
        let rest = body.size_hint();
        if rest.lower().saturating_add(length as u64) > bytes_max as u64 {
            break;
        }
        if length > whole.capacity() {
            let announced = rest
                .upper()
                .map_or(bytes_max, |rest| length + rest as usize);
            let capacity = (2 * whole.capacity()).min(announced).max(length);
            if charge.try_grow(capacity - whole.capacity()).is_err() {
                break;
            }
            whole.reserve_exact(capacity - whole.len());
        }
        if length / PROGRESS_BYTES > whole.len() / PROGRESS_BYTES {
            charge.lease.note_progress();
        }
        whole.extend_from_slice(&std::mem::take(&mut data));
        let Some(more) = next(&mut body).await? else {
            // The body may now wait for a reservation. Evicting it would free nothing.
            charge.lease.note_progress();
            return Ok(Body {
                bytes: whole.into(),
                charge: Some(charge),
            });
        };
        data = more;
    }
    // Many clients read the response only after they have sent the whole body.
    let mut length = whole.len() + data.len();
    let mut hasher = Sha256::new().chain_update(&whole).chain_update(data);
    charge.shrink(std::mem::take(&mut whole).capacity());
    while length <= 2 * bytes_max
        && let Some(data) = next(&mut body).await?
    {
        length += data.len();
        hasher.update(data);
    }
    Err(if length > bytes_max {
        Error::TooLarge
    } else {
        Error::Discarded {
            digest: hasher.finalize().into(),
        }
    })
}

/// Returns the next data of a body, or `None` at its end.
async fn next(body: &mut Incoming) -> Result<Option<Bytes>, Error> {
    let frame = body.frame().await.transpose().map_err(|_| Error::Lost)?;
    Ok(frame.and_then(|frame| frame.into_data().ok()))
}
