//! A UDP socket that replies from the address that each query was sent to (RFC 2181, section 4.1).
//!
//! On a wildcard address, the kernel would otherwise choose the source by its routes, and clients drop such a reply.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;

use nix::libc::{in_pktinfo, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Lets the routing table choose the interface. A link-local client's address includes its own.
const ANY_INTERFACE: u8 = 0;

#[derive(Debug)]
pub(super) struct ReplySocket(UdpSocket);

/// Both ends of a query.
pub(super) struct ReplyPath {
    pub client: SocketAddr,
    source: Option<ReplySource>,
}

enum ReplySource {
    V4(in_pktinfo),
    /// Also for IPv4 queries to a dual-stack socket, whose addresses are mapped.
    V6(in6_pktinfo),
}

impl ReplySocket {
    pub(super) async fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = UdpSocket::bind(address).await?;
        match address {
            SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
            SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
        }
        Ok(Self(socket))
    }

    /// Returns the length of the query.
    pub(super) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, ReplyPath)> {
        let mut control = nix::cmsg_space!(in6_pktinfo);
        self.0
            .async_io(Interest::READABLE, || {
                let mut buffers = [IoSliceMut::new(buffer)];
                let query = recvmsg(self.0.as_raw_fd(), &mut buffers, Some(&mut control), MsgFlags::empty())?;
                let client = query.address.and_then(socket_addr).ok_or(io::ErrorKind::AddrNotAvailable)?;
                let source = query.cmsgs()?.find_map(ReplySource::of_query);
                Ok((query.bytes, ReplyPath { client, source }))
            })
            .await
    }

    pub(super) async fn reply(&self, response: &[u8], path: &ReplyPath) -> io::Result<usize> {
        let client = SockaddrStorage::from(path.client);
        self.0
            .async_io(Interest::WRITABLE, || {
                let control = path.source.as_ref().map(ReplySource::control_message);
                let buffers = [IoSlice::new(response)];
                Ok(sendmsg(
                    self.0.as_raw_fd(),
                    &buffers,
                    control.as_slice(),
                    MsgFlags::empty(),
                    Some(&client),
                )?)
            })
            .await
    }
}

impl ReplySource {
    fn of_query(message: ControlMessageOwned) -> Option<Self> {
        match message {
            ControlMessageOwned::Ipv4PacketInfo(info) => Some(Self::V4(in_pktinfo {
                ipi_ifindex: ANY_INTERFACE.into(),
                ipi_spec_dst: info.ipi_addr,
                ..info
            })),
            ControlMessageOwned::Ipv6PacketInfo(info) => {
                Some(Self::V6(in6_pktinfo { ipi6_ifindex: ANY_INTERFACE.into(), ..info }))
            }
            _ => None,
        }
    }

    fn control_message(&self) -> ControlMessage<'_> {
        match self {
            Self::V4(info) => ControlMessage::Ipv4PacketInfo(info),
            Self::V6(info) => ControlMessage::Ipv6PacketInfo(info),
        }
    }
}

fn socket_addr(address: SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::from(*v4));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| SocketAddr::from(*v6)))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reply_comes_from_the_address_of_its_query() {
        for (wildcard, client_ip, server_ip) in [
            ("0.0.0.0:0", "127.0.0.1", "127.0.0.2"),
            ("[::]:0", "127.0.0.1", "127.0.0.3"),
            ("[::]:0", "[::1]", "[::1]"),
        ] {
            let server = ReplySocket::bind(wildcard.parse().unwrap()).await.unwrap();
            let port = server.0.local_addr().unwrap().port();
            let queried: SocketAddr = format!("{server_ip}:{port}").parse().unwrap();
            let client = UdpSocket::bind(format!("{client_ip}:0")).await.unwrap();
            client.send_to(b"query", queried).await.unwrap();

            let mut buffer = [0; 16];
            let (length, path) = server.receive(&mut buffer).await.unwrap();
            server.reply(&buffer[..length], &path).await.unwrap();
            assert_eq!(client.recv_from(&mut buffer).await.unwrap(), (5, queried));
        }
    }
}
