//! Opens the connections of probes, at a bounded rate. This is the only code that connects to an instance.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use rs_registry_core::registry::ProbeResult;
use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::lock;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout};

/// Allows for one retransmission of the SYN, which follows after 1 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The simulation substitutes its own.
pub trait InstanceConnector: Send + Sync {
    /// Connects, and closes the connection without sending anything. The caller sets the timeout.
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, ProbeResult>;
}

pub struct TcpInstanceConnector;

impl InstanceConnector for TcpInstanceConnector {
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, ProbeResult> {
        Box::pin(async move {
            match TcpStream::connect(address).await {
                Ok(_) => ProbeResult::Accepted,
                Err(error) => classify(error.kind()),
            }
        })
    }
}

fn classify(error: ErrorKind) -> ProbeResult {
    match error {
        ErrorKind::ConnectionRefused => ProbeResult::Refused,
        // On its own subnet, a host without power fails address resolution. Elsewhere, its route may be withdrawn.
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::TimedOut => {
            ProbeResult::TimedOut
        }
        // The handshake had succeeded.
        ErrorKind::ConnectionReset => ProbeResult::Accepted,
        _ => ProbeResult::LocalError,
    }
}

/// Spaces out the probes of one purpose, and counts their results.
pub(super) struct PacedConnector {
    connector: Arc<dyn InstanceConnector>,
    metrics: Arc<Metrics>,
    spacing: Duration,
    next_start: Mutex<Instant>,
}

impl PacedConnector {
    pub(super) fn new(connector: Arc<dyn InstanceConnector>, metrics: Arc<Metrics>, per_second: u32) -> Self {
        let spacing = Duration::from_secs(1) / per_second;
        Self { connector, metrics, spacing, next_start: Mutex::new(Instant::now()) }
    }

    pub(super) async fn probe(&self, address: SocketAddr) -> ProbeResult {
        sleep_until(self.reserve_start()).await;
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let result = match timeout(CONNECT_TIMEOUT, self.connector.connect(address)).await {
            Ok(result) => result,
            // If this process was paused or starved meanwhile, the host did not get its time.
            Err(_) if deadline.elapsed() > CONNECT_TIMEOUT / 4 => ProbeResult::LocalError,
            Err(_) => ProbeResult::TimedOut,
        };
        let counters = &self.metrics.probes.results;
        let counter = match result {
            ProbeResult::Accepted => &counters.accepted,
            ProbeResult::Refused => &counters.refused,
            ProbeResult::TimedOut => &counters.timed_out,
            ProbeResult::LocalError => &counters.local_error,
        };
        counter.inc();
        result
    }

    fn reserve_start(&self) -> Instant {
        let mut next_start = lock(&self.next_start);
        let start = Instant::now().max(*next_start);
        *next_start = start + self.spacing;
        start
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::{join_all, pending};
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;

    struct Blackhole;

    impl InstanceConnector for Blackhole {
        fn connect(&self, _: SocketAddr) -> BoxFuture<'static, ProbeResult> {
            Box::pin(pending())
        }
    }

    #[tokio::test]
    async fn probe_sends_nothing_and_tells_an_open_port_from_a_closed_one() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(TcpInstanceConnector.connect(address).await, ProbeResult::Accepted);
        let (mut connection, _) = listener.accept().await.unwrap();
        assert_eq!(connection.read_to_end(&mut Vec::new()).await.unwrap(), 0);

        // A bound socket that does not listen keeps other tests from taking the port.
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        assert_eq!(TcpInstanceConnector.connect(closed.local_addr().unwrap()).await, ProbeResult::Refused);
    }

    #[test]
    fn missing_route_counts_like_a_timeout() {
        for error in [ErrorKind::HostUnreachable, ErrorKind::NetworkUnreachable] {
            assert_eq!(classify(error), ProbeResult::TimedOut);
        }
    }

    #[test]
    fn local_errors_are_no_failure_of_the_instance() {
        for error in [ErrorKind::AddrNotAvailable, ErrorKind::PermissionDenied] {
            assert_eq!(classify(error), ProbeResult::LocalError);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn probes_are_spaced_out() {
        let connector = PacedConnector::new(Arc::new(Blackhole), Arc::default(), 10);
        let started_at = Instant::now();
        let results = join_all((0..11).map(|_| connector.probe("127.0.0.1:1".parse().unwrap()))).await;
        assert_eq!(results, [ProbeResult::TimedOut; 11]);
        assert_eq!(started_at.elapsed(), Duration::from_secs(1) + CONNECT_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn pause_of_this_process_is_no_timeout() {
        let connector = PacedConnector::new(Arc::new(Blackhole), Arc::default(), 10);
        let pause = async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            tokio::time::advance(Duration::from_secs(10)).await;
        };
        let (result, ()) = tokio::join!(connector.probe("127.0.0.1:1".parse().unwrap()), pause);
        assert_eq!(result, ProbeResult::LocalError);
    }
}
