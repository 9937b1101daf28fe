//! Reads files, and replaces them atomically.

use std::fs::{self, DirBuilder, Permissions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use anyhow::Context;
use rs_registry_support::dir_lock::sync_dir;
use rs_registry_support::input::{MAX_FILE_BYTES, decode, read_file};
use tempfile::NamedTempFile;
use toml_edit::DocumentMut;

/// `None` if the file does not exist.
pub(super) fn read_optional(path: &Path) -> anyhow::Result<Option<String>> {
    let Some(contents) = read_optional_bytes(path)? else { return Ok(None) };
    Ok(Some(decode(&contents).with_context(|| format!("cannot read {}", path.display()))?.into_owned()))
}

pub(super) fn read_optional_bytes(path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    match read_file(path, MAX_FILE_BYTES) {
        Ok(contents) => Ok(Some(contents)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

pub(super) fn read_text(path: &Path) -> anyhow::Result<String> {
    read_optional(path)?.with_context(|| format!("{} does not exist; restore it from a copy", path.display()))
}

pub(super) fn read_toml(path: &Path) -> anyhow::Result<DocumentMut> {
    // The parser's error quotes the line, which may hold a secret.
    let document = read_text(path)?.parse().ok();
    document.with_context(|| {
        format!("{} is not valid TOML; check it with `rs-registry config check`", path.display())
    })
}

#[derive(Debug, Clone, Copy)]
pub(super) struct FileOwner {
    pub user: u32,
    pub group: u32,
}

/// Readers see either the old file or the complete new one, with its final permissions.
pub(super) fn replace(
    path: &Path,
    contents: &[u8],
    mode: u32,
    owner: Option<FileOwner>,
) -> std::io::Result<()> {
    let dir = path.parent().unwrap_or(path);
    let mut staged = NamedTempFile::new_in(dir)?;
    staged.write_all(contents)?;
    if let Some(FileOwner { user, group }) = owner {
        fchown(staged.as_file(), Some(user), Some(group))?;
    }
    staged.as_file().set_permissions(Permissions::from_mode(mode))?;
    staged.as_file().sync_all()?;
    staged.persist(path)?;
    sync_dir(dir)
}

enum FileChange {
    Write(String),
    Remove,
    MoveTo(PathBuf),
}

/// Changes to private files, in the order in which they will be made.
#[derive(Default)]
pub(super) struct FileChanges(Vec<(PathBuf, FileChange)>);

impl FileChanges {
    pub(super) fn write(&mut self, path: PathBuf, contents: impl Into<String>) {
        self.0.push((path, FileChange::Write(contents.into())));
    }

    pub(super) fn remove(&mut self, path: PathBuf) {
        self.0.push((path, FileChange::Remove));
    }

    pub(super) fn rename(&mut self, path: PathBuf, to: PathBuf) {
        self.0.push((path, FileChange::MoveTo(to)));
    }

    /// Returns the file's contents, which are generated only if it does not exist.
    pub(super) fn read_or_create(
        &mut self,
        path: PathBuf,
        generate: impl FnOnce() -> anyhow::Result<String>,
    ) -> anyhow::Result<String> {
        if let Some(existing) = read_optional(&path)? {
            return Ok(existing);
        }
        let contents = generate()?;
        self.write(path, &contents);
        Ok(contents)
    }

    /// The existing files that get other contents.
    pub(super) fn updated_files(&self) -> Vec<PathBuf> {
        let is_updated = |path: &Path, change: &FileChange| match (change, fs::read(path)) {
            (FileChange::Write(contents), Ok(existing)) => existing != contents.as_bytes(),
            _ => false,
        };
        self.0
            .iter()
            .filter(|(path, change)| is_updated(path, change))
            .map(|(path, _)| path.clone())
            .collect()
    }

    pub(super) fn apply(self) -> anyhow::Result<()> {
        for (path, change) in self.0 {
            let result = match change {
                FileChange::Write(contents) => write_private(&path, &contents),
                FileChange::Remove if !path.exists() => Ok(()),
                FileChange::Remove => fs::remove_file(&path),
                FileChange::MoveTo(to) => create_parent(&to).and_then(|()| fs::rename(&path, to)),
            };
            result.with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
    }
}

fn write_private(path: &Path, contents: &str) -> std::io::Result<()> {
    if fs::read(path).is_ok_and(|existing| existing == contents.as_bytes()) {
        return Ok(());
    }
    create_parent(path)?;
    // A container may read the file in place, as another user.
    let mut owner = None;
    if let Ok(existing) = path.metadata()
        && rustix::process::geteuid().is_root()
    {
        owner = Some(FileOwner { user: existing.uid(), group: existing.gid() });
    }
    replace(path, contents.as_bytes(), 0o600, owner)
}

fn create_parent(path: &Path) -> std::io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(path))
}
