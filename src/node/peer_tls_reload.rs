//! Keeps the working peer certificates if new ones would cut this node off from its peers.
//!
//! Open connections outlive a reload, so a bad one would show only when some node restarts. The node's own files cannot
//! show what its peers trust, so it tries a handshake with each peer, with both versions. The new version must not lose
//! more peers than it gains: that rejects a skipped step of a CA rotation, and lets a node follow peers that have
//! already changed their CA.
//!
//! An unreachable peer keeps its last result for the same files. Without one, it is assumed to have the same CAs as this
//! node's working version.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rs_registry_support::input::{ReloadCheck, printable};
use rs_registry_support::metrics::Metrics;
use rs_registry_support::tls::{PeerTlsConfigs, describe_handshake_error, tls_error};
use tokio::time::Instant;

use super::peer_connections::probe_handshake;
use crate::peers::{Peers, Resolver};

/// Rejected files are probed less often than they are read, because peers log each failed handshake.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// What the new files would do to the connections with one peer.
#[derive(Debug, Clone)]
enum PeerEffect {
    Unchanged,
    Gained,
    Lost(LossCause),
}

#[derive(Debug, Clone, thiserror::Error)]
enum LossCause {
    #[error("it rejects the new certificate")]
    RejectsCertificate,
    #[error("it fails verification with the new CA file: {}", printable(&describe_handshake_error(.0)))]
    Untrusted(Arc<io::Error>),
    #[error("it is unreachable, and the new and the working files do not trust each other")]
    Unreachable,
}

#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "the new files would cut this node off from the peer at {addr} ({cause}); restore them, or finish each step of \
     \"Rotate the CA\" in docs/operate/security.md on every node before the next"
)]
struct CutOffError {
    addr: String,
    cause: LossCause,
}

struct Rejection {
    candidate: Arc<PeerTlsConfigs>,
    /// By peer address.
    effects: BTreeMap<String, PeerEffect>,
    error: CutOffError,
    probed_at: Instant,
}

pub(super) struct PeerTlsCheck {
    peer_addr: String,
    peers: Arc<Peers>,
    metrics: Arc<Metrics>,
    resolver: Resolver,
    rejection: Option<Rejection>,
}

impl PeerTlsCheck {
    pub(super) fn new(peer_addr: String, peers: Arc<Peers>, metrics: Arc<Metrics>) -> Self {
        Self { peer_addr, peers, metrics, resolver: Resolver::system(), rejection: None }
    }

    async fn compare(
        &mut self,
        working: &PeerTlsConfigs,
        candidate: &Arc<PeerTlsConfigs>,
    ) -> Result<(), CutOffError> {
        let mut previous_effects = BTreeMap::new();
        if let Some(rejection) = &self.rejection
            && rejection.candidate.has_same_certificates(candidate)
        {
            if rejection.probed_at.elapsed() < RETRY_INTERVAL {
                return Err(rejection.error.clone());
            }
            previous_effects.clone_from(&rejection.effects);
        }
        let assumed = if candidate.is_compatible_with(working) {
            PeerEffect::Unchanged
        } else {
            PeerEffect::Lost(LossCause::Unreachable)
        };
        let addrs = self.peers.peer_addrs();
        let probes = join_all(addrs.iter().map(|addr| self.probe(addr, working, candidate))).await;
        let mut effects = BTreeMap::new();
        for (addr, probed) in addrs.into_iter().zip(probes) {
            let known = probed.or(previous_effects.remove(&addr));
            effects.insert(addr, known.unwrap_or_else(|| assumed.clone()));
        }
        tracing::debug!(?effects, "probed peers with the new certificates");
        let Some(error) = net_loss(&effects) else { return Ok(()) };
        let candidate = candidate.clone();
        self.rejection =
            Some(Rejection { candidate, effects, error: error.clone(), probed_at: Instant::now() });
        Err(error)
    }

    /// Returns `None` if the peer is unreachable.
    async fn probe(
        &self,
        addr: &str,
        working: &PeerTlsConfigs,
        candidate: &PeerTlsConfigs,
    ) -> Option<PeerEffect> {
        let (before, after) = tokio::join!(
            probe_handshake(&working.client, &self.resolver, addr),
            probe_handshake(&candidate.client, &self.resolver, addr)
        );
        if before.is_err_and(|error| tls_error(&error).is_some()) {
            return Some(if after.is_ok() { PeerEffect::Gained } else { PeerEffect::Unchanged });
        }
        let Err(error) = after else { return Some(PeerEffect::Unchanged) };
        let cause = match tls_error(&error)? {
            rustls::Error::AlertReceived(_) => LossCause::RejectsCertificate,
            _ => LossCause::Untrusted(Arc::new(error)),
        };
        Some(PeerEffect::Lost(cause))
    }
}

/// Names a lost peer, if more are lost than gained.
fn net_loss(effects: &BTreeMap<String, PeerEffect>) -> Option<CutOffError> {
    let mut gained = 0;
    let mut losses = Vec::new();
    for (addr, effect) in effects {
        match effect {
            PeerEffect::Unchanged => {}
            PeerEffect::Gained => gained += 1,
            PeerEffect::Lost(cause) => losses.push(CutOffError { addr: addr.clone(), cause: cause.clone() }),
        }
    }
    if losses.len() > gained { losses.pop() } else { None }
}

impl ReloadCheck<PeerTlsConfigs> for PeerTlsCheck {
    async fn admit(
        &mut self,
        working: &PeerTlsConfigs,
        candidate: &Arc<PeerTlsConfigs>,
    ) -> anyhow::Result<()> {
        // An expired or otherwise unusable certificate is not worth keeping.
        if working.is_usable(&self.peer_addr) {
            self.compare(working, candidate).await?;
        }
        self.rejection = None;
        candidate.record_expiries(&self.metrics);
        Ok(())
    }
}
