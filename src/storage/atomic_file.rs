//! Replaces a small file atomically.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use rs_registry_support::dir_lock::sync_dir;

/// Durably replaces the file `name` in `dir`. After a crash, it has either the old or the new contents.
pub(crate) fn replace(dir: &Path, name: &str, contents: &[u8]) -> io::Result<()> {
    let path = dir.join(name);
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(contents)?;
    file.sync_all()?;
    fs::rename(&temporary, &path)?;
    sync_dir(dir)
}
