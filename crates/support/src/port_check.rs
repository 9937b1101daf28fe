//! Checks whether a TCP port accepts connections, without its server noticing.
//!
//! Servers log connections that send nothing, and MariaDB locks out a host after 100 of them. The check therefore
//! resets the connection instead of completing its handshake, which also leaves no socket in `TIME_WAIT`. Only Linux
//! can delay the last ACK; elsewhere, the server sees a connection that was reset.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::TcpSocket;

/// The caller sets the timeout.
pub async fn check_port(address: SocketAddr) -> io::Result<()> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    sockopt::set_socket_linger(&socket, Some(Duration::ZERO))?;
    #[cfg(target_os = "linux")]
    sockopt::set_tcp_quickack(&socket, false)?;
    socket.connect(address).await.map(drop)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn server_sees_no_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        // The kernel sends the ACK after 200 ms, which a starved test can exceed.
        let mut unnoticed = 0;
        for _ in 0..20 {
            check_port(listener.local_addr().unwrap()).await.unwrap();
            unnoticed += usize::from(listener.accept().is_err());
        }
        assert!(unnoticed >= 18, "{unnoticed}");
    }
}
