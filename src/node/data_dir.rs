//! Opens the data directory, keeps its marker up to date, and quarantines diverged state.

use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use anyhow::{Context, bail};
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_support::dir_lock::{DirLock, sync_dir};
use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::blocking;

use crate::config::Config;
use crate::raft::{LOG_FILE_BYTES, LogStore, StateDeviation};
use crate::state_machine::{StateMachine, StateObserver};
use crate::storage::marker::{self, Marker};
use crate::storage::{self, FdExhaustion, SnapshotDir, StateStore, StateStoreError, StoredState, fix_hint};

const THREAD_SPAWN_FAILED: &str = "cannot spawn a thread to open the log; raise this user's thread limit";

/// The opened data directory of a node.
pub(crate) struct DataDir {
    pub lock: DirLock,
    pub log: LogStore,
    pub state_machine: StateMachine,
}

/// Locks the data directory for this node and opens its contents. The log is opened on a second thread
/// while this one loads the state, which takes longer.
///
/// Call this on the main thread. On any other thread glibc grows the heap page by page, which costs about a
/// seventh of the startup time. Blocking is harmless this early in startup.
pub(crate) fn open(
    config: &Config,
    observer: Arc<dyn StateObserver>,
    metrics: Arc<Metrics>,
) -> anyhow::Result<DataDir> {
    let dir = &config.data_dir;
    let (stored_marker, lock) =
        marker::claim(dir, &Marker::new(&config.cluster_name, config.node_id), config.formats)?;
    if storage::move_quarantined(dir).context("cannot quarantine the diverged state")? {
        tracing::warn!("stored state diverged from the other replicas; quarantined it and rebuilding");
    }
    let (log, state) = thread::scope(|scope| {
        let log = thread::Builder::new()
            .spawn_scoped(scope, || open_log(dir, config.formats, &metrics))
            .context(THREAD_SPAWN_FAILED)?;
        let state = open_state(&dir.join("state"), config.formats);
        anyhow::Ok((log.join().unwrap_or_else(|panic| resume_unwind(panic)), state))
    })?;
    let ((log, snapshots), (store, stored)) = (log?, state?);
    sync_dir(dir).context("cannot sync the data directory")?;
    let machine =
        StateMachine::open(store, stored, snapshots, observer, metrics).context("cannot load the state")?;
    // The persisted state may be older than the marker.
    if let Some(id) = stored_marker.cluster_uid {
        machine.set_cluster_id(id);
    }
    // A node persists its vote before it applies anything. Applied entries without a vote mean that the log
    // was lost, and the node could vote twice in one term.
    if machine.last_applied() > 0 && !log.has_vote() {
        bail!(
            "{} contains state but no Raft log; restart the node with an empty data directory to restore its \
             data from the other nodes",
            dir.display()
        );
    }
    Ok(DataDir { lock, log, state_machine: machine })
}

/// Opens the log and the snapshot that precedes it, and verifies the snapshot's checksum.
pub(crate) fn open_log(
    dir: &Path,
    formats: StorageFormatRange,
    metrics: &Metrics,
) -> anyhow::Result<(LogStore, SnapshotDir)> {
    let log = LogStore::open(&dir.join("log"), LOG_FILE_BYTES, formats, metrics)?;
    let opened = SnapshotDir::open(&dir.join("snapshot"), formats).and_then(|snapshots| {
        snapshots.current()?;
        Ok(snapshots)
    });
    Ok((log, opened.context("cannot open the snapshot directory")?))
}

/// Opens the state store. A corrupt store is moved aside, since it can be rebuilt from the snapshot and log.
pub(crate) fn open_state(
    dir: &Path,
    formats: StorageFormatRange,
) -> anyhow::Result<(StateStore, Option<StoredState>)> {
    let error =
        match StateStore::open(dir, formats).and_then(|store| store.load().map(|stored| (store, stored))) {
            Ok(opened) => return Ok(opened),
            Err(error) => error,
        };
    if let Some(cause) = error.disk_error().filter(is_access_error) {
        return Err(error).with_context(|| format!("{}, then restart this node", fix_hint(&cause)));
    }
    if matches!(error, StateStoreError::Format(_)) {
        return Err(error.into());
    }
    let aside = dir.with_extension("damaged");
    tracing::warn!(
        %error,
        aside = %aside.display(),
        "stored state is unreadable; moving it aside and rebuilding"
    );
    if aside.exists() {
        std::fs::remove_dir_all(&aside)?;
    }
    std::fs::rename(dir, &aside)?;
    Ok((StateStore::open(dir, formats)?, None))
}

/// Whether the error comes from permissions or resource limits, and so does not indicate corruption.
fn is_access_error(error: &io::Error) -> bool {
    use io::ErrorKind::{PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    FdExhaustion::from_error(error).is_some()
        || [PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull].contains(&error.kind())
}

/// Delay before retrying a failed marker update.
const MARKER_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Keeps the storage format and cluster ID in the marker up to date. An older version checks the format
/// there and does not start if it is unsupported.
pub(crate) async fn update_marker(config: Config, machine: StateMachine) {
    let (mut format, mut cluster_ids) = (machine.watch_format(), machine.cluster_ids());
    loop {
        let dir = config.data_dir.clone();
        let (current_format, id) = (*format.borrow_and_update(), cluster_ids.borrow_and_update().current());
        match blocking(move || Marker::update(&dir, current_format, id, config.formats)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "failed to update the data directory marker; retrying");
                tokio::time::sleep(MARKER_RETRY_DELAY).await;
                continue;
            }
            Err(error) => tracing::error!(%error, "marker update task failed"),
        }
        let changed = tokio::select! {
            changed = format.changed() => changed,
            changed = cluster_ids.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Logs the divergence and flags the stored state so that the next start does not load it. Returns the
/// error that the process exits with.
pub(crate) async fn quarantine(config: &Config, divergence: StateDeviation) -> anyhow::Error {
    tracing::error!("{divergence}");
    let (data_dir, reason) = (config.data_dir.clone(), divergence.to_string());
    let result = blocking(move || storage::quarantine(&data_dir, &reason)).await.flatten();
    if let Err(error) = result {
        let dir = config.data_dir.display();
        tracing::error!(
            %error,
            "failed to quarantine the state: remove {dir}/state and {dir}/snapshot before restarting"
        );
    }
    divergence.into()
}
