//! Plaintext connections to peers.

use std::io;

use axum::http::Uri;
use hyper_util::rt::TokioIo;
use rs_registry_support::tls::{SniffingStream, is_tls};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::{Channel, Endpoint, Error};
use tower::{Service, service_fn};

use crate::raft::{PeerConnector, Resolver};

/// Connects to peers without TLS, and reports a helpful error if a peer expects TLS.
#[derive(Debug)]
pub(crate) struct PlainPeerConnector(pub Resolver);

#[tonic::async_trait]
impl PeerConnector for PlainPeerConnector {
    async fn connect(&self, endpoint: Endpoint) -> Result<Channel, Error> {
        let resolver = self.0.clone();
        endpoint.connect_with_connector(service_fn(move |peer| dial(resolver.clone(), peer))).await
    }
}

async fn dial(
    resolver: Resolver,
    peer: Uri,
) -> io::Result<TokioIo<impl AsyncRead + AsyncWrite + Unpin + Send>> {
    let stream = resolver.connector().call(peer).await.map_err(io::Error::other)?;
    Ok(TokioIo::new(SniffingStream::new(stream.into_inner(), |first| {
        if !is_tls(first) {
            return Ok(());
        }
        Err(io::Error::other(
            "the peer uses TLS but this node does not; set peer_tls_cert_file, peer_tls_key_file and \
             peer_tls_ca_file on this node",
        ))
    })))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn error_explains_that_the_peer_uses_tls() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let send_tls_alert = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(&[21, 3, 3, 0, 2, 2, 10]).await.unwrap();
            stream
        };
        let (dialed, _stream) = tokio::join!(dial(Resolver::system(), peer), send_tls_alert);
        let error = dialed.unwrap().into_inner().read(&mut [0; 9]).await.unwrap_err();
        assert!(error.to_string().contains("the peer uses TLS but this node does not"), "{error}");
    }
}
