//! Keeps other users of the machine out of a data directory, whose metadata may contain passwords.
//!
//! The group's bits and setgid stay, because Kubernetes' `fsGroup` and OpenShift grant access through them.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rs_registry_support::ownership::ownership_remedy;
use rustix::fs::Mode;
use rustix::process::umask;

const OTHER_USERS: u32 = 0o007;

/// Never fails, because a node must start on any volume that it can write to. Call it only once `dir` is known to be
/// a data directory, and before other threads create files.
pub(super) fn restrict_access(dir: &Path) {
    let Err(error) = remove_other_users(dir) else { return };
    tracing::warn!(
        dir = %dir.display(),
        %error,
        remedy = ownership_remedy(dir),
        "cannot restrict access to the data directory"
    );
    // Another user owns the directory, as with a volume of mode 777, but this process owns what is in it.
    let previous_mask = umask(Mode::RWXO);
    umask(previous_mask | Mode::RWXO);
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| !kind.is_symlink()) {
            // The warning above covers a failure.
            drop(remove_other_users(&entry.path()));
        }
    }
}

fn remove_other_users(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & OTHER_USERS == 0 {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode & !OTHER_USERS))
}
