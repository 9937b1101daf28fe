//! Storage formats: version numbers for the log, the persisted state and peer messages.
//!
//! A binary supports a range of formats, but a cluster writes only one, which is part of the replicated
//! state. It starts at the first format, and the leader raises it with a log command once every member
//! supports a newer one. Until then, any node can be rolled back.
//!
//! A change needs a new format if an older version would misinterpret it or fail to decode it. Adding a field
//! that older versions can safely ignore does not.

use std::fmt;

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
    pub const SUPPORTED: Self = Self { oldest: StorageFormat::FIRST, newest: StorageFormat(7) };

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
