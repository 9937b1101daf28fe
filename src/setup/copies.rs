//! Decides whether `init` may replace a node's copy of one of the operator's files.
//!
//! Each node's directory records the checksums of what `init` wrote there. A copy that differs has been edited, and is
//! never replaced by a file that lacks those edits.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::bail;
use xxhash_rust::xxh3::xxh3_64;

use super::files::{FileChanges, read_optional};

pub(super) const CHECKSUMS_FILE: &str = ".generated.json";

pub(super) struct NodeCopies {
    /// Where the node's files are now, which is elsewhere before a rename. `None` for a new node.
    current_dir: Option<PathBuf>,
    checksums: BTreeMap<String, u64>,
    pub warnings: Vec<String>,
}

impl NodeCopies {
    pub(super) fn load(current_dir: Option<PathBuf>) -> anyhow::Result<Self> {
        let mut copies = Self { current_dir, checksums: BTreeMap::new(), warnings: Vec::new() };
        // A directory from version 0.7.0 has none.
        copies.checksums =
            serde_json::from_str(&copies.read(CHECKSUMS_FILE)?.unwrap_or_default()).unwrap_or_default();
        Ok(copies)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.current_dir.clone().unwrap_or_default().join(name)
    }

    pub(super) fn read(&self, name: &str) -> anyhow::Result<Option<String>> {
        if self.current_dir.is_none() {
            return Ok(None);
        }
        read_optional(&self.path(name))
    }

    pub(super) fn is_recorded(&self, name: &str, contents: &str) -> bool {
        self.checksums.get(name) == Some(&xxh3_64(contents.as_bytes()))
    }

    pub(super) fn record(&mut self, name: &str, contents: &str) {
        self.checksums.insert(name.to_owned(), xxh3_64(contents.as_bytes()));
    }

    /// Returns what the copy should hold. `original` is the operator's file as this run leaves it.
    pub(super) fn update(
        &mut self,
        operator_dir: &Path,
        name: &str,
        original: &str,
    ) -> anyhow::Result<String> {
        let original_path = operator_dir.join(name);
        let copy = self.read(name)?.unwrap_or_else(|| original.to_owned());
        let is_unedited =
            self.is_recorded(name, &copy) || read_optional(&original_path)?.as_ref() == Some(&copy);
        if is_unedited || copy == original {
            self.record(name, original);
            return Ok(original.to_owned());
        }
        if self.is_recorded(name, original) {
            self.warnings.push(format!(
                "kept {}, which was edited; make such changes in {} so that every node gets them",
                self.path(name).display(),
                original_path.display()
            ));
            return Ok(copy);
        }
        if !includes_settings(original, &copy) {
            bail!(
                "{copy} has contents that {} lacks, so nothing was changed. Add to that file what you want to keep, and \
                 delete {copy}",
                original_path.display(),
                copy = self.path(name).display()
            );
        }
        // Without a checksum, a copy that lacks an entry may only be stale.
        if self.checksums.contains_key(name) && !includes_settings(&copy, original) {
            bail!(
                "{copy} was edited and lacks entries of {}, so nothing was changed. Make your edits in that file, and \
                 delete {copy}",
                original_path.display(),
                copy = self.path(name).display()
            );
        }
        self.record(name, original);
        Ok(original.to_owned())
    }

    pub(super) fn write_checksums(&self, dir: &Path, changes: &mut FileChanges) -> anyhow::Result<()> {
        changes.write(dir.join(CHECKSUMS_FILE), serde_json::to_string_pretty(&self.checksums)?);
        Ok(())
    }
}

/// Whether both are TOML, and `original` has every setting and every entry of `copy`.
fn includes_settings(original: &str, copy: &str) -> bool {
    let (Ok(original), Ok(copy)) = (original.parse::<toml::Table>(), copy.parse::<toml::Table>()) else {
        return false;
    };
    copy.iter().all(|(key, value)| match (value, original.get(key)) {
        (toml::Value::Array(entries), Some(toml::Value::Array(all))) => {
            entries.iter().all(|entry| all.contains(entry))
        }
        (value, original) => original == Some(value),
    })
}
