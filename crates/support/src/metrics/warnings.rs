//! Non-fatal problems on this node. Each component sets and clears its own warnings, and peers receive them
//! as part of the node's status. Also tracks when this node's certificates expire.

use std::collections::BTreeMap;
use std::sync::Mutex;

use super::Scrape;
use crate::runtime::lock;

/// The subject of a [`WarningKind::Overload`] warning from a node that may be keeping clients from renewing.
pub const RENEWALS_AT_RISK: &str = "renewals";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WarningKind {
    Disk,
    Certificate,
    Webhook,
    EurekaPeer,
    DeniedWrites,
    History,
    IdentityProvider,
    Overload,
    /// The registry is near `max_registry_bytes`.
    Quota,
    Reload,
    UnusableCertificate,
    /// The configuration would not lead this node back to its cluster after a disk loss.
    MemberList,
    /// This node skipped a stale `initial_registry`.
    InitialRegistry,
    /// A peer is too far away for the Raft timeouts.
    RoundTrip,
    /// Callers of this node see changes that are not committed.
    Provisional,
    /// A setting differs from that of other nodes, which may be a rolling change.
    RecentDrift,
    LastingDrift,
    /// Other nodes require authentication, but this one does not.
    Unprotected,
    /// An unrecognized kind from a node that runs a different version.
    Other,
}

impl WarningKind {
    /// The kinds whose subject is a setting that differs between nodes.
    pub const DRIFT: [Self; 3] = [Self::RecentDrift, Self::LastingDrift, Self::Unprotected];

    /// The wire name sent to peers.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Certificate => "certificate",
            Self::Webhook => "webhook",
            Self::EurekaPeer => "eureka_peer",
            Self::DeniedWrites => "denied_writes",
            Self::History => "history",
            Self::IdentityProvider => "identity_provider",
            Self::Overload => "overload",
            Self::Quota => "quota",
            Self::Reload => "reload",
            Self::UnusableCertificate => "unusable_certificate",
            Self::MemberList => "member_list",
            Self::InitialRegistry => "initial_registry",
            Self::RoundTrip => "round_trip",
            Self::Provisional => "provisional",
            Self::RecentDrift => "recent_drift",
            Self::LastingDrift => "lasting_drift",
            Self::Unprotected => "unprotected",
            Self::Other => "other",
        }
    }

    pub fn from_name(name: &str) -> Self {
        let known = [
            Self::Disk,
            Self::Certificate,
            Self::Webhook,
            Self::EurekaPeer,
            Self::DeniedWrites,
            Self::History,
            Self::IdentityProvider,
            Self::Overload,
            Self::Quota,
            Self::Reload,
            Self::UnusableCertificate,
            Self::MemberList,
            Self::InitialRegistry,
            Self::RoundTrip,
            Self::Provisional,
        ];
        known.into_iter().chain(Self::DRIFT).find(|kind| kind.as_str() == name).unwrap_or(Self::Other)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    pub kind: WarningKind,
    /// Distinguishes warnings of the same kind, for example by webhook name.
    pub subject: String,
    pub text: String,
}

#[derive(Debug, Default)]
pub struct Warnings(Mutex<BTreeMap<(WarningKind, String), String>>);

impl Warnings {
    /// Sets a warning, or clears it if `text` is `None`.
    pub fn set(&self, kind: WarningKind, subject: &str, text: Option<String>) {
        let (mut warnings, key) = (lock(&self.0), (kind, subject.to_owned()));
        match text {
            Some(text) => drop(warnings.insert(key, text)),
            None => drop(warnings.remove(&key)),
        }
    }

    /// Replaces all warnings of these kinds.
    pub fn replace(&self, kinds: &[WarningKind], current: Vec<Warning>) {
        let mut warnings = lock(&self.0);
        warnings.retain(|(kind, _), _| !kinds.contains(kind));
        warnings.extend(current.into_iter().map(|Warning { kind, subject, text }| ((kind, subject), text)));
    }

    pub fn contains(&self, kind: WarningKind, subject: &str) -> bool {
        lock(&self.0).keys().any(|key| key.0 == kind && key.1 == subject)
    }

    pub fn all(&self) -> Vec<Warning> {
        let warnings = lock(&self.0);
        warnings
            .iter()
            .map(|((kind, subject), text)| Warning {
                kind: *kind,
                subject: subject.clone(),
                text: text.clone(),
            })
            .collect()
    }
}

/// Certificate expiry times, keyed by purpose.
#[derive(Debug, Default)]
pub struct CertificateExpiries(Mutex<BTreeMap<&'static str, CertificateExpiry>>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateExpiry {
    /// Seconds since the Unix epoch.
    pub expires_at: u64,
    /// Path of the certificate file.
    pub file: String,
}

impl CertificateExpiries {
    /// Records the expiry of the certificate now in use. Pass `None` if it could not be parsed.
    pub fn set(&self, purpose: &'static str, expiry: Option<CertificateExpiry>) {
        let mut expiries = lock(&self.0);
        match expiry {
            Some(expiry) => drop(expiries.insert(purpose, expiry)),
            None => drop(expiries.remove(purpose)),
        }
    }

    pub fn expiries(&self) -> BTreeMap<&'static str, CertificateExpiry> {
        lock(&self.0).clone()
    }

    /// The metric is absent when TLS is disabled.
    pub(super) fn register(&self, to: &mut Scrape) {
        let expiries = self.expiries();
        if !expiries.is_empty() {
            let series = expiries.into_iter().map(|(purpose, expiry)| (purpose, expiry.expires_at));
            let help = "Certificate expiry time in seconds since the Unix epoch, by purpose";
            to.gauges("certificate_end_time_seconds", help, "purpose", series);
        }
    }
}
