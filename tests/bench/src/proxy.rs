//! A TCP proxy that stands in for a wide-area link. It delays all data, has a limited bandwidth,
//! and can be cut.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

const CHUNK_BYTES: usize = 64 << 10;
/// The chunks that one direction of a connection may hold.
const CHUNKS_MAX: usize = 4096;

/// The bandwidth in each direction: 100 Mbit per second.
const BYTES_PER_SECOND: f64 = 12.5e6;

/// One direction of the link, which all connections share.
#[derive(Clone, Debug)]
struct Direction {
    delay: Duration,
    /// When all earlier data will have been transmitted.
    free_at: Arc<Mutex<Instant>>,
    is_up: watch::Receiver<bool>,
}

impl Direction {
    /// Returns when `bytes` that are sent now arrive.
    fn arrival(&self, bytes: usize) -> Instant {
        let mut free_at = self.free_at.lock().unwrap_or_else(PoisonError::into_inner);
        let transmission = Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND);
        *free_at = Instant::now().max(*free_at) + transmission;
        *free_at + self.delay
    }
}

/// Stops listening when it is dropped.
#[derive(Debug)]
pub struct Proxy {
    pub address: SocketAddr,
    is_up: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Proxy {
    /// Forwards connections to `targets` in turn, with `delay` in each direction.
    pub async fn start(targets: Vec<SocketAddr>, delay: Duration) -> anyhow::Result<Proxy> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let (is_up, state) = watch::channel(true);
        let directions = [(); 2].map(|()| Direction {
            delay,
            free_at: Arc::new(Mutex::new(Instant::now())),
            is_up: state.clone(),
        });
        let task = tokio::spawn(async move {
            for target in targets.iter().cycle() {
                let Ok((near, _)) = listener.accept().await else {
                    return;
                };
                tokio::spawn(connect(near, *target, directions.clone()));
            }
        });
        Ok(Proxy {
            address,
            is_up,
            task,
        })
    }

    /// Cuts or heals the link. A cut link holds its data and closes no connection.
    pub fn set_up(&self, is_up: bool) {
        self.is_up.send_replace(is_up);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn connect(
    near: TcpStream,
    target: SocketAddr,
    [out, back]: [Direction; 2],
) -> std::io::Result<()> {
    let far = TcpStream::connect(target).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
    tokio::join!(carry(near_in, far_out, out), carry(far_in, near_out, back),);
    Ok(())
}

async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, direction: Direction) {
    let mut is_up = direction.is_up.clone();
    let (sender, mut receiver) = mpsc::channel(CHUNKS_MAX);
    let receive = async move {
        let mut buffer = BytesMut::new();
        loop {
            buffer.reserve(CHUNK_BYTES);
            let is_open = from.read_buf(&mut buffer).await.is_ok_and(|n| n > 0);
            let chunk = (direction.arrival(buffer.len()), buffer.split());
            if !is_open || sender.send(chunk).await.is_err() {
                return;
            }
        }
    };
    let send = async move {
        while let Some((due, chunk)) = receiver.recv().await {
            sleep_until(due).await;
            let is_running = is_up.wait_for(|is_up| *is_up).await.is_ok();
            if !is_running || to.write_all(&chunk).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(receive, send);
}
