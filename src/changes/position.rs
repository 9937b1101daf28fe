//! Positions in the change history, which are the same on every node.

use std::fmt;
use std::str::FromStr;

/// A log index and the 1-based number of a change within that entry. `17-2` is the second change of entry 17,
/// and `17` is the end of that entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FeedPosition {
    index: u64,
    change: u32,
}

/// A position as sent to clients, qualified by the [cluster ID prefix](rs_registry_core::cluster::ClusterId::prefix):
/// `17-2.9f3c21ab`. A recovered or re-bootstrapped cluster has different changes at the same positions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QualifiedPosition {
    pub position: FeedPosition,
    /// 0 if unknown, in which case it is omitted from the string form.
    pub cluster: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not a valid position: expected an event ID such as 4711-2.9f3c21ab, or a log index")]
pub struct ParsePositionError;

impl FeedPosition {
    /// The position after all changes of an entry.
    pub const fn end_of(index: u64) -> Self {
        Self { index, change: u32::MAX }
    }

    pub(super) const fn of_change(index: u64, change: u32) -> Self {
        Self { index, change }
    }

    pub fn index(self) -> u64 {
        self.index
    }

    /// The last entry whose changes are all at or before this position.
    pub fn complete_index(self) -> u64 {
        if self.change == u32::MAX { self.index } else { self.index.saturating_sub(1) }
    }
}

impl fmt::Display for FeedPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.change {
            u32::MAX => write!(f, "{}", self.index),
            change => write!(f, "{}-{change}", self.index),
        }
    }
}

impl FromStr for FeedPosition {
    type Err = ParsePositionError;

    fn from_str(text: &str) -> Result<Self, ParsePositionError> {
        let text = text.trim();
        let (index, change) = match text.split_once('-') {
            None => (text, None),
            Some((index, change)) => (index, Some(change)),
        };
        let index = number(index)?.parse().map_err(|_| ParsePositionError)?;
        let change =
            change.map(|change| number(change)?.parse().map_err(|_| ParsePositionError)).transpose()?;
        Ok(Self { index, change: change.unwrap_or(u32::MAX) })
    }
}

impl QualifiedPosition {
    /// Whether this position can belong to `cluster`. An unknown ID matches any cluster, because a cluster
    /// only gets its ID a few seconds after bootstrap.
    pub fn matches_cluster(self, cluster: u32) -> bool {
        self.cluster == cluster || self.cluster == 0 || cluster == 0
    }
}

impl fmt::Display for QualifiedPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.cluster {
            0 => self.position.fmt(f),
            cluster => write!(f, "{}.{cluster:08x}", self.position),
        }
    }
}

impl FromStr for QualifiedPosition {
    type Err = ParsePositionError;

    fn from_str(text: &str) -> Result<Self, ParsePositionError> {
        let Some((position, prefix)) = text.trim().split_once('.') else {
            return Ok(Self { position: text.parse()?, cluster: 0 });
        };
        let is_valid = prefix.bytes().all(|byte| byte.is_ascii_hexdigit());
        let cluster = u32::from_str_radix(prefix, 16).ok().filter(|_| is_valid).ok_or(ParsePositionError)?;
        Ok(Self { position: position.parse()?, cluster })
    }
}

/// Accepts only digits, because `parse` would also accept a sign.
fn number(text: &str) -> Result<&str, ParsePositionError> {
    let is_valid = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_valid { Ok(text) } else { Err(ParsePositionError) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_round_trips_through_text() {
        for text in ["0", "17", "17-1", "18446744073709551615-4294967294"] {
            assert_eq!(text.parse::<FeedPosition>().expect(text).to_string(), text);
        }
        assert_eq!(" 17-2 ".parse(), Ok(FeedPosition::of_change(17, 2)));
        for text in ["", "-", "17-", "-1", "+17", "17-2-3", "x", "17.2", "18446744073709551616"] {
            assert_eq!(text.parse::<FeedPosition>(), Err(ParsePositionError), "{text:?}");
        }
    }

    #[test]
    fn qualified_position_identifies_its_cluster() {
        let qualified: QualifiedPosition = "17-2.9f3c21ab".parse().expect("valid position");
        assert_eq!(
            qualified,
            QualifiedPosition { position: FeedPosition::of_change(17, 2), cluster: 0x9f3c_21ab }
        );
        for text in ["17", "17-2", "17.0000beef", "17-2.9f3c21ab"] {
            assert_eq!(text.parse::<QualifiedPosition>().expect(text).to_string(), text);
        }
        for text in ["", "17.", ".1", "17.+1", "17.x", "17.1.1", "17.123456789"] {
            assert_eq!(text.parse::<QualifiedPosition>(), Err(ParsePositionError), "{text:?}");
        }
        let plain: QualifiedPosition = "17-2".parse().expect("valid position");
        assert!(
            qualified.matches_cluster(0x9f3c_21ab)
                && qualified.matches_cluster(0)
                && plain.matches_cluster(5)
        );
        assert!(!qualified.matches_cluster(5));
    }

    #[test]
    fn end_of_entry_sorts_after_its_changes() {
        let (change, end) = (FeedPosition::of_change(17, 9), FeedPosition::end_of(17));
        assert!(FeedPosition::end_of(16) < change && change < end && end < FeedPosition::of_change(18, 1));
        assert_eq!((change.complete_index(), end.complete_index()), (16, 17));
    }
}
