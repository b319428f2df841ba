//! Decompresses requests (`Content-Encoding: gzip`) and compresses responses (`Accept-Encoding`).
//!
//! Signatures and checksums cover the bytes on the wire. The size limit of a body also applies
//! after decompression.

use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::{GzEncoder, ZlibEncoder};
use http::HeaderName;
use http::header::{self, HeaderMap};

use super::error::Error;
use kv_frontend::RequestMemory;

/// The number of bytes to decompress before yielding to other tasks. This takes less than 1 ms.
const STEP_BYTES: usize = 256 << 10;
/// The window and the tables of a decoder, in bytes.
const DECODER_BYTES: usize = 80 << 10;
/// Smaller responses are not compressed, as in DynamoDB (Alternator's `test_compressed_response`).
const RESPONSE_BYTES_MIN: usize = 4096;

fn encoding(headers: &HeaderMap) -> &str {
    text(headers, header::CONTENT_ENCODING).map_or("", str::trim)
}

/// Returns whether the request body is compressed with any encoding.
pub fn is_compressed(headers: &HeaderMap) -> bool {
    let encoding = encoding(headers);
    !encoding.is_empty() && !encoding.eq_ignore_ascii_case("identity")
}

/// Decompresses a body. Both the compressed and the decompressed bytes are added to `memory`.
///
/// # Errors
/// Fails if the body is not valid gzip, uses another encoding or expands beyond `bytes_max`, or if
/// memory is exhausted.
pub async fn inflate(
    headers: &HeaderMap,
    body: &[u8],
    memory: &RequestMemory,
    bytes_max: usize,
) -> Result<Vec<u8>, Error> {
    if !encoding(headers).eq_ignore_ascii_case("gzip") {
        return Err(decompression_error());
    }
    memory.grow(body.len() + DECODER_BYTES).await?;
    let mut reader = MultiGzDecoder::new(body);
    let mut plain = Vec::new();
    loop {
        let mut step = reader.by_ref().take(STEP_BYTES as u64);
        let read = step
            .read_to_end(&mut plain)
            .map_err(|_| decompression_error())?;
        if plain.len() > bytes_max {
            return Err(Error::Serialization(Some(
                "The decompressed request is too large",
            )));
        }
        memory.try_grow(read)?;
        if read < STEP_BYTES {
            return Ok(plain);
        }
        tokio::task::yield_now().await;
    }
}

/// DynamoDB returns an internal error for a body that it cannot decompress (Alternator's
/// `test_compressed_request`).
fn decompression_error() -> Error {
    Error::Internal("Internal server error".into())
}

/// A content coding for responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coding {
    Gzip,
    /// The zlib format, as RFC 9110 specifies.
    Deflate,
}

impl Coding {
    pub fn name(self) -> &'static str {
        match self {
            Coding::Gzip => "gzip",
            Coding::Deflate => "deflate",
        }
    }

    /// Compresses a response body.
    pub fn compress(self, plain: &[u8]) -> Vec<u8> {
        let out = Vec::with_capacity(plain.len() / 2);
        // Writing to memory does not fail.
        let compressed = match self {
            Coding::Gzip => {
                let mut encoder = GzEncoder::new(out, Compression::fast());
                let written = encoder.write_all(plain);
                written.and_then(|()| encoder.finish())
            }
            Coding::Deflate => {
                let mut encoder = ZlibEncoder::new(out, Compression::fast());
                let written = encoder.write_all(plain);
                written.and_then(|()| encoder.finish())
            }
        };
        compressed.unwrap_or_default()
    }
}

/// Chooses the coding for a response of `bytes` bytes. The listed coding with the highest weight
/// wins, and the first one wins a tie. If `*` has a higher weight, it selects an unlisted coding.
pub fn negotiate(headers: &HeaderMap, bytes: usize) -> Option<Coding> {
    if bytes < RESPONSE_BYTES_MIN {
        return None;
    }
    let mut named: Vec<(Coding, f64)> = Vec::new();
    let mut any = 0.0;
    for one in text(headers, header::ACCEPT_ENCODING)?.split(',') {
        let mut parts = one.split(';');
        let coding = match parts.next().unwrap_or_default().trim() {
            name if name.eq_ignore_ascii_case("gzip") => Some(Coding::Gzip),
            name if name.eq_ignore_ascii_case("deflate") => Some(Coding::Deflate),
            "*" => None,
            _ => continue,
        };
        let weight = weight(parts);
        match coding {
            None => any = f64::max(any, weight),
            Some(coding) => match named.iter_mut().find(|(known, _)| *known == coding) {
                Some((_, known)) => *known = known.max(weight),
                None => named.push((coding, weight)),
            },
        }
    }
    let (mut best, mut greatest) = (None, 0.0);
    for (coding, weight) in &named {
        if *weight > greatest {
            (best, greatest) = (Some(*coding), *weight);
        }
    }
    let is_named = |coding: &Coding| named.iter().any(|(known, _)| known == coding);
    let others = [Coding::Gzip, Coding::Deflate];
    let other = others.into_iter().find(|coding| !is_named(coding));
    match other.filter(|_| any > greatest) {
        Some(other) => Some(other),
        None => best,
    }
}

/// Returns the first `q` parameter, clamped to 0..=1. Defaults to 1 if it is missing or invalid.
fn weight<'p>(mut parameters: impl Iterator<Item = &'p str>) -> f64 {
    let value = parameters.find_map(|parameter| {
        let (name, value) = parameter.split_once('=')?;
        name.trim().eq_ignore_ascii_case("q").then(|| value.trim())
    });
    let weight: Option<f64> = value.and_then(|value| value.parse().ok());
    weight
        .filter(|w| !w.is_nan())
        .unwrap_or(1.0)
        .clamp(0.0, 1.0)
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;
    use kv_frontend::{Limits, Sizes};

    fn headers(name: HeaderName, value: &'static str) -> HeaderMap {
        [(name, HeaderValue::from_static(value))]
            .into_iter()
            .collect()
    }

    #[tokio::test]
    async fn decompresses_within_limits() {
        let plain = vec![b'x'; STEP_BYTES];
        let compressed = Coding::Gzip.compress(&plain);
        let gzip = headers(header::CONTENT_ENCODING, "GZip");
        let inflated =
            async |headers: &HeaderMap, compressed: &[u8], bytes_max: usize, budget: usize| {
                let limits = Limits::new(Sizes {
                    requests_bytes: budget,
                    ..Sizes::default()
                });
                inflate(headers, compressed, &limits.reserve(), bytes_max).await
            };
        let (bytes_max, budget) = (plain.len(), 2 * plain.len());
        assert_eq!(
            inflated(&gzip, &compressed, bytes_max, budget).await,
            Ok(plain)
        );
        assert!(
            inflated(&gzip, &compressed, bytes_max - 1, budget)
                .await
                .is_err()
        );
        assert!(
            inflated(&gzip, &compressed, bytes_max, bytes_max / 2)
                .await
                .is_err()
        );
        assert!(
            inflated(&gzip, b"no gzip", bytes_max, budget)
                .await
                .is_err()
        );
        let half = &compressed[..compressed.len() - 9];
        assert!(inflated(&gzip, half, bytes_max, budget).await.is_err());
        let other = headers(header::CONTENT_ENCODING, "br");
        assert!(
            inflated(&other, &compressed, bytes_max, budget)
                .await
                .is_err()
        );
        assert!(is_compressed(&gzip) && is_compressed(&other) && !is_compressed(&HeaderMap::new()));
    }

    #[test]
    fn negotiates_the_response_coding() {
        use Coding::{Deflate, Gzip};
        for (accepted, coding) in [
            ("gzip", Some(Gzip)),
            ("deflate, GZIP;q=0.5", Some(Deflate)),
            ("br, identity, deflate, gzip", Some(Deflate)),
            ("gzip; q=0", None),
            (
                "br, gzip;q=0, deflate; q = 0.5 , identity;q=0",
                Some(Deflate),
            ),
            ("*", Some(Gzip)),
            ("*, deflate;q=0.5", Some(Gzip)),
            ("*, deflate", Some(Deflate)),
            ("*, gzip;q=0.5", Some(Deflate)),
            ("deflate;q=0.5,gzip;q=0.", Some(Deflate)),
            ("gzip;nq=1;q=0 ", None),
            ("gzip;q=nan, deflate;q=31", Some(Gzip)),
            ("identity", None),
        ] {
            let sent = headers(header::ACCEPT_ENCODING, accepted);
            assert_eq!(negotiate(&sent, 5000), coding, "{accepted}");
            assert_eq!(negotiate(&sent, 4000), None, "{accepted}");
        }
        assert_eq!(negotiate(&HeaderMap::new(), 5000), None);
        let plain = vec![b'x'; 5000];
        let mut back = Vec::new();
        let compressed = Deflate.compress(&plain);
        let read = flate2::read::ZlibDecoder::new(&compressed[..]).read_to_end(&mut back);
        assert!(read.is_ok() && back == plain);
    }
}
