//! Accepts client connections up to a limit.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rs_registry_support::logging::LogThrottle;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Backoff after an `accept` error, which usually means that file descriptors are exhausted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// One in N connection slots has keep-alive disabled.
const SINGLE_REQUEST_SLOT_RATIO: usize = 8;
/// Minimum interval between warnings about the connection limit or `accept` errors.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A client connection and the permit for its slot.
pub(super) struct AcceptedConnection {
    pub stream: TcpStream,
    pub from: SocketAddr,
    /// Whether keep-alive is disabled.
    pub is_single_request: bool,
    pub _permit: OwnedSemaphorePermit,
}

/// A listener that limits the number of open connections.
pub(super) struct LimitedListener {
    listener: TcpListener,
    slots: Arc<Semaphore>,
    max_connections: usize,
    limit_warning: LogThrottle,
    accept_warning: LogThrottle,
}

impl LimitedListener {
    pub(super) fn new(listener: TcpListener, max_connections: usize) -> Self {
        let slots = Arc::new(Semaphore::new(max_connections));
        Self {
            listener,
            slots,
            max_connections,
            limit_warning: LogThrottle::new(LOG_INTERVAL),
            accept_warning: LogThrottle::new(LOG_INTERVAL),
        }
    }

    /// Waits for a free slot, then accepts a connection. Until then, clients queue in the kernel's backlog.
    pub(super) async fn accept(&mut self) -> AcceptedConnection {
        loop {
            // Unreachable: the semaphore is never closed.
            let Ok(permit) = self.slots.clone().acquire_owned().await else {
                std::future::pending::<()>().await;
                continue;
            };
            match self.listener.accept().await {
                Ok((stream, from)) => {
                    if let Err(error) = stream.set_nodelay(true) {
                        tracing::debug!(
                            target: "rs_registry::http::connection::listen",
                            %error,
                            "cannot set TCP_NODELAY"
                        );
                    }
                    let is_single_request = self.is_single_request();
                    // A dual-stack listener reports IPv4 clients as `::ffff:10.0.0.1`.
                    let from = SocketAddr::new(from.ip().to_canonical(), from.port());
                    return AcceptedConnection { stream, from, is_single_request, _permit: permit };
                }
                Err(error) => {
                    if let Some(suppressed) = self.accept_warning.try_acquire() {
                        tracing::warn!(
                            target: "rs_registry::http::connection::listen",
                            %error,
                            untold = suppressed,
                            "failed to accept connection; retrying"
                        );
                    }
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Whether the permit just acquired is one of the single-request slots.
    fn is_single_request(&mut self) -> bool {
        let is_single_request =
            self.slots.available_permits() < self.max_connections / SINGLE_REQUEST_SLOT_RATIO;
        if is_single_request && self.limit_warning.try_acquire().is_some() {
            tracing::warn!(
                target: "rs_registry::http::connection::listen", max_connections = self.max_connections,
                "connection limit almost reached; disabling keep-alive for new connections. Raise \
                 --max-connections and the open file limit, or add nodes"
            );
        }
        is_single_request
    }
}
