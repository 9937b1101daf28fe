//! Binds a data directory to one node and locks it for one process.
//!
//! The `MARKER` file identifies the node and its cluster. A node that started with another node's log and
//! vote could vote twice in a term and lose acknowledged writes. The `LOCK` file excludes a second process.

mod permissions;
mod provisioning;

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::io::Read;
use std::path::{Path, PathBuf};

pub use provisioning::{Provisioning, provision};
use rs_registry_core::cluster::{ClusterId, FormatError, StorageFormat, StorageFormatRange};
use rs_registry_support::dir_lock::{DirError, DirLock, LOCK_FILE_NAME, create_dir, is_empty_path, read_pid};
use rs_registry_support::ownership::explain_denial;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use self::permissions::restrict_access;
use super::atomic_file;

/// The contents of the `MARKER` file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// The newest storage format in the directory. Updated shortly after the first write in a newer format.
    pub format_version: u32,
    /// The configured cluster name.
    pub cluster_id: String,
    /// At least 1.
    pub node_id: u64,
    /// The random cluster ID, once assigned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_uid: Option<ClusterId>,
}

const MARKER_NAME: &str = "MARKER";
const MARKER_TMP_NAME: &str = "MARKER.tmp";
/// Entries that an unused directory may contain: leftovers from an interrupted first start, and `lost+found`
/// on a new volume.
const IGNORED_ENTRIES: [&str; 3] = [MARKER_TMP_NAME, LOCK_FILE_NAME, "lost+found"];
/// Bounds the read in case the file is not a marker. Markers of every version are smaller.
const MARKER_MAX_BYTES: u64 = 4096;

impl Marker {
    /// Creates the marker for a new node.
    pub fn new(cluster_id: &str, node_id: u64) -> Self {
        Self {
            format_version: StorageFormat::FIRST.number(),
            cluster_id: cluster_id.to_owned(),
            node_id,
            cluster_uid: None,
        }
    }

    /// Returns the marker in `dir` if it matches `expected`, creating it if the directory is empty.
    ///
    /// The caller must hold the [`DirLock`]. A rejected directory is left unmodified.
    pub fn check_or_create(
        dir: &Path,
        expected: &Marker,
        formats: StorageFormatRange,
    ) -> Result<Marker, MarkerError> {
        match Self::read(dir, formats)? {
            Some(existing) => existing.check(dir, expected),
            None => {
                reject_unknown_files(dir, &[])?;
                expected.write(dir)?;
                Ok(expected.clone())
            }
        }
    }

    /// Durably records the storage format and cluster ID. Call this whenever either changes.
    pub fn update(
        dir: &Path,
        format: StorageFormat,
        cluster_uid: Option<ClusterId>,
        formats: StorageFormatRange,
    ) -> Result<(), MarkerError> {
        let Some(marker) = Self::read(dir, formats)? else {
            return Ok(());
        };
        let updated = Marker {
            format_version: marker.format_version.max(format.number()),
            cluster_uid: cluster_uid.or(marker.cluster_uid),
            ..marker.clone()
        };
        if updated == marker { Ok(()) } else { updated.write(dir) }
    }

    fn read(dir: &Path, formats: StorageFormatRange) -> Result<Option<Marker>, MarkerError> {
        let path = dir.join(MARKER_NAME);
        let mut text = String::new();
        let read = File::open(&path).and_then(|file| file.take(MARKER_MAX_BYTES).read_to_string(&mut text));
        match read {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(cause) => {
                return Err(MarkerError::Io {
                    action: "cannot read",
                    path,
                    cause: explain_denial(cause, dir),
                });
            }
        }
        // A newer format may have different keys, so parse only the version first.
        let version =
            toml::from_str::<MarkerVersion>(&text).map_err(|error| corrupt_marker(path.clone(), &error))?;
        formats
            .check("its data", StorageFormat::from_stored(version.format_version))
            .map_err(|cause| MarkerError::Format { dir: dir.to_owned(), cause })?;
        toml::from_str(&text).map(Some).map_err(|error| corrupt_marker(path, &error))
    }

    fn check(self, dir: &Path, expected: &Marker) -> Result<Marker, MarkerError> {
        let dir = dir.to_owned();
        if self.cluster_id != expected.cluster_id {
            let expected = expected.cluster_id.clone();
            return Err(MarkerError::ClusterMismatch { dir, found: self.cluster_id, expected });
        }
        if self.node_id != expected.node_id {
            return Err(MarkerError::NodeMismatch { dir, found: self.node_id, expected: expected.node_id });
        }
        Ok(self)
    }

    fn write(&self, dir: &Path) -> Result<(), MarkerError> {
        let path = dir.join(MARKER_NAME);
        let text = toml::to_string(self).map_err(io::Error::other);
        let written = text.and_then(|text| atomic_file::replace(dir, MARKER_NAME, text.as_bytes()));
        written.map_err(|cause| MarkerError::Io {
            action: "cannot write",
            path,
            cause: explain_denial(cause, dir),
        })
    }
}

/// Locks `dir` and verifies that it belongs to the expected node, creating the directory and marker if
/// necessary. Hold the lock for the lifetime of the node.
///
/// A rejected directory is left unmodified.
pub fn claim(
    dir: &Path,
    expected: &Marker,
    formats: StorageFormatRange,
) -> Result<(Marker, DirLock), MarkerError> {
    create_dir(dir)?;
    match Marker::read(dir, formats)? {
        Some(existing) => existing.check(dir, expected).map(drop)?,
        None => reject_unknown_files(dir, &[])?,
    }
    let lock = DirLock::acquire(dir)?;
    // Check again: another process may have written a marker before we took the lock.
    let marker = Marker::check_or_create(dir, expected, formats)?;
    restrict_access(dir);
    Ok((marker, lock))
}

#[derive(Deserialize)]
struct MarkerVersion {
    format_version: u32,
}

/// Rejects a directory that contains anything other than `allowed` and [`IGNORED_ENTRIES`].
fn reject_unknown_files(dir: &Path, allowed: &[&str]) -> Result<(), MarkerError> {
    let unreadable = |cause| MarkerError::Io {
        action: "cannot read data directory",
        path: dir.to_owned(),
        cause: explain_denial(cause, dir),
    };
    for entry in fs::read_dir(dir).map_err(unreadable)? {
        let name = entry.map_err(unreadable)?.file_name();
        if !IGNORED_ENTRIES.iter().chain(allowed).any(|known| name == *known) {
            return Err(MarkerError::NotEmpty { dir: dir.to_owned() });
        }
    }
    Ok(())
}

fn corrupt_marker(path: PathBuf, error: &toml::de::Error) -> MarkerError {
    let problem = error.message().split_whitespace().collect::<Vec<_>>().join(" ");
    MarkerError::Corrupt { path, problem }
}

/// A dry run of [`claim`] that returns the same errors.
pub fn check_available(
    dir: &Path,
    expected: &Marker,
    formats: StorageFormatRange,
) -> Result<(), MarkerError> {
    if dir.exists() {
        match Marker::read(dir, formats)? {
            Some(existing) => drop(existing.check(dir, expected)?),
            None => reject_unknown_files(dir, &[])?,
        }
        // A missing lock file means that the lock is free. The write test below catches permission problems.
        let lock = OpenOptions::new().read(true).write(true).open(dir.join(LOCK_FILE_NAME));
        if let Ok(mut file) = lock
            && matches!(file.try_lock(), Err(TryLockError::WouldBlock))
        {
            return Err(DirError::InUse { dir: dir.to_owned(), pid: read_pid(&mut file) }.into());
        }
    }
    let parent =
        dir.ancestors().find(|dir| is_empty_path(dir) || dir.exists()).filter(|dir| !is_empty_path(dir));
    let parent = parent.unwrap_or(Path::new("."));
    // The temporary file is anonymous and disappears when closed.
    tempfile::tempfile_in(parent).map(drop).map_err(|cause| MarkerError::Io {
        action: "cannot write to",
        path: parent.to_owned(),
        cause: explain_denial(cause, dir),
    })
}

/// An unusable data directory.
#[derive(Debug, Error)]
pub enum MarkerError {
    #[error("{action} {}: {cause}", path.display())]
    Io { action: &'static str, path: PathBuf, cause: io::Error },
    #[error(transparent)]
    Dir(#[from] DirError),
    #[error(
        "data directory {} is not empty and has no {MARKER_NAME} file; set data_dir to a new directory",
        dir.display()
    )]
    NotEmpty { dir: PathBuf },
    #[error("{} is not a data directory: it has no {MARKER_NAME} file", dir.display())]
    MissingMarker { dir: PathBuf },
    #[error("{} is corrupt: {problem}", path.display())]
    Corrupt { path: PathBuf, problem: String },
    #[error(
        "data directory {} belongs to node {found}, not node {expected}; set node_id to {found} or use \
         another data_dir",
        dir.display()
    )]
    NodeMismatch { dir: PathBuf, found: u64, expected: u64 },
    #[error(
        "data directory {} already belongs to node {node_id} of cluster {cluster_id:?}; move it aside, or use \
         another data_dir",
        dir.display()
    )]
    AlreadyInitialized { dir: PathBuf, node_id: u64, cluster_id: String },
    #[error(
        "data directory {} belongs to cluster {found:?}, not {expected:?}; set cluster_name to {found:?} or \
         use another data_dir",
        dir.display()
    )]
    ClusterMismatch { dir: PathBuf, found: String, expected: String },
    #[error("data directory {}: {cause}", dir.display())]
    Format { dir: PathBuf, cause: FormatError },
}

/// Locks the directory and returns its marker. Hold the lock while using the directory. Fails without
/// modifying anything if the node is running or there is no marker.
pub fn claim_stopped(dir: &Path, formats: StorageFormatRange) -> Result<(Marker, DirLock), MarkerError> {
    let missing_marker = || MarkerError::MissingMarker { dir: dir.to_owned() };
    Marker::read(dir, formats)?.ok_or_else(missing_marker)?;
    let lock = DirLock::acquire(dir)?;
    // Read again: the node may have run and stopped before we took the lock.
    let marker = Marker::read(dir, formats)?.ok_or_else(missing_marker)?;
    restrict_access(dir);
    Ok((marker, lock))
}

#[cfg(test)]
mod tests {
    use rs_registry_support::dir_lock::DirError;

    use super::*;
    use crate::storage::marker::claim;

    const FORMATS: StorageFormatRange = StorageFormatRange::SUPPORTED;

    fn dir() -> tempfile::TempDir {
        tempfile::tempdir().expect("create temp dir")
    }

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<_> = fs::read_dir(dir)
            .expect("read dir")
            .map(|entry| entry.expect("read dir entry").file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn creates_marker_in_empty_dir_and_accepts_it_later() {
        let dir = dir();
        fs::create_dir(dir.path().join("lost+found")).expect("create dir");
        fs::write(dir.path().join(MARKER_TMP_NAME), "torn").expect("write file");
        let marker = Marker::new("rs-registry", 2);
        assert_eq!(Marker::check_or_create(dir.path(), &marker, FORMATS).expect("marked"), marker);
        assert_eq!(names(dir.path()), ["MARKER", "lost+found"]);
        assert_eq!(Marker::check_or_create(dir.path(), &marker, FORMATS).expect("known"), marker);
    }

    #[test]
    fn rejects_dir_of_another_node_or_cluster() {
        let dir = dir();
        Marker::check_or_create(dir.path(), &Marker::new("blue", 2), FORMATS).expect("marked");
        let error =
            Marker::check_or_create(dir.path(), &Marker::new("blue", 3), FORMATS).expect_err("other node");
        assert!(matches!(error, MarkerError::NodeMismatch { found: 2, expected: 3, .. }), "{error}");
        assert!(error.to_string().contains("set node_id to 2"), "{error}");
        let error = Marker::check_or_create(dir.path(), &Marker::new("green", 2), FORMATS)
            .expect_err("other cluster");
        assert!(
            matches!(&error, MarkerError::ClusterMismatch { found: existing, .. } if existing == "blue"),
            "{error}"
        );
    }

    #[test]
    fn rejected_claim_creates_no_files() {
        let dir = dir();
        Marker::check_or_create(dir.path(), &Marker::new("blue", 2), FORMATS).expect("marked");
        claim(dir.path(), &Marker::new("blue", 3), FORMATS).expect_err("other node");
        assert_eq!(names(dir.path()), ["MARKER"]);
    }

    #[test]
    fn distinguishes_newer_format_from_corruption() {
        let dir = dir();
        let path = dir.path().join(MARKER_NAME);
        let newer = FORMATS.with_next_format().newest();
        fs::write(&path, format!("format_version = {newer}\nowner = \"someone\"\n")).expect("write file");
        let error = Marker::check_or_create(dir.path(), &Marker::new("c", 1), FORMATS).expect_err("newer");
        assert!(matches!(error, MarkerError::Format { .. }), "{error}");

        for text in
            ["", "format_version = 1\n", "\0\0\0", "format_version = 1\ncluster_id = \"c\"\nnode_id = -1\n"]
        {
            fs::write(&path, text).expect("write file");
            let error =
                Marker::check_or_create(dir.path(), &Marker::new("c", 1), FORMATS).expect_err("corrupt");
            assert!(matches!(error, MarkerError::Corrupt { .. }), "{text:?}: {error}");
            assert_eq!(error.to_string().lines().count(), 1);
            assert_eq!(fs::read_to_string(&path).expect("read file"), text);
        }
    }

    #[test]
    fn format_is_never_downgraded() {
        let (dir, marker) = (dir(), Marker::new("c", 1));
        let (newer_formats, id) = (FORMATS.with_next_format(), ClusterId::new(7));
        Marker::check_or_create(dir.path(), &marker, FORMATS).expect("marked");
        Marker::update(dir.path(), newer_formats.newest(), Some(id), newer_formats).expect("raised");
        Marker::update(dir.path(), StorageFormat::FIRST, None, newer_formats).expect("no-op update");
        let existing = Marker::check_or_create(dir.path(), &marker, newer_formats).expect("known");
        let format_version = newer_formats.newest().number();
        assert_eq!(existing, Marker { format_version, cluster_uid: Some(id), ..marker.clone() });
        let error = claim(dir.path(), &marker, FORMATS).expect_err("newer").to_string();
        assert!(error.contains("the newest that this version supports"), "{error}");
    }

    #[test]
    fn foreign_dir_is_left_unmodified() {
        let dir = dir();
        fs::write(dir.path().join("thesis.tex"), "").expect("write file");
        let error = claim(dir.path(), &Marker::new("c", 1), FORMATS).expect_err("foreign");
        assert!(matches!(error, MarkerError::NotEmpty { .. }), "{error}");
        let error = Marker::check_or_create(dir.path(), &Marker::new("c", 1), FORMATS).expect_err("foreign");
        assert!(matches!(error, MarkerError::NotEmpty { .. }), "{error}");
        assert_eq!(names(dir.path()), ["thesis.tex"]);
    }

    #[test]
    fn claim_is_exclusive() {
        let parent = dir();
        let dir = parent.path().join("a/b");
        let marker = Marker::new("c", 1);
        let held = claim(&dir, &marker, FORMATS).expect("free");
        let error = claim(&dir, &marker, FORMATS).expect_err("held");
        assert!(
            matches!(error, MarkerError::Dir(DirError::InUse { pid: Some(pid), .. }) if pid == std::process::id()),
            "{error}"
        );
        drop(held);
        assert_eq!(claim(&dir, &marker, FORMATS).expect("lock was released").0, marker);
    }

    #[test]
    fn leftover_lock_file_is_ignored() {
        let dir = dir();
        drop(DirLock::acquire(dir.path()).expect("free"));
        claim(dir.path(), &Marker::new("c", 1), FORMATS).expect("free");
    }

    #[test]
    fn rejects_data_dir_that_is_a_file() {
        let parent = dir();
        let path = parent.path().join("file");
        fs::write(&path, "").expect("write file");
        let error = claim(&path, &Marker::new("c", 1), FORMATS).expect_err("not a directory").to_string();
        assert!(error.starts_with("cannot create data directory"), "{error}");
    }

    #[test]
    fn claims_only_the_dir_of_a_stopped_node() {
        let parent = tempfile::tempdir().expect("create temp dir");
        let dir = parent.path().join("node");
        let error = claim_stopped(&dir, StorageFormatRange::SUPPORTED).expect_err("no marker");
        assert!(matches!(error, MarkerError::MissingMarker { .. }), "{error}");
        assert!(!dir.exists());

        let marker = Marker::new("c", 3);
        let running = claim(&dir, &marker, StorageFormatRange::SUPPORTED).expect("free");
        let error = claim_stopped(&dir, StorageFormatRange::SUPPORTED).expect_err("in use");
        assert!(matches!(error, MarkerError::Dir(DirError::InUse { .. })), "{error}");
        drop(running);
        assert_eq!(claim_stopped(&dir, StorageFormatRange::SUPPORTED).expect("stopped").0, marker);
    }
}
