//! Tests the transport over loopback sockets, with generated certificates.

mod certificates;
mod delivery;
mod gossip;
mod rejections;
mod throughput;
