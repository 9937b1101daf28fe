//! Recording proxies between clients and servers, which observe every response to a client. The servers' logs
//! and metrics cannot distinguish a client's renewal from a replicated one.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use hyper::{Method, StatusCode};
use percent_encoding::percent_decode_str;
use tokio::runtime::Handle;

use super::event_log::EventLog;
use super::fleet::LivenessLedger;
use super::proxy::{self, ForwardError, Forwarder, ProxiedRequest, ProxiedResponse};

/// Observations shared by all proxies in a run.
pub struct TrafficMonitor {
    events: Arc<EventLog>,
    ledger: Arc<LivenessLedger>,
    forwarder: Forwarder,
    renewals: AtomicU64,
}

impl TrafficMonitor {
    pub fn new(events: &Arc<EventLog>, ledger: &Arc<LivenessLedger>) -> Self {
        let forwarder = Forwarder::new();
        Self { events: events.clone(), ledger: ledger.clone(), forwarder, renewals: AtomicU64::new(0) }
    }

    /// Returns the number of renewals that got a response.
    pub fn renewals(&self) -> u64 {
        self.renewals.load(Ordering::Relaxed)
    }
}

/// A proxy that tries its upstream servers in order, and closes the connection if none is reachable.
pub struct RecordingProxy {
    addr: SocketAddr,
    servers: Arc<ArcSwap<Vec<SocketAddr>>>,
}

impl RecordingProxy {
    pub fn open(runtime: &Handle, traffic: &Arc<TrafficMonitor>, servers: &[SocketAddr]) -> Self {
        let servers = Arc::new(ArcSwap::from_pointee(servers.to_vec()));
        let (upstreams, traffic) = (servers.clone(), traffic.clone());
        let addr = proxy::open(runtime, move |message| {
            let (servers, traffic) = (upstreams.load_full(), traffic.clone());
            async move { traffic.forward(message, &servers).await }
        });
        Self { addr, servers }
    }

    pub fn set_upstreams(&self, servers: &[SocketAddr]) {
        self.servers.store(Arc::new(servers.to_vec()));
    }

    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Returns the service URL for clients.
    pub fn url(&self) -> String {
        format!("http://{}/eureka/", self.addr)
    }
}

/// The lease being renewed, with the instance's incarnation at the time of the request.
struct RenewedLease {
    app: String,
    id: String,
    incarnation: Option<u64>,
}

impl TrafficMonitor {
    async fn forward(&self, message: ProxiedRequest, servers: &[SocketAddr]) -> Option<ProxiedResponse> {
        let renewed_lease = (message.method == Method::PUT).then(|| self.lease(&message.path)).flatten();
        for server in servers {
            match self.forwarder.send(&message, *server).await {
                Err(ForwardError::Connect) => {}
                Err(ForwardError::Interrupted(reason)) => {
                    let ProxiedRequest { method, path, .. } = &message;
                    self.events.record(&format!("{server} did not respond to {method} {path}: {reason}"));
                    return None;
                }
                Ok(response) => {
                    if let Some(lease) = renewed_lease {
                        self.record_renewal(&lease, *server, response.status);
                    }
                    return Some(response);
                }
            }
        }
        None
    }

    /// Returns the lease that `path` renews, or `None` if it is not a renewal path.
    fn lease(&self, path: &str) -> Option<RenewedLease> {
        let path = path.split('?').next()?.strip_prefix("/eureka/apps/")?;
        let (app, id) = path.split_once('/').filter(|(_, id)| !id.contains('/'))?;
        let decode = |text| percent_decode_str(text).decode_utf8().ok().map(String::from);
        let (app, id) = (decode(app)?, decode(id)?);
        Some(RenewedLease { incarnation: self.ledger.incarnation(&app, &id), app, id })
    }

    fn record_renewal(&self, lease: &RenewedLease, server: SocketAddr, status: StatusCode) {
        self.renewals.fetch_add(1, Ordering::Relaxed);
        let RenewedLease { app, id, incarnation } = lease;
        // A client that is starting or stopping may legitimately renew an unregistered instance.
        let stayed_alive = incarnation.is_some() && *incarnation == self.ledger.incarnation(app, id);
        match status {
            StatusCode::NOT_FOUND if stayed_alive => {
                self.events.record_violation(&format!(
                    "{server} returned 404 for a renewal of {app}/{id}, a live instance"
                ));
            }
            StatusCode::OK => {}
            _ if stayed_alive => {
                self.events.record(&format!("{server} returned {status} for a renewal of {app}/{id}"))
            }
            _ => {}
        }
    }
}
