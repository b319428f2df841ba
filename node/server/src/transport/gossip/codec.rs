//! Encodes and decodes `chitchat` messages by passing them through the library's UDP socket.
//!
//! The library's encoding is private: only its `UdpSocket` converts between `ChitchatEnvelope` and
//! bytes. This module therefore connects such a socket to a plain one over loopback, within the
//! process, and relays between the plain socket and the authenticated transport. Gossip sends a few
//! messages per second, so two extra system calls per message do not matter.
//!
//! Invariant: no datagram from outside is accepted. The plain socket is connected, so the kernel
//! drops datagrams from other senders. On the library's socket, only datagrams from the plain
//! socket count.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use chitchat::ChitchatEnvelope;
use chitchat::transport::{Socket as _, UdpSocket};
use tokio::time::{Instant, timeout, timeout_at};

/// The maximum UDP payload, which the library does not exceed.
const DATAGRAM_BYTES_MAX: usize = 65_507;
/// Loopback delivery is immediate. A datagram that has not arrived by this time is malformed or was
/// dropped by the kernel.
pub(super) const CODEC_TIMEOUT: Duration = Duration::from_millis(200);

pub(super) struct Codec {
    library: UdpSocket,
    library_addr: SocketAddr,
    ours: tokio::net::UdpSocket,
    ours_addr: SocketAddr,
    buffer: Box<[u8]>,
}

impl Codec {
    pub(super) async fn open() -> anyhow::Result<Self> {
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let library = UdpSocket::open(loopback).await?;
        let library_addr = library.local_addr()?;
        let ours = tokio::net::UdpSocket::bind(loopback).await?;
        ours.connect(library_addr).await?;
        let ours_addr = ours.local_addr()?;
        Ok(Codec {
            library,
            library_addr,
            ours,
            ours_addr,
            buffer: vec![0; DATAGRAM_BYTES_MAX].into(),
        })
    }

    pub(super) async fn encode(&mut self, envelope: ChitchatEnvelope) -> anyhow::Result<Bytes> {
        // Discard datagrams of earlier calls that timed out, so that they are not mistaken for this
        // message.
        while self.ours.try_recv(&mut self.buffer).is_ok() {}
        self.library.send(self.ours_addr, envelope).await?;
        let len = timeout(CODEC_TIMEOUT, self.ours.recv(&mut self.buffer))
            .await
            .map_err(io::Error::from)??;
        Ok(Bytes::copy_from_slice(&self.buffer[..len]))
    }

    /// Passes a peer's bytes to the library. [`Codec::finish_decode`] returns the result.
    pub(super) fn begin_decode(&mut self, payload: &[u8]) -> io::Result<()> {
        match self.ours.try_send(payload) {
            Ok(_) => Ok(()),
            // The message is too large or the socket's buffer is full. `finish_decode` will time
            // out.
            Err(error)
                if error.kind() == io::ErrorKind::WouldBlock
                    || payload.len() > DATAGRAM_BYTES_MAX =>
            {
                tracing::debug!(target_addr = %self.library_addr, %error, "dropped a gossip message");
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the decoded message and its size, or `None` at the deadline if the message was
    /// malformed. It is safe to cancel this and call it again.
    pub(super) async fn finish_decode(
        &mut self,
        deadline: Instant,
    ) -> anyhow::Result<Option<(ChitchatEnvelope, usize)>> {
        let ours = self.ours_addr;
        let received = async {
            loop {
                let outcome = self.library.recv().await?;
                if outcome.from_addr == ours {
                    return anyhow::Ok((outcome.envelope, outcome.num_bytes_received));
                }
            }
        };
        timeout_at(deadline, received).await.ok().transpose()
    }
}
