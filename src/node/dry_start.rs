//! Runs the startup's checks of the data directory and `initial_registry`, for `config check`.
//!
//! Opening the log or the state repairs and rewrites files, so this works on a temporary copy.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use rs_registry_core::registry::{InitialImport, Registry};
use rs_registry_support::metrics::Metrics;
use tempfile::TempDir;
use tracing::subscriber::{NoSubscriber, with_default};

use super::data_dir::{self, DataDir};
use super::initial_source::{InitialSource, check_trial};
use super::recover::NoopObserver;
use crate::config::Config;
use crate::raft::{ConsensusError, OfflineStorage};
use crate::storage::RequiredLog;

/// The other subdirectories, such as the event history, cannot fail a start.
const COPIED_DIRS: [&str; 3] = ["log", "snapshot", "state"];

/// Returns the warnings, or the error with which the stopped node would exit.
pub(super) async fn check(config: &Config) -> anyhow::Result<Vec<String>> {
    if !config.data_dir.join("MARKER").exists() {
        return check_first_import(config, InitialSource::default()).await;
    }
    let copy = match copy_data(&config.data_dir) {
        Ok(copy) => copy,
        Err(CopyError::Source(error)) => return Err(error),
        Err(CopyError::Target(error)) => {
            let mut warnings = InitialSource::check_record(config).await?;
            warnings.push(format!(
                "the stored data was not checked, because it cannot be copied to {}: {error}; set TMPDIR to a \
                 writable directory with enough space",
                std::env::temp_dir().display()
            ));
            return Ok(warnings);
        }
    };
    let copy_config = Config { data_dir: copy.path().to_owned(), ..config.clone() };
    check_copy(&copy_config).await.map_err(|error| {
        let message = format!("{:#}", data_dir::with_corruption_remedy(error, config));
        let copy = copy.path().display().to_string();
        let original = config.data_dir.components().as_path().display().to_string();
        let quoted = format!("'{}", original.replace('\'', r"'\''"));
        anyhow!(message.replace(&format!("'{copy}"), &quoted).replace(&copy, &original))
    })
}

async fn check_copy(config: &Config) -> anyhow::Result<Vec<String>> {
    // The log lines would announce a start, and repairs that only the copy gets.
    let opened = with_default(NoSubscriber::default(), || {
        data_dir::load(config, Arc::new(NoopObserver), Arc::new(Metrics::default()))
    })?;
    let has_data = opened.has_data();
    let DataDir { lock: _lock, log, state_machine } = opened;
    let mut source = InitialSource::check(config, &state_machine, has_data).await?;
    data_dir::read_address_changes(&config.data_dir)?;
    RequiredLog::read(&config.data_dir).await.map_err(ConsensusError::from)?;
    if !has_data {
        return check_first_import(config, source).await;
    }
    // A member of a larger cluster gets lost state, and the rest of an import, from its peers.
    if config.known_members().count() > 1 {
        return Ok(Vec::new());
    }
    let mut storage = OfflineStorage::new(log, state_machine.clone());
    storage.replay(config.node_id).await.map_err(|error| ConsensusError::Storage(error.to_string()))?;
    let members = storage.status().await?.members.len();
    if source.follows_trial {
        state_machine.with_registry(|registry| check_trial(registry, members, &config.data_dir))?;
    }
    let is_pending = state_machine.with_registry(Registry::initial_import) == InitialImport::Pending;
    if source.follows_trial || (members == 1 && is_pending) {
        return source.import_warnings(config).await;
    }
    Ok(Vec::new())
}

async fn check_first_import(config: &Config, mut source: InitialSource) -> anyhow::Result<Vec<String>> {
    if config.joins_existing_cluster() {
        return Ok(Vec::new());
    }
    source.import_warnings(config).await
}

enum CopyError {
    /// The node could not read its data either.
    Source(anyhow::Error),
    Target(io::Error),
}

fn copy_data(data_dir: &Path) -> Result<TempDir, CopyError> {
    // Metadata may contain passwords.
    let copy = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir();
    let copy = copy.map_err(CopyError::Target)?;
    copy_entries(data_dir, copy.path(), |dir| COPIED_DIRS.iter().any(|name| dir.ends_with(name)))?;
    Ok(copy)
}

fn copy_entries(from: &Path, to: &Path, includes_dir: fn(&Path) -> bool) -> Result<(), CopyError> {
    for entry in readable(from, fs::read_dir(from))? {
        let entry = readable(from, entry)?;
        let source = entry.path();
        let target = to.join(entry.file_name());
        if source.is_file() {
            let mut file = readable(&source, File::open(&source))?;
            File::create(target)
                .and_then(|mut copy| io::copy(&mut file, &mut copy))
                .map_err(CopyError::Target)?;
        } else if source.is_dir() && includes_dir(&source) {
            fs::create_dir(&target).map_err(CopyError::Target)?;
            copy_entries(&source, &target, |_| true)?;
        }
    }
    Ok(())
}

fn readable<T>(path: &Path, result: io::Result<T>) -> Result<T, CopyError> {
    result
        .with_context(|| {
            format!("cannot read {}; run this as the node's user, who must own it", path.display())
        })
        .map_err(CopyError::Source)
}
