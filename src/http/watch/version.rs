//! The registry version delivered to a client, which returns it in a cookie so that any node can see it.

use std::fmt;

/// A log index qualified by its cluster, formatted as `17.9f3c21ab`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RegistryVersion {
    pub index: u64,
    /// Distinguishes clusters that have used the same address; 0 if the cluster ID is unknown.
    pub cluster: u32,
}

impl RegistryVersion {
    /// Whether the clusters match or either is unknown. A cluster gets its ID a few seconds after bootstrap.
    pub(crate) fn may_belong_to(self, cluster: u32) -> bool {
        self.cluster == cluster || self.cluster == 0 || cluster == 0
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (index, cluster) = text.split_once('.')?;
        Some(Self { index: index.parse().ok()?, cluster: u32::from_str_radix(cluster, 16).ok()? })
    }
}

impl fmt::Display for RegistryVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:x}", self.index, self.cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_round_trips() {
        for version in [RegistryVersion::default(), RegistryVersion { index: u64::MAX, cluster: 0x9f3c_21ab }]
        {
            assert_eq!(RegistryVersion::parse(&version.to_string()), Some(version));
        }
        for text in ["", "17", "17.", ".1", "-1.1", "17.x", "17.1.1", "17.123456789"] {
            assert_eq!(RegistryVersion::parse(text), None, "{text}");
        }
    }
}
