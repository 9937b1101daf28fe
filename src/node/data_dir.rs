//! Opens the data directory, keeps its marker up to date, and quarantines diverged state.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, anyhow, bail};
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_support::dir_lock::{DirLock, sync_dir};
use rs_registry_support::input;
use rs_registry_support::metrics::Metrics;
use rs_registry_support::ownership::ownership_remedy;
use rs_registry_support::runtime::blocking;
use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::context::NodeContext;
use crate::history::HistorySettings;
use crate::peers::AddressChange;
use crate::raft::{
    ConsensusError, LOG_FILE_BYTES, LogError, LogStore, NodeId, NodeLog, OfflineStorage, StateDeviation,
};
use crate::state_machine::{StateMachine, StateObserver};
use crate::storage::marker::{self, Marker, MarkerError};
use crate::storage::{
    self, FdExhaustion, RequiredLogError, SnapshotDir, StateStore, StateStoreError, StoredState, atomic_file,
    fix_hint,
};

const THREAD_SPAWN_FAILED: &str = "cannot spawn a thread to open the log; raise this user's thread limit";

/// The opened data directory of a node.
pub(crate) struct DataDir {
    pub lock: DirLock,
    pub log: LogStore,
    pub state_machine: StateMachine,
}

impl DataDir {
    pub(super) fn has_data(&self) -> bool {
        self.log.last_index() > 0 || self.state_machine.last_applied() > 0
    }
}

/// Runs [`load`] for a node that is starting, and starts its event history.
pub(crate) fn open(
    config: &Config,
    observer: Arc<dyn StateObserver>,
    metrics: Arc<Metrics>,
) -> anyhow::Result<DataDir> {
    let opened = load(config, observer, metrics)?;
    if config.uses_single_node_defaults {
        announce_single_node(config);
    }
    let history = HistorySettings {
        dir: config.data_dir.join("history"),
        retention: Duration::from_millis(config.history_retention_ms),
        max_bytes: config.history_max_bytes,
        max_queued_bytes: config.memory_budget().history_queue,
    };
    opened
        .state_machine
        .start_history(history)
        .context("cannot spawn the history thread; raise this user's thread limit")?;
    Ok(opened)
}

/// Locks the data directory for this node and opens its contents. The log is opened on a second thread
/// while this one loads the state, which takes longer.
///
/// Call this on the main thread. On any other thread glibc grows the heap page by page, which costs about a
/// seventh of the startup time. Blocking is harmless this early in startup.
pub(super) fn load(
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
    let (log, snapshots) = log.map_err(|error| with_ownership_remedy(error, dir))?;
    let (store, stored) = state.map_err(|error| with_ownership_remedy(error, dir))?;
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
        return Err(MissingLog(dir.clone()).into());
    }
    if config.uses_single_node_defaults {
        check_single_member(config, OfflineStorage::new(log.clone(), machine.clone()))?;
    }
    let log = log.with_buffer_limit(config.memory_budget().log_buffer);
    Ok(DataDir { lock, log, state_machine: machine })
}

/// The lock shows that the directory is usable, but a command that ran as root may have left files in it.
fn with_ownership_remedy(error: anyhow::Error, dir: &Path) -> anyhow::Error {
    let kind = match (error.downcast_ref::<LogError>(), error.downcast_ref::<StateStoreError>()) {
        (Some(LogError::Io { cause, .. } | LogError::Open { cause, .. }), _) => Some(cause.kind()),
        (_, Some(state_error)) => state_error.disk_error().map(|cause| cause.kind()),
        _ => error.downcast_ref::<io::Error>().map(io::Error::kind),
    };
    if kind != Some(io::ErrorKind::PermissionDenied) {
        return error;
    }
    anyhow!("{error:#}; {}", ownership_remedy(dir))
}

#[derive(Debug, thiserror::Error)]
#[error("{} contains state but no Raft log", .0.display())]
struct MissingLog(PathBuf);

/// Adds the remedy to a startup error if the data directory is corrupt. The directory may be the only copy, so
/// the remedy never deletes it.
pub(crate) fn with_corruption_remedy(error: anyhow::Error, config: &Config) -> anyhow::Error {
    let is_corrupt = error.is::<MissingLog>()
        || matches!(error.downcast_ref(), Some(LogError::Corrupt { .. }))
        || matches!(error.downcast_ref(), Some(MarkerError::Corrupt { .. }))
        || matches!(
            error.downcast_ref(),
            Some(ConsensusError::Storage(_) | ConsensusError::RequiredLog(RequiredLogError::Corrupt { .. }))
        );
    if !is_corrupt {
        return error;
    }
    let alternative = if config.known_members().count() > 1 {
        "if `rs-registry cluster status` shows that the other voters have their data, move the data directory \
         aside and restart this node, which then copies theirs. Otherwise"
    } else {
        "no other node is configured, so"
    };
    anyhow!(
        "{error:#}; {alternative} this may be the only copy: keep {}, and restore a backup into a new data_dir with \
         `rs-registry restore`",
        config.data_dir.display()
    )
}

/// Rejects the data of a larger cluster, whose other members could not reach the default peer address. This
/// reads the log too, because the stored state may predate the last membership change.
fn check_single_member(config: &Config, mut storage: OfflineStorage) -> anyhow::Result<()> {
    // The caller blocks a runtime thread, which cannot start another runtime.
    let read = move || tokio::runtime::Builder::new_current_thread().build()?.block_on(storage.status());
    let reader = thread::Builder::new().spawn(read).context(THREAD_SPAWN_FAILED)?;
    let status = reader.join().unwrap_or_else(|panic| resume_unwind(panic));
    let members = status.context("cannot read the membership from the Raft log")?.members;
    if members.keys().all(|id| *id == config.node_id) {
        return Ok(());
    }
    let members: Vec<String> = members.iter().map(|(id, addr)| format!("{id}={addr}")).collect();
    bail!(
        "{} belongs to a cluster with the members {}, but this node has no cluster settings; set node_id, \
         data_dir, http_addr, peer_addr and initial_cluster to start it as a member, or use another data_dir",
        config.data_dir.display(),
        members.join(",")
    )
}

/// Logs where the data and the dashboard are, since the user may have chosen neither.
fn announce_single_node(config: &Config) {
    let data_dir = std::path::absolute(&config.data_dir).unwrap_or_else(|_| config.data_dir.clone());
    let scheme = if config.client_tls().is_some() { "https" } else { "http" };
    tracing::info!(
        data_dir = %data_dir.display(),
        dashboard = %format_args!("{scheme}://{}/", config.advertised_http_addr()),
        "no cluster settings; running as a single node"
    );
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
    if matches!(
        error,
        StateStoreError::Format(_) | StateStoreError::InUse { .. } | StateStoreError::Lock { .. }
    ) {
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
pub(crate) async fn update_marker(node: Arc<NodeContext>) {
    let machine = &node.state_machine;
    let formats = node.config.formats;
    let (mut format, mut cluster_ids) = (machine.watch_format(), machine.cluster_ids());
    loop {
        let dir = node.config.data_dir.clone();
        let current_format = *format.borrow_and_update();
        let id = cluster_ids.borrow_and_update().current();
        match blocking(move || Marker::update(&dir, current_format, id, formats)).await {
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

const ADDRESSES_FILE: &str = "ADDRESSES";
/// How often to check whether the address changes have been written to the Raft log.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct AddressesFile {
    moved: Vec<MovedMember>,
}

#[derive(Serialize, Deserialize)]
struct MovedMember {
    node_id: NodeId,
    #[serde(flatten)]
    addresses: AddressChange,
}

/// Durably writes the address changes, replacing any earlier ones.
///
/// `recover` sets new member addresses while the cluster has no leader. They stay in the `ADDRESSES` file
/// until a leader has written them to the log.
pub(crate) fn write_address_changes(
    dir: &Path,
    changes: &BTreeMap<NodeId, AddressChange>,
) -> anyhow::Result<()> {
    let moved =
        changes.iter().map(|(id, addresses)| MovedMember { node_id: *id, addresses: addresses.clone() });
    let text = toml::to_string(&AddressesFile { moved: moved.collect() })?;
    atomic_file::replace(dir, ADDRESSES_FILE, text.as_bytes())
        .with_context(|| format!("cannot write {}", dir.join(ADDRESSES_FILE).display()))
}

/// Reads address changes that may not be in the log yet. A missing file means no changes.
pub(crate) fn read_address_changes(dir: &Path) -> anyhow::Result<BTreeMap<NodeId, AddressChange>> {
    let path = dir.join(ADDRESSES_FILE);
    let text = match input::read_file(&path, input::MAX_FILE_BYTES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        text => text.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let contents: AddressesFile = toml::from_slice(&text)
        .with_context(|| format!("cannot parse {}; run recover again", path.display()))?;
    Ok(contents.moved.into_iter().map(|moved| (moved.node_id, moved.addresses)).collect())
}

/// Waits until the address changes are in the Raft log, then deletes `ADDRESSES_FILE`, which must exist.
pub(crate) async fn remove_logged_address_changes(node: Arc<NodeContext>) {
    let dir = node.config.data_dir.clone();
    while !node.consensus.addresses().is_written() {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    let remove = move || fs::remove_file(dir.join(ADDRESSES_FILE)).and_then(|()| sync_dir(&dir));
    match blocking(remove).await.flatten() {
        Ok(()) => {
            tracing::info!("new member addresses written to the log")
        }
        Err(error) => {
            tracing::warn!(%error, "failed to remove {ADDRESSES_FILE} from the data directory; remove it manually")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_that_is_in_use_is_not_moved_aside() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let state = dir.path().join("state");
        let _in_use = StateStore::open(&state, StorageFormatRange::SUPPORTED).expect("a new store");
        let error = open_state(&state, StorageFormatRange::SUPPORTED).expect_err("the store is in use");
        assert!(error.to_string().contains("is in use by another process"), "{error}");
        assert!(!dir.path().join("state.damaged").exists());
    }

    #[test]
    fn address_changes_round_trip() {
        let dir = tempfile::tempdir().expect("create temp dir");
        assert_eq!(read_address_changes(dir.path()).expect("missing file is not an error"), BTreeMap::new());
        let to = |port: u16| AddressChange { from: "a:1".to_owned(), to: format!("a:{port}") };
        for changes in [BTreeMap::from([(1, to(2)), (7, to(3))]), BTreeMap::from([(1, to(4))])] {
            write_address_changes(dir.path(), &changes).expect("written");
            assert_eq!(read_address_changes(dir.path()).expect("read"), changes);
        }
        fs::write(dir.path().join(ADDRESSES_FILE), "moved = 1").expect("write file");
        assert!(
            read_address_changes(dir.path())
                .expect_err("corrupt file")
                .to_string()
                .contains("run recover again")
        );
    }
}
