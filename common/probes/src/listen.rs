//! Opens listening sockets that work with IPv4, IPv6 and both.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;

/// The maximum number of connections that wait to be accepted.
const BACKLOG: i32 = 1024;

/// Listens on an address. `[::]` stands for all addresses of both families, regardless of the
/// sysctl `net.ipv6.bindv6only`, and for all IPv4 addresses if the kernel has no IPv6. An IPv4
/// client of such a listener has an address like `::ffff:192.0.2.1`.
///
/// # Errors
/// The address is in use, or does not belong to this machine.
pub async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    if address.ip() != Ipv6Addr::UNSPECIFIED {
        return TcpListener::bind(address).await;
    }
    let Ok(socket) = Socket::new(Domain::IPV6, Type::STREAM, None) else {
        return TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await;
    };
    socket.set_only_v6(false)?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn the_unspecified_address_accepts_both_families() {
        let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
        let listener = bind(any).await.expect("bound");
        let port = listener.local_addr().expect("an address").port();
        let mut clients = vec![IpAddr::from(Ipv4Addr::LOCALHOST)];
        // A machine without IPv6 must still accept IPv4.
        if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok() {
            clients.push(Ipv6Addr::LOCALHOST.into());
        }
        for address in clients {
            let _client = TcpStream::connect((address, port))
                .await
                .expect("connected");
            let (_, peer) = listener.accept().await.expect("accepted");
            assert_eq!(peer.ip().to_canonical(), address);
        }
    }
}
