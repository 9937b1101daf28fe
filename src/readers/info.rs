//! Reader descriptions and queries for the API and the CLI.

use std::borrow::Cow;
use std::net::IpAddr;
use std::time::Duration;

use rs_registry_core::registry::InstanceKey;
use tokio::time::Instant;

use super::{ReadRequester, ReaderId};

/// Maximum stored length of the names in one interest.
const MAX_NAMES_BYTES: usize = 512;
/// Maximum number of applications in a display name. With more at one address, the agent says more.
const MAX_NAMED_APPLICATIONS: usize = 2;

/// The part of the registry that a client reads.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Interest<'n> {
    /// The full registry or the delta.
    Everything,
    /// One or more application names, separated by `+`.
    Applications(Cow<'n, str>),
    /// A VIP or secure VIP.
    Vip(Cow<'n, str>),
}

impl Interest<'_> {
    /// Widens the interest to `Everything` if its names are too long to store.
    pub(super) fn bounded(self) -> Self {
        match &self {
            Interest::Applications(names) | Interest::Vip(names) if names.len() > MAX_NAMES_BYTES => {
                Interest::Everything
            }
            _ => self,
        }
    }

    pub fn into_owned(self) -> Interest<'static> {
        match self {
            Interest::Everything => Interest::Everything,
            Interest::Applications(names) => Interest::Applications(names.into_owned().into()),
            Interest::Vip(name) => Interest::Vip(name.into_owned().into()),
        }
    }
}

/// An active reader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReaderInfo {
    pub reader: ReaderId,
    pub address: IpAddr,
    /// `DiscoveryIdentity-Id` or `User-Agent`.
    pub agent: String,
    /// Whether the client returns the reader cookie, which identifies a single process across all nodes.
    pub has_cookie: bool,
    /// Whether the reader is a connected subscriber (watcher or xDS client).
    pub is_connected: bool,
    /// Registered instances at the reader's address. The reader is presumably one of them.
    pub instances: Vec<InstanceKey>,
    pub interests: Vec<Interest<'static>>,
    /// The poll interval; `None` until a process has been seen to read twice.
    pub interval: Option<Duration>,
    /// Time of the last read.
    pub last_read: Instant,
    /// The log index up to which all changes were delivered; 0 if no response has completed yet.
    pub index: u64,
}

/// A filter for listing readers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReaderQuery {
    /// Only readers that have not received this log index.
    pub behind: Option<u64>,
    /// Only readers that request this application or VIP by name. Empty matches all.
    pub name: String,
    /// Only readers that may call one of these applications, because they read it, any VIP, or the full
    /// registry. Empty matches all.
    pub applications: Vec<String>,
    /// While the node shows a provisional change of one of these instances, all of its readers are behind.
    pub drained: Vec<InstanceKey>,
}

/// The result of a [`ReaderQuery`].
#[derive(Debug)]
pub struct ReaderSelection {
    /// Possibly truncated. Sorted by name, with registered services first.
    pub readers: Vec<ReaderInfo>,
    pub total: usize,
}

impl ReaderQuery {
    pub fn matches(&self, reader: &ReaderInfo) -> bool {
        let may_call = |interest: &Interest<'_>| match interest {
            Interest::Everything | Interest::Vip(_) => true,
            Interest::Applications(names) => {
                names.split('+').any(|name| self.applications.iter().any(|application| application == name))
            }
        };
        (self.name.is_empty() || reader.reads_by_name(&self.name))
            && (self.applications.is_empty() || reader.interests.iter().any(may_call))
    }
}

impl ReaderInfo {
    /// The reader that this client's requests belong to if they have no cookie.
    pub fn id_by_address(&self) -> ReaderId {
        ReadRequester { address: self.address, agent: &self.agent, cookie: None }.id_by_address()
    }

    /// Whether the reader requests this application or VIP by name, ignoring case.
    pub fn reads_by_name(&self, name: &str) -> bool {
        let name = name.to_uppercase();
        self.interests.iter().any(|interest| match interest {
            Interest::Everything => false,
            Interest::Applications(reads_by_name) => {
                reads_by_name.split('+').any(|candidate| candidate == name)
            }
            Interest::Vip(vip) => vip.to_uppercase() == name,
        })
    }

    /// A display name: `BILLING (10.0.0.7)` if one or two applications are registered at the reader's address,
    /// otherwise the address and agent.
    pub fn name(&self) -> String {
        let mut apps: Vec<&str> = self.instances.iter().map(|key| key.app.as_str()).collect();
        apps.dedup();
        if (1..=MAX_NAMED_APPLICATIONS).contains(&apps.len()) {
            format!("{} ({})", apps.join(", "), self.address)
        } else if self.agent.is_empty() {
            self.address.to_string()
        } else {
            format!("{} ({})", self.address, self.agent)
        }
    }
}
