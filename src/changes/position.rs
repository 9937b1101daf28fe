//! Positions in the change history, which are the same on every node.

use std::fmt;
use std::str::FromStr;

/// A log index and the 1-based number of a change within that entry. `17-2` is the second change of entry 17,
/// and `17` is the end of that entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    index: u64,
    change: u32,
}

/// A position as sent to clients, qualified by the [cluster ID prefix](rs_registry_core::cluster::ClusterId::prefix):
/// `17-2.9f3c21ab`. A recovered or re-bootstrapped cluster has different changes at the same positions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MarkedPosition {
    pub position: Position,
    /// 0 if unknown, in which case it is omitted from the string form.
    pub cluster: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not a valid position: expected an event ID such as 4711-2.9f3c21ab, or a log index")]
pub struct PositionError;

impl Position {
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

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.change {
            u32::MAX => write!(f, "{}", self.index),
            change => write!(f, "{}-{change}", self.index),
        }
    }
}

impl FromStr for Position {
    type Err = PositionError;

    fn from_str(text: &str) -> Result<Self, PositionError> {
        let text = text.trim();
        let (index, change) = match text.split_once('-') {
            None => (text, None),
            Some((index, change)) => (index, Some(change)),
        };
        let index = number(index)?.parse().map_err(|_| PositionError)?;
        let change = change.map(|change| number(change)?.parse().map_err(|_| PositionError)).transpose()?;
        Ok(Self { index, change: change.unwrap_or(u32::MAX) })
    }
}

impl MarkedPosition {
    /// Whether this position can belong to `cluster`. An unknown ID matches any cluster, because a cluster
    /// only gets its ID a few seconds after bootstrap.
    pub fn may_be_of(self, cluster: u32) -> bool {
        self.cluster == cluster || self.cluster == 0 || cluster == 0
    }
}

impl fmt::Display for MarkedPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.cluster {
            0 => self.position.fmt(f),
            cluster => write!(f, "{}.{cluster:08x}", self.position),
        }
    }
}

impl FromStr for MarkedPosition {
    type Err = PositionError;

    fn from_str(text: &str) -> Result<Self, PositionError> {
        let Some((position, mark)) = text.trim().split_once('.') else {
            return Ok(Self { position: text.parse()?, cluster: 0 });
        };
        let is_plain = mark.bytes().all(|byte| byte.is_ascii_hexdigit());
        let cluster = u32::from_str_radix(mark, 16).ok().filter(|_| is_plain).ok_or(PositionError)?;
        Ok(Self { position: position.parse()?, cluster })
    }
}

/// Accepts only digits, because `parse` would also accept a sign.
fn number(text: &str) -> Result<&str, PositionError> {
    let is_plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_plain { Ok(text) } else { Err(PositionError) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_reads_back_as_it_is_written() {
        for text in ["0", "17", "17-1", "18446744073709551615-4294967294"] {
            assert_eq!(text.parse::<Position>().expect(text).to_string(), text);
        }
        assert_eq!(" 17-2 ".parse(), Ok(Position::of_change(17, 2)));
        for text in ["", "-", "17-", "-1", "+17", "17-2-3", "x", "17.2", "18446744073709551616"] {
            assert_eq!(text.parse::<Position>(), Err(PositionError), "{text:?}");
        }
    }

    #[test]
    fn a_position_can_say_which_cluster_it_is_of() {
        let marked: MarkedPosition = "17-2.9f3c21ab".parse().expect("valid position");
        assert_eq!(marked, MarkedPosition { position: Position::of_change(17, 2), cluster: 0x9f3c_21ab });
        for text in ["17", "17-2", "17.0000beef", "17-2.9f3c21ab"] {
            assert_eq!(text.parse::<MarkedPosition>().expect(text).to_string(), text);
        }
        for text in ["", "17.", ".1", "17.+1", "17.x", "17.1.1", "17.123456789"] {
            assert_eq!(text.parse::<MarkedPosition>(), Err(PositionError), "{text:?}");
        }
        let plain: MarkedPosition = "17-2".parse().expect("valid position");
        assert!(marked.may_be_of(0x9f3c_21ab) && marked.may_be_of(0) && plain.may_be_of(5));
        assert!(!marked.may_be_of(5));
    }

    #[test]
    fn the_end_of_an_entry_is_after_its_changes() {
        let (change, end) = (Position::of_change(17, 9), Position::end_of(17));
        assert!(Position::end_of(16) < change && change < end && end < Position::of_change(18, 1));
        assert_eq!((change.complete_index(), end.complete_index()), (16, 17));
    }
}
