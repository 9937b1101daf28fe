//! The dev cluster's data directory, either persistent or temporary.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, bail};
use rs_registry_support::dir_lock::DirLock;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

/// The parent of all node data directories. A persistent one is locked until [`ClusterDir::close`].
#[derive(Debug)]
pub(crate) enum ClusterDir {
    Persistent { path: PathBuf, lock: DirLock },
    Ephemeral(TempDir),
}

/// The options that determine cluster membership, and so must match the stored state.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ClusterLayout {
    nodes: u16,
    peer_port: u16,
}

const LAYOUT_FILE: &str = "cluster.toml";

impl ClusterDir {
    /// Opens or creates a persistent directory, and checks that it is writable and has the same layout.
    pub(crate) fn persistent(path: &Path, nodes: u16, peer_port: u16) -> anyhow::Result<Self> {
        let lock = DirLock::acquire(path)?;
        check_layout(path, &ClusterLayout { nodes, peer_port })?;
        let directory = Self::Persistent { path: path.to_owned(), lock };
        for id in 1..=u64::from(nodes) {
            check_writable(&directory.node_dir(id))?;
        }
        Ok(directory)
    }

    /// Creates a temporary directory, which [`ClusterDir::close`] removes.
    pub(crate) fn ephemeral() -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new().prefix("rs-registry-dev-").tempdir();
        Ok(Self::Ephemeral(directory.context("cannot create a temporary directory")?))
    }

    /// The data directory of one node.
    pub(crate) fn node_dir(&self, id: u64) -> PathBuf {
        let path = match self {
            Self::Persistent { path, .. } => path,
            Self::Ephemeral(directory) => directory.path(),
        };
        path.join(format!("node-{id}"))
    }

    /// Describes the location and lifetime of the data for the startup message.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Persistent { path, .. } => format!("kept in {}", path.display()),
            Self::Ephemeral(directory) => format!("in {} until they stop", directory.path().display()),
        }
    }

    /// Unlocks a persistent directory, or removes a temporary one.
    pub(crate) fn close(self) -> anyhow::Result<()> {
        match self {
            Self::Persistent { lock, .. } => {
                drop(lock);
                Ok(())
            }
            Self::Ephemeral(directory) => {
                let path = directory.path().to_owned();
                directory.close().with_context(|| format!("cannot remove {}", path.display()))
            }
        }
    }
}

/// Records the layout in a new directory, or checks that it matches an existing one.
fn check_layout(dir: &Path, requested: &ClusterLayout) -> anyhow::Result<()> {
    let path = dir.join(LAYOUT_FILE);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let text = toml::to_string(requested)?;
            return fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()));
        }
        Err(error) => return Err(error).context(format!("cannot read {}", path.display())),
    };
    let stored: ClusterLayout = toml::from_str(&text).with_context(|| {
        format!("{} is corrupt; use a different --data-dir, or remove {}", path.display(), dir.display())
    })?;
    if stored != *requested {
        bail!(
            "the cluster in {dir} has {nodes} nodes with peer ports starting at {port}; \
             pass --nodes {nodes} --peer-port {port}, or use a different --data-dir, or remove {dir}",
            dir = dir.display(),
            nodes = stored.nodes,
            port = stored.peer_port
        );
    }
    Ok(())
}

/// Checks that an existing directory is writable. A missing one is fine: the node creates it.
fn check_writable(path: &Path) -> anyhow::Result<()> {
    if !path.exists() {
        return Ok(());
    }
    match tempfile::tempfile_in(path) {
        Ok(_) => Ok(()),
        Err(error) => Err(error).with_context(|| format!("cannot write in {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn persistent_directory_is_locked_and_tied_to_its_layout() {
        let parent = tempfile::tempdir().expect("a directory");
        let path = parent.path().join("cluster");
        let held = ClusterDir::persistent(&path, 3, 9761).expect("free");
        assert_eq!(held.node_dir(2), path.join("node-2"));
        let error = ClusterDir::persistent(&path, 3, 9761).expect_err("held").to_string();
        assert!(error.contains("in use by process"), "{error}");
        held.close().expect("closed");

        for (nodes, peer_port) in [(5, 9761), (3, 9771)] {
            let error =
                ClusterDir::persistent(&path, nodes, peer_port).expect_err("another layout").to_string();
            assert!(error.contains("pass --nodes 3 --peer-port 9761, or"), "{error}");
        }
        ClusterDir::persistent(&path, 3, 9761).expect("the same layout");
    }

    #[test]
    fn invalid_node_directory_is_detected_before_startup() {
        let parent = tempfile::tempdir().expect("a directory");
        fs::write(parent.path().join("node-2"), "").expect("to write");
        let error = ClusterDir::persistent(parent.path(), 3, 9761).expect_err("no directory").to_string();
        assert!(error.starts_with("cannot write in ") && error.ends_with("node-2"), "{error}");
    }

    #[test]
    fn ephemeral_directory_is_removed_on_close() {
        let directory = ClusterDir::ephemeral().expect("a directory");
        let node = directory.node_dir(1);
        fs::create_dir(&node).expect("to create");
        directory.close().expect("removed");
        assert!(!node.parent().expect("a parent").exists());
    }
}
