//! Replaces a small file atomically.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rs_registry_support::dir_lock::sync_dir;

/// Durably replaces the file `name` in `dir`. After a crash, it has either the old or the new contents.
pub(crate) fn replace(dir: &Path, name: &str, contents: &[u8]) -> io::Result<()> {
    replace_with_mode(&dir.join(name), contents, 0o666)
}

/// Like [`replace`], with these permissions, less the umask.
pub(crate) fn replace_with_mode(path: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = File::options().write(true).create(true).truncate(true).mode(mode).open(&temporary)?;
    file.write_all(contents)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    path.parent().map_or(Ok(()), sync_dir)
}
