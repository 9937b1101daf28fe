//! Opens the connections of probes, at a bounded rate. This is the only code that connects to an instance.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper::{Method, header};
use rs_registry_core::registry::ProbeResult;
use rs_registry_support::http_client::{ClientRequest, HttpClient, HttpClientError, ServerUrl};
use rs_registry_support::metrics::Metrics;
use rs_registry_support::port_check::check_port;
use rs_registry_support::runtime::lock;
use rustix::process::{Resource, getrlimit};
use tokio::time::{Instant, sleep_until, timeout};

use super::health_checks::{self, CheckResult, HealthUrl};

/// Allows for one retransmission of the SYN, which follows after 1 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The body of a health check is read and discarded, because servers log a client that disconnects early.
const MAX_DISCARDED_BYTES: usize = 64 * 1024;

/// The sockets that probes may have open together: what the limit of open files leaves after the clients and the node.
pub(crate) fn max_connections(file_limit: u64, client_connections: usize) -> u32 {
    const NODE_FILES: u64 = 1024;
    let spare = file_limit.saturating_sub(client_connections as u64).saturating_sub(NODE_FILES);
    spare.clamp(256, 4096) as u32
}

/// The simulation substitutes its own.
pub trait InstanceConnector: Send + Sync {
    /// Checks whether the port accepts a connection. The caller sets the timeout.
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, ProbeResult>;

    /// Sends one GET, and follows no redirect. Applies its own timeout, which does not include the body.
    fn check_health(&self, url: &HealthUrl) -> BoxFuture<'static, CheckResult>;

    fn file_limit(&self) -> u64;

    /// The addresses of this machine.
    fn local_addresses(&self) -> io::Result<Vec<IpAddr>>;
}

pub struct TcpInstanceConnector {
    http: HttpClient,
}

impl TcpInstanceConnector {
    pub fn new() -> Result<Self, HttpClientError> {
        // Like the kubelet: certificates rarely name the address, and the request has no secret.
        Ok(Self { http: HttpClient::without_verification(2 * health_checks::TIMEOUT)? })
    }
}

impl InstanceConnector for TcpInstanceConnector {
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, ProbeResult> {
        Box::pin(async move {
            match check_port(address).await {
                Ok(()) => ProbeResult::Accepted,
                Err(error) => classify(error.kind()),
            }
        })
    }

    fn check_health(&self, url: &HealthUrl) -> BoxFuture<'static, CheckResult> {
        let http = self.http.clone();
        let server = url.origin().parse::<ServerUrl>();
        let path = url.path.clone();
        Box::pin(async move {
            let Ok(server) = server else { return CheckResult::NoResponse };
            // A pooled connection for each instance would exhaust the descriptors.
            let request = ClientRequest::new(Method::GET, &server, path).header(header::CONNECTION, "close");
            match http.status(request, health_checks::TIMEOUT, MAX_DISCARDED_BYTES).await {
                Ok(response) => CheckResult::Status(response.status),
                Err(HttpClientError::Timeout { .. }) => CheckResult::TimedOut,
                Err(_) => CheckResult::NoResponse,
            }
        })
    }

    fn file_limit(&self) -> u64 {
        getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
    }

    fn local_addresses(&self) -> io::Result<Vec<IpAddr>> {
        Ok(if_addrs::get_if_addrs()?.iter().map(if_addrs::Interface::ip).collect())
    }
}

fn classify(error: ErrorKind) -> ProbeResult {
    match error {
        ErrorKind::ConnectionRefused => ProbeResult::Refused,
        // On its own subnet, a host without power fails address resolution. Elsewhere, its route may be withdrawn.
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::TimedOut => {
            ProbeResult::TimedOut
        }
        // A blackhole route, as Calico leaves for the address of a deleted pod.
        ErrorKind::InvalidInput => ProbeResult::TimedOut,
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
    /// How many probes its user may have in flight.
    pub connections: usize,
    next_start: Mutex<Instant>,
}

impl PacedConnector {
    pub(super) fn new(
        connector: Arc<dyn InstanceConnector>,
        metrics: Arc<Metrics>,
        per_second: u32,
        connections: usize,
    ) -> Self {
        let spacing = Duration::from_secs(1) / per_second;
        Self { connector, metrics, spacing, connections, next_start: Mutex::new(Instant::now()) }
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
    use tokio::net::TcpListener;

    use super::*;

    struct Blackhole;

    impl InstanceConnector for Blackhole {
        fn connect(&self, _: SocketAddr) -> BoxFuture<'static, ProbeResult> {
            Box::pin(pending())
        }

        fn check_health(&self, _: &HealthUrl) -> BoxFuture<'static, CheckResult> {
            Box::pin(pending())
        }

        fn file_limit(&self) -> u64 {
            0
        }

        fn local_addresses(&self) -> io::Result<Vec<IpAddr>> {
            Ok(Vec::new())
        }
    }

    #[tokio::test]
    async fn probe_tells_an_open_port_from_a_closed_one() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(TcpInstanceConnector::new().unwrap().connect(address).await, ProbeResult::Accepted);

        // A bound socket that does not listen keeps other tests from taking the port.
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        assert_eq!(
            TcpInstanceConnector::new().unwrap().connect(closed.local_addr().unwrap()).await,
            ProbeResult::Refused
        );
    }

    #[test]
    fn missing_route_counts_like_a_timeout() {
        for error in [ErrorKind::HostUnreachable, ErrorKind::NetworkUnreachable, ErrorKind::InvalidInput] {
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
        let connector = PacedConnector::new(Arc::new(Blackhole), Arc::default(), 10, 11);
        let started_at = Instant::now();
        let results = join_all((0..11).map(|_| connector.probe("127.0.0.1:1".parse().unwrap()))).await;
        assert_eq!(results, [ProbeResult::TimedOut; 11]);
        assert_eq!(started_at.elapsed(), Duration::from_secs(1) + CONNECT_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn pause_of_this_process_is_no_timeout() {
        let connector = PacedConnector::new(Arc::new(Blackhole), Arc::default(), 10, 11);
        let pause = async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            tokio::time::advance(Duration::from_secs(10)).await;
        };
        let (result, ()) = tokio::join!(connector.probe("127.0.0.1:1".parse().unwrap()), pause);
        assert_eq!(result, ProbeResult::LocalError);
    }
}
