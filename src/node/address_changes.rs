//! The `ADDRESSES` file in the data directory. `recover` writes new member addresses to it while the cluster
//! has no leader, and it is removed once a leader has written them to the log.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use rs_registry_support::dir_lock::sync_dir;
use rs_registry_support::runtime::blocking;
use serde::{Deserialize, Serialize};

use crate::raft::{AddressChange, Consensus, NodeId};

const FILE_NAME: &str = "ADDRESSES";
/// How often to check whether the new addresses are in the log.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct AddressesFile {
    moved: Vec<MovedMember>,
}

#[derive(Serialize, Deserialize)]
struct MovedMember {
    node_id: NodeId,
    #[serde(flatten)]
    addresses: AddressChange,
}

/// Durably writes the address changes, replacing any earlier ones.
pub(crate) fn write(dir: &Path, changes: &BTreeMap<NodeId, AddressChange>) -> anyhow::Result<()> {
    let moved =
        changes.iter().map(|(id, addresses)| MovedMember { node_id: *id, addresses: addresses.clone() });
    let text = toml::to_string(&AddressesFile { moved: moved.collect() })?;
    let (path, temp_path) = (dir.join(FILE_NAME), dir.join(format!("{FILE_NAME}.tmp")));
    let result = File::create(&temp_path).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temp_path, &path)?;
        sync_dir(dir)
    });
    result.with_context(|| format!("cannot write {}", path.display()))
}

/// Reads address changes that may not be in the log yet. A missing file means no changes.
pub(crate) fn read(dir: &Path) -> anyhow::Result<BTreeMap<NodeId, AddressChange>> {
    let path = dir.join(FILE_NAME);
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        text => text.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let contents: AddressesFile = toml::from_str(&text)
        .with_context(|| format!("cannot parse {}; run recover again", path.display()))?;
    Ok(contents.moved.into_iter().map(|moved| (moved.node_id, moved.addresses)).collect())
}

/// Removes the file once the addresses are in the log. Call only if the file exists.
pub(crate) async fn remove_when_logged(dir: PathBuf, consensus: Consensus) {
    while !consensus.addresses().is_written() {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    let remove = move || fs::remove_file(dir.join(FILE_NAME)).and_then(|()| sync_dir(&dir));
    match blocking(remove).await.flatten() {
        Ok(()) => tracing::info!("new member addresses written to the log"),
        Err(error) => {
            tracing::warn!(%error, "failed to remove {FILE_NAME} from the data directory; remove it manually")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_changes_round_trip() {
        let dir = tempfile::tempdir().expect("create temp dir");
        assert_eq!(read(dir.path()).expect("missing file is not an error"), BTreeMap::new());
        let to = |port: u16| AddressChange { from: "a:1".to_owned(), to: format!("a:{port}") };
        for changes in [BTreeMap::from([(1, to(2)), (7, to(3))]), BTreeMap::from([(1, to(4))])] {
            write(dir.path(), &changes).expect("written");
            assert_eq!(read(dir.path()).expect("read"), changes);
        }
        fs::write(dir.path().join(FILE_NAME), "moved = 1").expect("write file");
        assert!(read(dir.path()).expect_err("corrupt file").to_string().contains("run recover again"));
    }
}
