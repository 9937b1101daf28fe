//! `backup prune`: the retention policy for scheduled backups.
//!
//! A cluster that loses its data starts again under a new cluster ID, and its backups are valid but lack that data.
//! The last backup of each cluster ID is therefore never deleted. Neither is a file that cannot be read, because the
//! error may be transient, or the file may be from a newer version.

use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use rs_registry_core::cluster::ClusterId;
use rs_registry_core::encoding::decode_cluster_ids;
use rs_registry_support::input::integer_in_range;
use serde_json::json;

use crate::cli::output::OutputArgs;
use crate::cli::print_to_stderr;
use crate::storage::read_backup_header;

const MAX_KEEP: usize = 1_000_000;

/// Delete old backups, but keep the last one of each cluster ID
///
/// A cluster that has lost its data has a new ID, so its backups never displace the last one from before the loss.
/// Files that cannot be read as backups are reported, and are neither counted nor deleted.
#[derive(Debug, Args)]
pub(super) struct PruneArgs {
    /// Number of recent backups to keep
    #[arg(long, value_name = "N", value_parser = integer_in_range::<usize>(1..=MAX_KEEP))]
    keep: usize,

    /// Backup files
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
}

struct BackupFile {
    path: PathBuf,
    cluster_id: Option<ClusterId>,
    log_index: u64,
    taken_ms: i64,
}

impl BackupFile {
    /// Reads only the header, so that the cost of pruning does not grow with the registry for every retained file.
    fn read(path: &Path) -> anyhow::Result<Self> {
        let file_name = || path.display().to_string();
        let (metadata, header) = read_backup_header(super::open(path)?).with_context(file_name)?;
        Ok(Self {
            path: path.to_owned(),
            cluster_id: decode_cluster_ids(&header.cluster_ids).with_context(file_name)?.current(),
            log_index: header.applied.unwrap_or_default().index,
            taken_ms: metadata.taken_ms,
        })
    }
}

pub(super) fn run(args: &PruneArgs, output: OutputArgs) -> anyhow::Result<()> {
    // A file that is listed twice must not displace itself.
    let mut paths = BTreeSet::new();
    for file in &args.files {
        paths.insert(file.canonicalize().with_context(|| format!("cannot open {}", file.display()))?);
    }
    let mut backups = Vec::new();
    for path in &paths {
        match BackupFile::read(path) {
            Ok(backup) => backups.push(backup),
            Err(error) => warn_unreadable(&error),
        }
    }
    let mut deleted = Vec::new();
    for path in expired_backups(backups, args.keep) {
        fs::remove_file(&path).with_context(|| format!("cannot delete {}", path.display()))?;
        output.print_if_text(&format!("deleted {}\n", path.display()))?;
        deleted.push(path.display().to_string());
    }
    output.print_if_json(&json!({ "deleted": deleted }))
}

fn expired_backups(mut backups: Vec<BackupFile>, keep: usize) -> Vec<PathBuf> {
    // Within a cluster, the log index orders backups even if a node's clock was wrong.
    backups.sort_by_key(|backup| Reverse((backup.log_index, backup.taken_ms)));
    let mut last_by_cluster = HashMap::new();
    let mut readable = Vec::new();
    for backup in backups {
        if let Entry::Vacant(last) = last_by_cluster.entry(backup.cluster_id) {
            if let Err(error) = super::read(&backup.path) {
                warn_unreadable(&error);
                continue;
            }
            last.insert(backup.path.clone());
        }
        readable.push(backup);
    }
    readable.sort_by_key(|backup| Reverse(backup.taken_ms));
    let older = readable.into_iter().skip(keep);
    older
        .filter(|backup| last_by_cluster[&backup.cluster_id] != backup.path)
        .map(|backup| backup.path)
        .collect()
}

fn warn_unreadable(error: &anyhow::Error) {
    print_to_stderr(&format!("warning: skipped a file: {error:#}"));
}
