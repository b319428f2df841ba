//! Begins TLS on the connections that ask for it.
//!
//! TLS and plaintext share a port, so that clients can switch one at a time. If TLS is required,
//! the APIs reject each plaintext request with an error that says so. That also covers connections
//! that were opened before it became required.

use std::io;

use kv_access::{Access, Protocol, Transport};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use super::Client;

/// The first byte of a TLS handshake (RFC 8446, section 5.1). No HTTP request begins with it.
const HANDSHAKE: u8 = 22;
/// The most unsent data in a session, in bytes. It is the size of one record.
const SEND_BUFFER_BYTES: usize = 16 << 10;

pub(super) type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// Returns the stream on which HTTP is spoken. The caller must limit the time that this takes.
pub(super) async fn negotiate(
    stream: TcpStream,
    client: &Client,
    access: &Access,
    preferred: Protocol,
) -> io::Result<Stream> {
    let has_certificate = access.current().certificate.is_some();
    let mut first = [0];
    // A probe that only opens a connection is not counted.
    if has_certificate && stream.peek(&mut first).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let config = match (first, &access.current().certificate) {
        ([HANDSHAKE], Some(certificate)) => Some(certificate.server_config(preferred)),
        _ => None,
    };
    let Some(config) = config else {
        access.count_connection(Transport::Plaintext);
        return Ok(Either::Left(stream));
    };
    client.begin_tls().map_err(|_| io::ErrorKind::OutOfMemory)?;
    let handshake = TlsAcceptor::from(config).accept_with(stream, |session| {
        session.set_buffer_limit(Some(SEND_BUFFER_BYTES));
    });
    // Boxed, because the task of every plaintext connection would otherwise be as large.
    let result = Box::pin(handshake).await;
    access.count_connection(match result {
        Ok(_) => Transport::Tls,
        Err(_) => Transport::FailedHandshake,
    });
    Ok(Either::Right(Box::new(result?)))
}
