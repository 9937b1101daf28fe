//! HTTP/2 keep-alive for peer connections, and the flow control that it depends on.
//!
//! Both ends ping a connection on which they have received nothing for one interval. A ping or its acknowledgment queues
//! behind the data in the socket buffers, and hyper closes the connection if it is late, even while other frames arrive.
//! The receiver of a large transfer therefore limits the data in transit to what a slow link delivers in time.

use std::time::Duration;

use tonic::transport::Server;

/// The idle time before a ping, and the time that its acknowledgment may take.
pub(super) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// The receive window of a stream that may carry entries or a snapshot: 2.1 s of data at 1 Mbit/s.
pub(crate) const TRANSFER_WINDOW_BYTES: u32 = 256 << 10;

/// A builder for the server that accepts peer connections.
pub fn peer_server_builder() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_INTERVAL))
        .initial_stream_window_size(TRANSFER_WINDOW_BYTES)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::io;
    use std::sync::Arc;
    use std::task::{Context, Poll};

    use futures_util::future::BoxFuture;
    use futures_util::{FutureExt, StreamExt, stream};
    use http_body_util::BodyExt;
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::time::{Instant, sleep};
    use tonic::body::Body;
    use tonic::codegen::{Service, http};
    use tonic::server::NamedService;
    use tonic::transport::{Channel, Endpoint};
    use tonic::{Code, Status};

    use super::*;
    use crate::peers::ClusterIdentity;
    use crate::peers::peer::{SnapshotChunk, snapshot_chunk};
    use crate::peers::{PeerConnection, PeerConnector};

    /// 1 Mbit/s.
    const LINK_TIME_PER_BYTE: Duration = Duration::from_micros(8);
    const SOCKET_BUFFER_BYTES: usize = 4 << 20;
    const UPLOAD_BYTES: usize = 2 << 20;
    /// Unlike a transport error, this status shows that the whole request has arrived.
    const RECEIVED: Code = Code::AlreadyExists;

    /// A peer that reads each request to its end, and then responds with [`RECEIVED`].
    #[derive(Debug, Clone)]
    struct DiscardingPeer;

    impl NamedService for DiscardingPeer {
        const NAME: &'static str = "rs_registry.peer.v1.Peer";
    }

    impl Service<http::Request<Body>> for DiscardingPeer {
        type Response = http::Response<Body>;
        type Error = Infallible;
        type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, request: http::Request<Body>) -> Self::Future {
            async move {
                let status = request.into_body().collect().await.err();
                Ok(status.unwrap_or(Status::new(RECEIVED, "")).into_http())
            }
            .boxed()
        }
    }

    /// A link to a [`DiscardingPeer`] that is slow toward it, and that delivers nothing after `fails_at`.
    #[derive(Debug, Clone, Copy)]
    struct SlowLink {
        fails_at: Option<Instant>,
    }

    impl SlowLink {
        async fn relay(self, client: DuplexStream, server: DuplexStream) -> io::Result<()> {
            let (mut from_client, mut to_client) = tokio::io::split(client);
            let (mut from_server, mut to_server) = tokio::io::split(server);
            tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
            let mut packet = [0; 4096];
            while let bytes @ 1.. = from_client.read(&mut packet).await? {
                sleep(LINK_TIME_PER_BYTE * u32::try_from(bytes).unwrap()).await;
                if self.fails_at.is_none_or(|fails_at| Instant::now() < fails_at) {
                    to_server.write_all(&packet[..bytes]).await?;
                }
            }
            Ok(())
        }

        /// Opens a call, leaves it idle for `delay`, and then sends [`UPLOAD_BYTES`].
        async fn upload(self, delay: Duration) -> Status {
            let identity = ClusterIdentity::named("test");
            let connection = PeerConnection::new(&identity, 2, "peer.test:1", Arc::new(self)).unwrap();
            let chunk = async move {
                sleep(delay).await;
                SnapshotChunk { part: Some(snapshot_chunk::Part::Data(vec![0; UPLOAD_BYTES].into())) }
            };
            let mut client = connection.client().await.unwrap();
            client.install_snapshot(stream::once(chunk)).await.unwrap_err()
        }
    }

    #[tonic::async_trait]
    impl PeerConnector for SlowLink {
        async fn connect(&self, endpoint: Endpoint) -> Result<Channel, tonic::transport::Error> {
            let link = *self;
            let connect = move |_| async move {
                let (client_io, client_side) = duplex(SOCKET_BUFFER_BYTES);
                let (server_io, server_side) = duplex(SOCKET_BUFFER_BYTES);
                tokio::spawn(link.relay(client_side, server_side));
                let incoming = stream::iter([Ok::<_, io::Error>(server_io)]).chain(stream::pending());
                tokio::spawn(peer_server_builder().add_service(DiscardingPeer).serve_with_incoming(incoming));
                Ok::<_, io::Error>(TokioIo::new(client_io))
            };
            endpoint.connect_with_connector(tower::service_fn(connect)).await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pings_do_not_interrupt_a_slow_transfer_whenever_it_starts() {
        for delay_ms in [0, 2500, 4500, 4900, 4990, 5010] {
            let status = SlowLink { fails_at: None }.upload(Duration::from_millis(delay_ms)).await;
            assert_eq!(status.code(), RECEIVED, "after {delay_ms} ms: {status:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pings_end_a_transfer_whose_link_has_failed() {
        let fails_at = Instant::now() + Duration::from_secs(3);
        let status = SlowLink { fails_at: Some(fails_at) }.upload(Duration::ZERO).await;
        assert_ne!(status.code(), RECEIVED);
        assert!(fails_at.elapsed() <= KEEP_ALIVE_INTERVAL * 2, "{:?}", fails_at.elapsed());
    }
}
