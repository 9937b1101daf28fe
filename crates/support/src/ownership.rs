//! Explains `Permission denied` for a file or data directory.
//!
//! The usual cause is a container whose user does not own a mounted volume. That user has no name on the host, so the
//! message gives numeric IDs.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path};

use rustix::process::{getegid, geteuid};

const CONTAINER_NOTE: &str = "for a container, use the volume's path on the host";

/// Adds the remedy to a permission error, and returns any other error unchanged. `path` is what this process should
/// own: the file that it reads, or the data directory in which the error occurred.
pub fn explain_denial(error: io::Error, path: &Path) -> io::Error {
    if error.kind() != ErrorKind::PermissionDenied {
        return error;
    }
    io::Error::new(error.kind(), format!("{error}; {}", ownership_remedy(path)))
}

/// Names this process's user, and the command that gives it `path`.
pub fn ownership_remedy(path: &Path) -> String {
    let path = path::absolute(path).unwrap_or_else(|_| path.to_owned());
    remedy(&path, Access::of(&path), geteuid().as_raw(), getegid().as_raw())
}

#[derive(Debug, Clone, Copy)]
enum Access<'p> {
    File {
        owner: u32,
    },
    Directory,
    Missing,
    /// This process cannot enter the given ancestor.
    BlockedBy(&'p Path),
}

impl<'p> Access<'p> {
    fn of(path: &'p Path) -> Self {
        match path.metadata() {
            Ok(metadata) if metadata.is_dir() => Self::Directory,
            Ok(metadata) => Self::File { owner: metadata.uid() },
            Err(error) if error.kind() == ErrorKind::NotFound => Self::Missing,
            Err(_) => Self::BlockedBy(path.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(path)),
        }
    }
}

/// An ancestor may be shared, like `/var/lib` or `/etc/ssl/private`, so changing its owner is never the only advice.
fn remedy(path: &Path, access: Access<'_>, user: u32, group: u32) -> String {
    let path = shell_word(path);
    let fix = match access {
        Access::File { owner } if owner == user => {
            return format!(
                "this process runs as user {user}, who owns the file; check its mode and SELinux label"
            );
        }
        Access::File { .. } => format!("run it as the file's owner, or run `chown {user}:{group} {path}`"),
        Access::Directory => format!("run it as the data's owner, or run `chown -R {user}:{group} {path}`"),
        Access::Missing => format!("run `mkdir -p {path} && chown -R {user}:{group} {path}`"),
        Access::BlockedBy(ancestor) => {
            let ancestor = shell_word(ancestor);
            format!(
                "use another path or, if {ancestor} is only for this process, run `chown -R {user}:{group} {ancestor}`"
            )
        }
    };
    format!("this process runs as user {user}; {fix} as root ({CONTAINER_NOTE})")
}

/// Quotes a path for a POSIX shell, if necessary.
pub fn shell_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text.chars().all(|character| character.is_ascii_alphanumeric() || "/._-:".contains(character)) {
        return text.into_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remedy_names_the_user_and_the_narrowest_command() {
        for (path, access, expected) in [
            ("/secrets/node.key", Access::File { owner: 0 }, "`chown 1000:100 /secrets/node.key`"),
            ("/secrets/node.key", Access::File { owner: 1000 }, "check its mode"),
            ("/my data", Access::Directory, "`chown -R 1000:100 '/my data'`"),
            ("/var/lib/node", Access::Missing, "`mkdir -p /var/lib/node && chown -R 1000:100 /var/lib/node`"),
            (
                "/data/node",
                Access::BlockedBy(Path::new("/data")),
                "if /data is only for this process, run `chown -R 1000:100 /data`",
            ),
        ] {
            let remedy = remedy(Path::new(path), access, 1000, 100);
            assert!(remedy.contains("runs as user 1000") && remedy.contains(expected), "{remedy}");
        }
    }

    #[test]
    fn only_permission_errors_get_a_remedy() {
        let dir = tempfile::tempdir().unwrap();
        let denied = explain_denial(ErrorKind::PermissionDenied.into(), dir.path());
        assert_eq!(denied.kind(), ErrorKind::PermissionDenied);
        assert!(denied.to_string().contains(&format!("`chown -R {}:", geteuid().as_raw())), "{denied}");
        let full = explain_denial(ErrorKind::StorageFull.into(), dir.path());
        assert_eq!(full.to_string(), io::Error::from(ErrorKind::StorageFull).to_string());
    }
}
