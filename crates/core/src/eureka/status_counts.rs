//! `apps__hashcode`: the instance count per status. Clients compute it over their cached registry and do a
//! full fetch when it differs from the server's.

use std::fmt;
use std::str::FromStr;

use crate::registry::Status;

/// Instance counts by status, maintained incrementally.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StatusCounts([u64; Status::ALL.len()]);

impl StatusCounts {
    pub fn add(&mut self, status: Status) {
        self.0[status as usize] += 1;
    }

    pub fn add_all(&mut self, others: &StatusCounts) {
        self.0.iter_mut().zip(others.0).for_each(|(count, others)| *count += others);
    }

    /// Reverts one [`StatusCounts::add_all`].
    pub fn remove_all(&mut self, others: &StatusCounts) {
        self.0.iter_mut().zip(others.0).for_each(|(count, others)| *count = count.saturating_sub(others));
    }

    /// Reverts one [`StatusCounts::add`], saturating at 0.
    pub fn remove(&mut self, status: Status) {
        let count = &mut self.0[status as usize];
        *count = count.saturating_sub(1);
    }

    pub fn count(&self, status: Status) -> u64 {
        self.0[status as usize]
    }

    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Concatenates `NAME_count_` for each status with a nonzero count, in alphabetical order.
    pub fn hashcode(&self) -> String {
        self.to_string()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not a valid apps__hashcode (e.g. DOWN_2_UP_14_)")]
pub struct InvalidHashcode;

impl FromStr for StatusCounts {
    type Err = InvalidHashcode;

    /// Parses the `apps__hashcode` of another server. The statuses may be in any order.
    fn from_str(text: &str) -> Result<Self, InvalidHashcode> {
        let mut counts = Self::default();
        let mut rest = text;
        while !rest.is_empty() {
            let matched = Status::ALL
                .into_iter()
                .find_map(|status| Some((status, rest.strip_prefix(status.as_str())?.strip_prefix('_')?)));
            let (status, after) = matched.ok_or(InvalidHashcode)?;
            let (count, after) = after.split_once('_').ok_or(InvalidHashcode)?;
            let count = count.parse().map_err(|_| InvalidHashcode)?;
            if std::mem::replace(&mut counts.0[status as usize], count) > 0 {
                return Err(InvalidHashcode);
            }
            rest = after;
        }
        Ok(counts)
    }
}

impl fmt::Display for StatusCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for status in Status::ALL {
            let count = self.count(status);
            if count > 0 {
                write!(f, "{status}_{count}_")?;
            }
        }
        Ok(())
    }
}

impl FromIterator<Status> for StatusCounts {
    fn from_iter<I: IntoIterator<Item = Status>>(statuses: I) -> Self {
        let mut counts = Self::default();
        for status in statuses {
            counts.add(status);
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashcode_is_sorted_and_omits_zero_counts() {
        assert_eq!(StatusCounts::default().hashcode(), "");
        let mut statuses = vec![Status::Up; 14];
        statuses.push(Status::OutOfService);
        statuses.extend([Status::Down; 2]);
        let counts: StatusCounts = statuses.into_iter().collect();
        assert_eq!(counts.hashcode(), "DOWN_2_OUT_OF_SERVICE_1_UP_14_");
        let each: StatusCounts = Status::ALL.into_iter().rev().collect();
        assert_eq!(each.hashcode(), "DOWN_1_OUT_OF_SERVICE_1_STARTING_1_UNKNOWN_1_UP_1_");
        assert_eq!(each.total(), 5);
    }

    #[test]
    fn hashcode_round_trips() {
        for text in ["", "UP_1_", "DOWN_2_OUT_OF_SERVICE_1_UP_14_", "DOWN_1_STARTING_3_UNKNOWN_12_"] {
            assert_eq!(text.parse::<StatusCounts>().expect(text).hashcode(), text);
        }
        assert_eq!("UP_1_DOWN_2_".parse::<StatusCounts>().expect("any order").hashcode(), "DOWN_2_UP_1_");
        for text in
            ["UP", "UP_", "UP_1", "UP_x_", "UP__", "up_1_", "UP_1_UP_2_", "BUSY_1_", "UP_-1_", "UP_1_ "]
        {
            assert_eq!(text.parse::<StatusCounts>(), Err(InvalidHashcode), "{text}");
        }
    }

    #[test]
    fn remove_reverts_add_and_saturates_at_zero() {
        let mut counts: StatusCounts = [Status::Up, Status::Up, Status::Starting].into_iter().collect();
        counts.remove(Status::Up);
        counts.remove(Status::Starting);
        counts.remove(Status::Starting);
        assert_eq!(counts.hashcode(), "UP_1_");
        assert_eq!(counts.count(Status::Starting), 0);
    }
}
