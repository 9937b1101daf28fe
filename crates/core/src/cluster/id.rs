//! The cluster ID: a random number that distinguishes clusters, even those with the same name.
//!
//! A cluster gets a new ID when it is bootstrapped, restored from a backup or force-recovered. The ID is part
//! of the replicated state. Nodes attach it to every peer request and reject requests from other clusters.

use std::fmt;
use std::num::NonZeroU128;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const ID_BYTES: usize = size_of::<u128>();
const HEX_DIGITS: usize = 2 * ID_BYTES;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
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
}
