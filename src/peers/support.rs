//! Decides whether this version can run in one cluster with a peer. It supports the previous release and later ones.

use rs_registry_core::cluster::StorageFormat;

use super::{NodeId, PeerDescription};

/// The major and minor version of the previous release.
const OLDEST_VERSION: (u64, u64) = (0, 11);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedPeer {
    #[error(
        "node {id} runs version {version:?}; upgrade every node to {major}.{minor}.0 first, or stop all nodes and upgrade \
         them together",
        major = OLDEST_VERSION.0,
        minor = OLDEST_VERSION.1
    )]
    Version { id: NodeId, version: String },
    #[error(
        "node {id} has max_format = {max_format}, but this version writes only format {oldest} or later; remove \
         max_format on that node, and restart it first",
        oldest = StorageFormat::OLDEST_WRITTEN
    )]
    Format { id: NodeId, max_format: StorageFormat },
}

impl PeerDescription {
    pub(crate) fn check_supported(&self, id: NodeId) -> Result<(), UnsupportedPeer> {
        check(id, &self.version, self.max_format)
    }
}

fn check(id: NodeId, version: &str, max_format: StorageFormat) -> Result<(), UnsupportedPeer> {
    if major_and_minor(version).is_none_or(|version| version < OLDEST_VERSION) {
        return Err(UnsupportedPeer::Version { id, version: version.to_owned() });
    }
    if max_format < StorageFormat::OLDEST_WRITTEN {
        return Err(UnsupportedPeer::Format { id, max_format });
    }
    Ok(())
}

fn major_and_minor(version: &str) -> Option<(u64, u64)> {
    let mut numbers = version.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn supports_the_previous_release_and_later_ones() {
        let format = StorageFormat::OLDEST_WRITTEN;
        for version in ["0.11.0", "0.11.3", env!("CARGO_PKG_VERSION"), "0.100.0", "1.0.0-rc.1"] {
            assert_eq!(check(2, version, format), Ok(()), "{version}");
        }
        for version in ["0.10.0", "0.1.0", "0.9.11", ""] {
            let error = check(2, version, format).unwrap_err().to_string();
            assert!(error.starts_with("node 2 runs") && error.contains("to 0.11.0 first"), "{error}");
        }
        let pinned = check(2, "0.11.0", StorageFormat::from_stored(9)).unwrap_err().to_string();
        assert!(pinned.starts_with("node 2 has max_format = 9"), "{pinned}");
    }
}
