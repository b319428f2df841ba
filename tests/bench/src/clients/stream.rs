//! The baseline for snapshots: a plain gRPC stream over TLS within this process, which is written
//! to a file and synced.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream;
use kv_proto::client::{ClientTls, endpoint};
use kv_proto::peer::peer_client::PeerClient;
use kv_proto::peer::peer_server::{Peer, PeerServer};
use kv_proto::peer::{Frame, IdentifyRequest, IdentifyResponse, Messages, frame};
use tokio::fs::File;
use tokio::io::AsyncWriteExt;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status, Streaming};

/// The chunk, window and frame sizes match those of the peer transport.
const CHUNK_BYTES: u64 = 512 << 10;
const WINDOW_BYTES: u32 = 8 << 20;
const HTTP2_FRAME_BYTES: u32 = 256 << 10;
const TIMEOUT: Duration = Duration::from_secs(600);

/// Writes the received bytes to a file, and responds once they are on stable storage.
struct Sink(PathBuf);

#[tonic::async_trait]
impl Peer for Sink {
    type OpenStream = stream::Empty<Result<Frame, Status>>;

    async fn identify(
        &self,
        _: Request<IdentifyRequest>,
    ) -> Result<Response<IdentifyResponse>, Status> {
        Err(Status::unimplemented("the benchmark only opens streams"))
    }

    async fn open(
        &self,
        request: Request<Streaming<Frame>>,
    ) -> Result<Response<Self::OpenStream>, Status> {
        let mut frames = request.into_inner();
        let mut file = File::create(&self.0).await?;
        while let Some(frame) = frames.message().await? {
            if let Some(frame::Kind::Messages(messages)) = frame.kind {
                for payload in messages.payload {
                    file.write_all(&payload).await?;
                }
            }
        }
        file.flush().await?;
        file.sync_all().await?;
        Ok(Response::new(stream::empty()))
    }
}

/// Returns the time that it takes to stream `bytes` bytes to a durable file in `dir`. `tls` holds
/// the certificate of a node.
pub async fn transfer(dir: &Path, tls: &ClientTls, bytes: u64) -> anyhow::Result<Duration> {
    let file = dir.join("stream");
    let incoming = TcpIncoming::bind((Ipv4Addr::LOCALHOST, 0).into())?.with_nodelay(Some(true));
    let address = incoming.local_addr()?.to_string();
    let identity = Identity::from_pem(&tls.certificate, &tls.key);
    let server = Server::builder()
        .tls_config(ServerTlsConfig::new().identity(identity))?
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(HTTP2_FRAME_BYTES)
        .add_service(PeerServer::new(Sink(file.clone())));
    let server = tokio::spawn(server.serve_with_incoming(incoming));
    let channel = endpoint(&address, tls)?.timeout(TIMEOUT).connect().await?;
    let mut chunk = vec![0_u8; CHUNK_BYTES as usize];
    rand::fill(&mut chunk[..]);
    let frame = Frame {
        kind: Some(frame::Kind::Messages(Messages {
            payload: vec![Bytes::from(chunk)],
            ..Default::default()
        })),
    };
    let frames = (0..bytes.div_ceil(CHUNK_BYTES)).map(move |_| frame.clone());
    let began = Instant::now();
    PeerClient::new(channel).open(stream::iter(frames)).await?;
    let took = began.elapsed();
    server.abort();
    std::fs::remove_file(file)?;
    Ok(took)
}
