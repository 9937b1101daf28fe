//! Non-fatal problems on this node. Each component sets and clears its own warnings, and peers receive them
//! as part of the node's status.

use std::collections::BTreeMap;
use std::sync::Mutex;

use crate::runtime::lock;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WarningKind {
    Disk,
    Certificate,
    Webhook,
    EurekaPeer,
    DeniedWrites,
    /// An unrecognized kind from a node that runs a different version.
    Other,
}

impl WarningKind {
    /// The wire name sent to peers.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Certificate => "certificate",
            Self::Webhook => "webhook",
            Self::EurekaPeer => "eureka_peer",
            Self::DeniedWrites => "denied_writes",
            Self::Other => "other",
        }
    }

    pub fn from_name(name: &str) -> Self {
        let known = [Self::Disk, Self::Certificate, Self::Webhook, Self::EurekaPeer, Self::DeniedWrites];
        known.into_iter().find(|kind| kind.as_str() == name).unwrap_or(Self::Other)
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
