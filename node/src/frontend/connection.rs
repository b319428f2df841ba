//! Times out client connections that never begin a protocol or never read their responses.
//!
//! The HTTP servers' own timeouts do not cover these cases. The header timeout starts at the first
//! header byte, and again after a response is written. Pings start after the HTTP/2 preface, and a
//! client can acknowledge them while it reads nothing else. Without this module, a client that
//! sends or reads nothing could hold a connection slot and its responses forever.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use super::Client;
use super::pool::PROGRESS_BYTES;

/// The HTTP/2 connection preface (RFC 9113, section 3.4). No HTTP/1 request begins with it.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// A client that accepts fewer bytes between two checks is stalled. A few pings can add up to this
/// much.
const TAKEN_BYTES_MIN: usize = 1024;
/// An HTTP/2 client may process a response for this many timeouts before it accepts more, as one
/// that scans a table does. It is evicted earlier if others need the memory.
const LOOKS_AT_WORK: u32 = 30;

/// How long the server waits for a client.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// The time that a client has to send enough bytes to identify its protocol.
    pub opening: Duration,
    /// The time for which a client may leave pending output unread. Detection takes up to twice as
    /// long.
    pub unread: Duration,
}

/// A stream whose reads and writes fail with `TimedOut` if the client exceeds its [`Timeouts`].
#[derive(Debug)]
pub struct Connection<S> {
    stream: S,
    /// `None` once the protocol is known.
    silence: Option<Silence>,
    reader: Reader,
}

/// The state of a connection whose protocol is not known yet.
#[derive(Debug)]
struct Silence {
    /// The number of preface bytes received so far.
    bytes_heard: usize,
    over: Pin<Box<Sleep>>,
}

/// Tracks whether the client reads its responses. Setting a timer for each write would cost more
/// than the write, so progress is checked periodically, and only while output is pending.
#[derive(Debug)]
struct Reader {
    client: Arc<Client>,
    /// Bytes that were written since progress was last reported to `client`.
    bytes_unreported: usize,
    timeout: Duration,
    /// Bytes that were written since the last check.
    bytes_taken: usize,
    /// The number of consecutive checks without progress.
    looks: u32,
    /// Fires at the next check. `None` until the server first has to wait for the client.
    look: Option<Pin<Box<Sleep>>>,
}

impl<S> Connection<S> {
    pub fn new(stream: S, timeouts: Timeouts, client: Arc<Client>) -> Self {
        let silence = Silence {
            bytes_heard: 0,
            over: Box::pin(tokio::time::sleep(timeouts.opening)),
        };
        Connection {
            stream,
            silence: Some(silence),
            reader: Reader {
                client,
                bytes_unreported: 0,
                timeout: timeouts.unread,
                bytes_taken: 0,
                looks: 0,
                look: None,
            },
        }
    }
}

impl Silence {
    /// Consumes `bytes` and returns whether the protocol is still undetermined.
    fn goes_on(&mut self, bytes: &[u8]) -> bool {
        let rest = &PREFACE[self.bytes_heard..];
        self.bytes_heard += bytes.len();
        !bytes.is_empty() && bytes.len() < rest.len() && rest.starts_with(bytes)
    }
}

impl Reader {
    /// Called while the server waits for input. Over HTTP/2, responses may also be waiting for the
    /// client's flow-control window.
    fn poll_idle(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if !self.client.has_unsent_responses() {
            // The client has read everything, which counts as progress however little it was.
            self.bytes_taken = TAKEN_BYTES_MIN;
            return Poll::Pending;
        }
        self.poll_over(LOOKS_AT_WORK, context)
    }

    /// Called while output is pending. Ready after `checks` consecutive checks without progress.
    fn poll_over(&mut self, looks: u32, context: &mut Context<'_>) -> Poll<()> {
        let timeout = self.timeout;
        let look = self
            .look
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)));
        while look.as_mut().poll(context).is_ready() {
            self.looks = match self.bytes_taken < TAKEN_BYTES_MIN {
                true => self.looks + 1,
                false => 0,
            };
            if self.looks >= looks {
                return Poll::Ready(());
            }
            self.bytes_taken = 0;
            look.as_mut().reset(Instant::now() + timeout);
        }
        Poll::Pending
    }

    fn heed(
        &mut self,
        written: Poll<io::Result<usize>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        match &written {
            Poll::Ready(Ok(bytes)) => {
                self.bytes_taken = self.bytes_taken.saturating_add(*bytes);
                self.bytes_unreported += bytes;
                if self.bytes_unreported >= PROGRESS_BYTES {
                    self.bytes_unreported = 0;
                    self.client.note_progress();
                }
            }
            Poll::Ready(Err(_)) => {}
            Poll::Pending => return self.poll_over(1, context).map(|()| Err(timed_out())),
        }
        written
    }
}

fn timed_out() -> io::Error {
    io::ErrorKind::TimedOut.into()
}

impl<S: AsyncRead + Unpin> AsyncRead for Connection<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if read.is_pending() {
            let over = match &mut self.silence {
                Some(silence) => silence.over.as_mut().poll(context),
                None => self.reader.poll_idle(context),
            };
            return over.map(|()| Err(timed_out()));
        }
        if let Some(silence) = &mut self.silence
            && !silence.goes_on(&buffer.filled()[before..])
        {
            self.silence = None;
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Connection<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, buffer);
        self.reader.heed(written, context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, buffers);
        self.reader.heed(written, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
    use tokio::time::{sleep, timeout};

    use super::*;

    const TIMEOUTS: Timeouts = Timeouts {
        opening: Duration::from_secs(20),
        unread: Duration::from_secs(60),
    };
    const LONG: Duration = Duration::from_secs(3600);

    /// Returns the client and server ends of a connection with a buffer of `bytes`.
    fn connected(bytes: usize) -> (DuplexStream, Connection<DuplexStream>) {
        let (client, server) = duplex(bytes);
        let state = Client::new(Arc::default()).expect("there is memory");
        let connection = Connection::new(server, TIMEOUTS, Arc::new(state));
        (client, connection)
    }

    /// Returns what the server reads from a client that sends `parts` in order and then nothing
    /// more.
    async fn heard(parts: &[&[u8]]) -> io::Result<Vec<u8>> {
        let (mut client, mut connection) = connected(64);
        let mut heard = Vec::new();
        for part in parts {
            client.write_all(part).await?;
            connection.read_buf(&mut heard).await?;
        }
        let more = timeout(LONG, connection.read_buf(&mut heard)).await;
        more.unwrap_or(Ok(0)).map(|_| heard)
    }

    #[tokio::test(start_paused = true)]
    async fn whoever_does_not_show_a_protocol_is_hung_up_on() {
        let silent: [&[&[u8]]; 3] = [&[], &[b"P"], &[b"PRI * HTTP/2.0", b"\r\n\r\nSM"]];
        for parts in silent {
            let ended = heard(parts).await.expect_err("it is silent");
            assert_eq!(ended.kind(), io::ErrorKind::TimedOut, "{parts:?}");
        }
        let spoken: [&[&[u8]]; 4] = [
            &[PREFACE],
            &[b"PRI * HTTP/2.0\r\n\r\nSM", b"\r\n\r\n\0\0"],
            &[b"P", b"OST"],
            &[b"GET"],
        ];
        for parts in spoken {
            let bytes = heard(parts).await.expect("it has spoken");
            assert_eq!(bytes, parts.concat(), "{parts:?}");
        }
    }

    /// Sends more than the buffer holds to a client that reads 2 KiB after each `pause`.
    async fn sent(pause: Duration) -> io::Result<()> {
        let (mut client, mut connection) = connected(4096);
        let reading = async {
            loop {
                sleep(pause).await;
                client.read_exact(&mut [0; 2048]).await?;
            }
        };
        tokio::select! {
            sent = connection.write_all(&[0; 100_000]) => sent,
            ended = reading => ended,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn whoever_reads_is_waited_for_however_long_it_takes() {
        sent(TIMEOUTS.unread - Duration::from_secs(1))
            .await
            .expect("it reads");
        let ended = sent(LONG).await.expect_err("it does not read");
        assert_eq!(ended.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_the_client_never_wants_ends_the_connection() {
        let (mut client, mut connection) = connected(4096);
        client.write_all(b"GET").await.expect("sent");
        let mut heard = Vec::new();
        connection.read_buf(&mut heard).await.expect("heard");
        // Responses that are read promptly never cause a timeout, however many there are.
        for _ in 0..3 {
            let answer = connection.reader.client.hold("answer".into());
            let soon = timeout(TIMEOUTS.unread / 2, connection.read_buf(&mut heard)).await;
            assert!(soon.is_err(), "{soon:?}");
            drop(answer);
            let later = timeout(LONG, connection.read_buf(&mut heard)).await;
            assert!(later.is_err(), "{later:?}");
        }
        let _answer = connection.reader.client.hold("answer".into());
        let ended = timeout(LONG, connection.read_buf(&mut heard)).await;
        let ended = ended.expect("it ends").expect_err("nothing was said");
        assert_eq!(ended.kind(), io::ErrorKind::TimedOut);
    }
}
