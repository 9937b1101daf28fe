//! Creates a data directory and locks it for exclusive use by one process.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::ownership::explain_denial;

/// The lock file. It contains the PID of the lock holder.
pub const LOCK_FILE_NAME: &str = "LOCK";
/// Bounds the read in case the file was written by some other software; a PID is much shorter.
const MAX_PID_FILE_BYTES: u64 = 4096;

/// Why a data directory cannot be used.
#[derive(Debug, Error)]
pub enum DirError {
    #[error("{action} {}: {cause}", path.display())]
    Io { action: &'static str, path: PathBuf, cause: io::Error },
    #[error("data directory {} is in use{}; stop that process or use another data_dir", dir.display(), describe_holder(pid))]
    InUse { dir: PathBuf, pid: Option<u32> },
}

/// Formats the lock holder's PID, if known, for the error message.
fn describe_holder(pid: &Option<u32>) -> String {
    pid.map(|pid| format!(" by process {pid}")).unwrap_or_default()
}

/// An exclusive lock on a data directory. Released on drop, or by the OS if the process exits or crashes.
#[derive(Debug)]
pub struct DirLock {
    _file: File,
}

impl DirLock {
    /// Locks `dir` without blocking, creating it if necessary. Does not inspect the directory's contents.
    pub fn acquire(dir: &Path) -> Result<Self, DirError> {
        create_dir(dir)?;
        let path = dir.join(LOCK_FILE_NAME);
        let opened = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
        let mut file = match opened {
            Ok(file) => file,
            Err(cause) => {
                return Err(DirError::Io { action: "cannot write", path, cause: explain_denial(cause, dir) });
            }
        };
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(DirError::InUse { dir: dir.to_owned(), pid: read_pid(&mut file) });
            }
            Err(TryLockError::Error(cause)) => {
                return Err(DirError::Io { action: "cannot lock", path, cause });
            }
        }
        let written = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
        written.map_err(|cause| DirError::Io { action: "cannot write", path, cause })?;
        Ok(Self { _file: file })
    }
}

/// Reads the lock holder's PID.
pub fn read_pid(file: &mut File) -> Option<u32> {
    let mut text = String::new();
    file.take(MAX_PID_FILE_BYTES).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

/// Creates `dir` and any missing parents, and fsyncs the new directory entries.
pub fn create_dir(dir: &Path) -> Result<(), DirError> {
    let to_error =
        |action, cause| DirError::Io { action, path: dir.to_owned(), cause: explain_denial(cause, dir) };
    if dir.is_dir() {
        // A previous process may have crashed between creating the directory and syncing its parent. Ignore
        // errors: if we cannot open the parent, another user created the directory.
        drop(sync_dir(parent(dir)));
        return Ok(());
    }
    let missing: Vec<&Path> =
        dir.ancestors().take_while(|dir| !is_empty_path(dir) && !dir.exists()).collect();
    fs::create_dir_all(dir).map_err(|cause| to_error("cannot create data directory", cause))?;
    let synced = missing.into_iter().try_for_each(|created| sync_dir(parent(created)));
    synced.map_err(|cause| to_error("cannot sync the parent of data directory", cause))
}

fn parent(dir: &Path) -> &Path {
    dir.parent().filter(|parent| !is_empty_path(parent)).unwrap_or(Path::new("."))
}

/// Whether `path` is empty, which the parent of a relative path can be.
pub fn is_empty_path(path: &Path) -> bool {
    path.as_os_str().is_empty()
}

/// Fsyncs a directory so that file creations, renames and deletions in it survive power loss.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all().map_err(|cause| match cause.kind() {
        kind @ (io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => io::Error::new(
            kind,
            format!(
                "the file system cannot sync a directory ({cause}), so a power loss could lose files; use a local \
                 disk or a volume instead of a shared folder"
            ),
        ),
        _ => cause,
    })
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    #[test]
    fn a_file_system_that_cannot_sync_is_named_as_the_cause() {
        let error = super::sync_dir("/proc".as_ref()).unwrap_err().to_string();
        assert!(error.starts_with("the file system cannot sync a directory"), "{error}");
    }
}
