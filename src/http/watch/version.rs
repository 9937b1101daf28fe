//! The registry version delivered to a client, which returns it in a cookie so that any node can see it.

use std::fmt;

/// A log index qualified by its cluster, formatted as `17.9f3c21ab`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Version {
    pub index: u64,
    /// Distinguishes clusters that have used the same address; 0 if the cluster ID is unknown.
    pub cluster: u32,
}

impl Version {
    /// Whether the clusters match or either is unknown. A cluster gets its ID a few seconds after bootstrap.
    pub fn may_be_of(self, cluster: u32) -> bool {
        self.cluster == cluster || self.cluster == 0 || cluster == 0
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (index, cluster) = text.split_once('.')?;
        Some(Self { index: index.parse().ok()?, cluster: u32::from_str_radix(cluster, 16).ok()? })
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:x}", self.index, self.cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_read_back_as_it_is_written() {
        for version in [Version::default(), Version { index: u64::MAX, cluster: 0x9f3c_21ab }] {
            assert_eq!(Version::parse(&version.to_string()), Some(version));
        }
        for text in ["", "17", "17.", ".1", "-1.1", "17.x", "17.1.1", "17.123456789"] {
            assert_eq!(Version::parse(text), None, "{text}");
        }
    }
}
