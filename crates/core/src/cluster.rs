//! Cluster-wide identity and versioning: the cluster ID and the storage format.

use std::fmt;
use std::num::NonZeroU128;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const ID_BYTES: usize = size_of::<u128>();
const HEX_DIGITS: usize = 2 * ID_BYTES;

/// The cluster ID: a random number that distinguishes clusters, even those with the same name.
///
/// A cluster gets a new ID when it is bootstrapped, restored from a backup or force-recovered. The ID is part
/// of the replicated state. Nodes attach it to every peer request and reject requests from other clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct ClusterId(NonZeroU128);

impl ClusterId {
    /// 0 is not a valid ID and is mapped to 1.
    pub fn new(number: u128) -> Self {
        Self(NonZeroU128::new(number).unwrap_or(NonZeroU128::MIN))
    }

    pub fn to_bytes(self) -> [u8; ID_BYTES] {
        self.0.get().to_be_bytes()
    }

    /// The first 8 hex digits of the ID, where 0 means no ID. Clients echo it with a log index, because an
    /// index is only meaningful within one cluster.
    pub fn prefix(self) -> u32 {
        (self.0.get() >> (u128::BITS - u32::BITS)) as u32
    }

    /// Returns `None` unless `bytes` holds exactly 16 bytes, not all zero.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        NonZeroU128::new(u128::from_be_bytes(bytes.try_into().ok()?)).map(Self)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0HEX_DIGITS$x}", self.0)
    }
}

const MAX_PREVIOUS_IDS: usize = 15;

/// The ID history of a cluster, newest last. Forced recovery appends an ID. A member that joins later replays
/// the log from the start, so it holds the previous IDs while it catches up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterIds(Vec<ClusterId>);

impl ClusterIds {
    pub fn current(&self) -> Option<ClusterId> {
        self.0.last().copied()
    }

    pub fn previous(&self) -> &[ClusterId] {
        self.0.split_last().map_or(&[], |(_, previous)| previous)
    }

    pub fn iter(&self) -> impl Iterator<Item = ClusterId> {
        self.0.iter().copied()
    }

    /// Makes `id` the current ID, dropping the oldest one if the history is full.
    pub fn push(&mut self, id: ClusterId) {
        if self.0.len() > MAX_PREVIOUS_IDS {
            self.0.remove(0);
        }
        self.0.push(id);
    }
}

impl FromIterator<ClusterId> for ClusterIds {
    fn from_iter<I: IntoIterator<Item = ClusterId>>(ids: I) -> Self {
        Self(ids.into_iter().collect())
    }
}

impl From<ClusterId> for String {
    fn from(id: ClusterId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for ClusterId {
    type Error = ParseClusterIdError;

    fn try_from(text: String) -> Result<Self, ParseClusterIdError> {
        text.parse()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid cluster ID: expected {HEX_DIGITS} hexadecimal digits, not all zero")]
pub struct ParseClusterIdError;

impl FromStr for ClusterId {
    type Err = ParseClusterIdError;

    fn from_str(text: &str) -> Result<Self, ParseClusterIdError> {
        let is_hex = text.len() == HEX_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = is_hex.then(|| u128::from_str_radix(text, 16).ok()).flatten();
        number.and_then(NonZeroU128::new).map(Self).ok_or(ParseClusterIdError)
    }
}

/// Storage formats: version numbers for the log, the persisted state and peer messages.
///
/// A binary supports a range of formats, but a cluster writes only one, which is part of the replicated
/// state. It starts at the first format, and the leader raises it with a log command once every member
/// supports a newer one. Until then, any node can be rolled back.
///
/// A change needs a new format if an older version would misinterpret it or fail to decode it. Adding a field
/// that older versions can safely ignore does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StorageFormat(u32);

impl StorageFormat {
    pub const FIRST: Self = Self(1);
    /// Clusters have an ID.
    pub const CLUSTER_IDS: Self = Self(2);
    /// A client's registration replaces the stored document regardless of timestamps, and removing an
    /// override restores the status that the client reported.
    pub const AUTHORITATIVE_CLIENTS: Self = Self(2);
    /// The override of a finished drain is cleared by the client's next registration.
    pub const DRAIN_COMPLETION: Self = Self(3);
    /// Commands and overrides record their author.
    pub const COMMAND_AUTHORS: Self = Self(4);
    /// The client's latest registration determines the status unless it is overridden, and operator overrides
    /// persist until removed. Also introduces address takeover: the newest instance at an address owns it.
    pub const STATUS_PRECEDENCE: Self = Self(5);
    /// The registry tracks instances that expired without deregistering, and active alerts.
    pub const LEGACY_ALERTS: Self = Self(6);
    /// Instances may share an address: the takeover rule of formats 5 and 6 no longer applies.
    pub const SHARED_ADDRESSES: Self = Self(7);
    /// Sites fail independently: each has its own self-preservation scope, and a replicated request cannot
    /// remove an operator override.
    pub const INDEPENDENT_SITES: Self = Self(7);
    /// Application histories and alert records replace format 6's churn and alerts, and overrides can expire.
    pub const ALERTS: Self = Self(7);
    /// Stops of the whole cluster are recorded.
    pub const CLUSTER_OUTAGES: Self = Self(8);
    /// A new cluster can import an initial registry before it serves clients.
    pub const INITIAL_REGISTRY: Self = Self(8);
    /// Alert records track what each webhook received, a silence can be limited by severity, and an escalation
    /// clears the acknowledgment.
    pub const ALERT_DELIVERIES: Self = Self(8);
    /// The log names each leader, unreachable nodes, and the operator behind a membership change.
    pub const CLUSTER_EVENTS: Self = Self(8);
    /// Leases record their last heartbeat and its path, path faults are replicated, and operators do not renew leases.
    pub const HEARTBEATS: Self = Self(9);
    /// Probes mark instances, and a lease records whether its heartbeats come from the registered address.
    pub const PROBE_MARKS: Self = Self(10);
    /// A lease covers the renewal interval of a client that keeps returning after its expiry.
    pub const STRETCHED_LEASES: Self = Self(10);
    /// The log decides whether an application can spare the instances that an operator takes out.
    pub const MINIMUM_GUARD: Self = Self(10);
    /// An alert can have several silences, which end independently.
    pub const MULTIPLE_SILENCES: Self = Self(10);

    /// Older formats are only replayed. A leader raises them to this one before it commits any other command.
    pub const OLDEST_WRITTEN: Self = Self::PROBE_MARKS;

    /// Decodes a stored or received format number. The first format is encoded as 0.
    pub fn from_stored(number: u32) -> Self {
        Self(number).max(Self::FIRST)
    }

    pub fn to_stored(self) -> u32 {
        if self == Self::FIRST { 0 } else { self.0 }
    }

    pub fn number(self) -> u32 {
        self.0
    }
}

impl Default for StorageFormat {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for StorageFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The inclusive range of formats that a binary can read and write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StorageFormatRange {
    oldest: StorageFormat,
    newest: StorageFormat,
}

/// A file or message uses a storage format that this version does not support.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error(
        "{what} uses storage format {found}, but the newest that this version supports is {newest}: \
         upgrade to the version that the cluster runs"
    )]
    TooNew { what: &'static str, found: StorageFormat, newest: StorageFormat },
    #[error(
        "{what} uses storage format {found}, but the oldest that this version supports is {oldest}: \
         first upgrade to a version that supports both"
    )]
    TooOld { what: &'static str, found: StorageFormat, oldest: StorageFormat },
}

impl Default for StorageFormatRange {
    fn default() -> Self {
        Self::SUPPORTED
    }
}

impl StorageFormatRange {
    /// The formats that this binary supports.
    pub const SUPPORTED: Self = Self { oldest: StorageFormat::FIRST, newest: StorageFormat(10) };

    /// Extends the range by one format to simulate a future version in upgrade tests.
    #[must_use]
    pub fn with_next_format(self) -> Self {
        Self { newest: StorageFormat(self.newest.0 + 1), ..self }
    }

    pub fn from_stored(oldest: u32, newest: u32) -> Self {
        Self { oldest: StorageFormat::from_stored(oldest), newest: StorageFormat::from_stored(newest) }
    }

    pub fn oldest(self) -> StorageFormat {
        self.oldest
    }

    pub fn newest(self) -> StorageFormat {
        self.newest
    }

    /// Checks that `found` is in the range. `what` names the file or message for the error.
    pub fn check(self, what: &'static str, found: StorageFormat) -> Result<(), FormatError> {
        if found > self.newest {
            return Err(FormatError::TooNew { what, found, newest: self.newest });
        }
        if found < self.oldest {
            return Err(FormatError::TooOld { what, found, oldest: self.oldest });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_round_trips_through_text_and_bytes() {
        for number in [1, 0xabc, u128::MAX] {
            let id = ClusterId::new(number);
            assert_eq!(id.to_string().parse(), Ok(id));
            assert_eq!(ClusterId::from_bytes(&id.to_bytes()), Some(id));
        }
        assert_eq!(ClusterId::new(0xabc).to_string(), "00000000000000000000000000000abc");
    }

    #[test]
    fn id_history_is_bounded() {
        let mut ids = ClusterIds::default();
        assert_eq!((ids.current(), ids.previous()), (None, &[][..]));
        (1..=20).for_each(|number| ids.push(ClusterId::new(number)));
        assert_eq!(ids.current(), Some(ClusterId::new(20)));
        assert_eq!((ids.previous().len(), ids.previous()[0]), (MAX_PREVIOUS_IDS, ClusterId::new(5)));
    }

    #[test]
    fn invalid_ids_are_rejected() {
        for text in ["", "abc", "0", "00000000000000000000000000000000", "+0000000000000000000000000000abc"] {
            assert_eq!(text.parse::<ClusterId>(), Err(ParseClusterIdError), "{text:?}");
        }
        assert_eq!(ClusterId::from_bytes(&[0; ID_BYTES]), None);
        assert_eq!(ClusterId::from_bytes(b"short"), None);
    }

    #[test]
    fn unsupported_format_is_rejected_with_upgrade_hint() {
        let three = StorageFormat::from_stored(3);
        let all = StorageFormatRange::from_stored(1, 3);
        assert_eq!(all.check("it", StorageFormat::FIRST), Ok(()));
        assert_eq!(all.check("it", three), Ok(()));
        let newer = StorageFormatRange::from_stored(1, 2)
            .check("the snapshot", three)
            .expect_err("newer")
            .to_string();
        assert!(newer.starts_with("the snapshot uses storage format 3"), "{newer}");
        assert!(newer.contains("upgrade to the version that the cluster runs"), "{newer}");
        let older = StorageFormatRange::from_stored(2, 3)
            .check("the snapshot", StorageFormat::FIRST)
            .expect_err("older");
        assert!(older.to_string().contains("first upgrade to a version that supports both"), "{older}");
    }

    #[test]
    fn first_format_is_stored_as_0() {
        assert_eq!(StorageFormat::from_stored(0), StorageFormat::FIRST);
        assert_eq!(StorageFormat::FIRST.to_stored(), 0);
        assert_eq!(StorageFormat::from_stored(2).to_stored(), 2);
    }
}
