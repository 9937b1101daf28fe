//! Storage formats: each is a number for the form of the log, of the stored state and of the messages between nodes.
//!
//! A program reads a range of formats. A cluster writes one format at a time, which is a part of the replicated state. It
//! begins with the first; when every member reads a newer one, the leader raises the format by a command in the log. Until
//! then any node may go back to its former program.
//!
//! A change needs a new format if an older program would misunderstand it or could not read it. A new field that older
//! programs may ignore does not.

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StorageFormat(u32);

impl StorageFormat {
    pub const FIRST: Self = Self(1);
    /// From this format on, a cluster has an id.
    pub const WITH_CLUSTER_ID: Self = Self(2);
    /// From this format on, a client decides about its own instance: its registration replaces the stored document whatever
    /// their timestamps are, and when an override ends, the instance has the status that the client reported.
    pub const TRUSTS_CLIENTS: Self = Self(2);
    /// From this format on, the override of a drain that is over ends with the client's next registration.
    pub const ENDS_DRAINS: Self = Self(3);
    /// From this format on, commands have the name of whoever sent them, and overrides know who set them.
    pub const NAMES_AUTHORS: Self = Self(4);
    /// From this format on, the last word on an instance counts: the client's last registration, unless somebody overrode it,
    /// and an operator's override until it is removed. An address belongs to the newest instance that has it.
    pub const LAST_WORD: Self = Self(5);
    /// From this format on, the registry knows which instances are gone without a cancellation, and which troubles last.
    pub const REMEMBERS_LOSSES: Self = Self(6);
    /// Instances may share an address: the takeover rule of formats 5 and 6 no longer applies.
    pub const SHARED_ADDRESSES: Self = Self(7);
    /// Sites fail independently: each has its own self-preservation scope, and a replicated request cannot remove an operator
    /// override.
    pub const INDEPENDENT_SITES: Self = Self(7);
    /// Application histories and alert records replace the turnovers and troubles of format 6, and overrides can expire.
    pub const ALERTS: Self = Self(7);

    /// Reads a format from a stored or received message, where 0 stands for the first format.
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

/// The formats that a program reads, each of which it can also write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StorageFormats {
    oldest: StorageFormat,
    newest: StorageFormat,
}

/// A file or message has a format that this program does not read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error(
        "{what} is of format {found}, and this program reads none newer than {newest}: start the newer program that the \
         cluster runs"
    )]
    Newer { what: &'static str, found: StorageFormat, newest: StorageFormat },
    #[error(
        "{what} is of format {found}, and this program reads none older than {oldest}: upgrade by way of a version that \
         reads both"
    )]
    Older { what: &'static str, found: StorageFormat, oldest: StorageFormat },
}

impl Default for StorageFormats {
    fn default() -> Self {
        Self::THIS
    }
}

impl StorageFormats {
    /// The formats that this program reads.
    pub const THIS: Self = Self { oldest: StorageFormat::FIRST, newest: StorageFormat(7) };

    /// These formats and the next one, as a future program will read them. For tests of upgrades.
    #[must_use]
    pub fn and_the_next(self) -> Self {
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

    /// # Errors
    /// [`FormatError`] if a program of these formats does not read `what`, which is of the format `found`.
    pub fn check(self, what: &'static str, found: StorageFormat) -> Result<(), FormatError> {
        if found > self.newest {
            return Err(FormatError::Newer { what, found, newest: self.newest });
        }
        if found < self.oldest {
            return Err(FormatError::Older { what, found, oldest: self.oldest });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_format_is_refused_with_advice() {
        let three = StorageFormat::from_stored(3);
        let all = StorageFormats::from_stored(1, 3);
        assert_eq!(all.check("it", StorageFormat::FIRST), Ok(()));
        assert_eq!(all.check("it", three), Ok(()));
        let newer =
            StorageFormats::from_stored(1, 2).check("the snapshot", three).expect_err("newer").to_string();
        assert!(newer.starts_with("the snapshot is of format 3"), "{newer}");
        assert!(newer.contains("start the newer program"), "{newer}");
        let older =
            StorageFormats::from_stored(2, 3).check("the snapshot", StorageFormat::FIRST).expect_err("older");
        assert!(older.to_string().contains("by way of a version that reads both"), "{older}");
    }

    #[test]
    fn the_first_format_is_stored_as_0() {
        assert_eq!(StorageFormat::from_stored(0), StorageFormat::FIRST);
        assert_eq!(StorageFormat::FIRST.to_stored(), 0);
        assert_eq!(StorageFormat::from_stored(2).to_stored(), 2);
    }
}
