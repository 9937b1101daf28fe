//! The state store: persists the state machine in sled, asynchronously.
//!
//! Everything here is derived from the log and the snapshot, so a lost or torn write only means replaying
//! more of the log. sled's `flush` only initiates writeback (`sync_file_range`); [`StateStore::sync`] makes
//! the data durable.

use std::fs::{File, TryLockError};
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use rs_registry_core::cluster::{FormatError, StorageFormat, StorageFormatRange};
use rs_registry_core::encoding::message::{StateHeader, StoredHeader};
use rs_registry_core::encoding::{DecodeError, decode_header};
use rs_registry_core::registry::{
    AppName, DeltaEntry, HealthRecord, InstanceChurn, InstanceKey, OperatorOverride, Registration,
    RegistrySnapshot,
};
use rs_registry_support::runtime::lock;

use super::bounded_drop::BoundedDrop;
use super::disk_failures::FdExhaustion;
use super::state_block;
use super::state_block::{DecodedRecords, StateDecoder, compress, decompress};

/// Size of sled's page cache. Small, because the node reads the store only once, at startup. sled enforces
/// the limit only after 64 accesses to one of its 256 shards, and may exceed it until then.
const CACHE_BYTES: u64 = 1 << 20;
/// Blocks per sled batch. sled holds a whole batch in memory.
const BLOCKS_PER_BATCH: usize = 32;
/// A new image is written once the changes since the last one exceed both this and half the image size.
const MIN_COMPACTION_BYTES: u64 = 1 << 20;
/// The file that sled stores its pages in, and locks.
const DB_FILE: &str = "db";
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(10);
const UNLOCK_POLL_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Debug, thiserror::Error)]
pub enum StateStoreError {
    #[error("the stored state in {dir} cannot be used: {source}")]
    Sled { dir: PathBuf, source: sled::Error },
    #[error(
        "the stored state in {dir} is in use by another process; stop that process or use another data_dir"
    )]
    InUse { dir: PathBuf },
    #[error(
        "the stored state in {dir} cannot be locked: {cause}; use a file system that supports file locks"
    )]
    Lock { dir: PathBuf, cause: io::Error },
    #[error("the stored state in {dir} cannot be synced: {source}")]
    Sync { dir: PathBuf, source: io::Error },
    #[error("cannot spawn a thread to write the stored state: {0}; raise this user's thread limit")]
    ThreadSpawn(#[source] io::Error),
    #[error("the stored state has a corrupt record: {0}")]
    CorruptRecord(#[from] DecodeError),
    #[error("the stored state is missing {0}")]
    Missing(&'static str),
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error("the stored state in {dir} is corrupt: sled panicked")]
    Panicked { dir: PathBuf },
}

impl StateStoreError {
    /// The underlying I/O error, if this is a disk failure rather than corruption.
    pub fn disk_error(&self) -> Option<io::Error> {
        let error = match self {
            StateStoreError::Sled { source: sled::Error::Io(error), .. } => error,
            StateStoreError::Sync { source, .. } => source,
            _ => return None,
        };
        // sled retains only the `Debug` text of the OS error, so rebuild a readable message.
        Some(match error.kind() {
            _ if FdExhaustion::from_error(error).is_some() => {
                error.raw_os_error().map_or(error.kind().into(), io::Error::from_raw_os_error)
            }
            kind @ (io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => kind.into(),
            kind => io::Error::new(kind, error.to_string()),
        })
    }
}

/// The changes since the last flush.
#[derive(Debug, Default)]
pub struct StateUpdate {
    pub header: StateHeader,
    pub instances: Vec<InstanceUpdate>,
    pub delta_added: Vec<(u64, DeltaEntry)>,
    pub delta_dropped: Vec<u64>,
    /// Changed operator overrides. `None` means removed.
    pub operator_overrides: Vec<(InstanceKey, Option<OperatorOverride>)>,
    /// An empty value clears the churn data of an application that is no longer tracked.
    pub churn: Vec<(AppName, InstanceChurn)>,
    pub health: Vec<HealthRecord>,
}

#[derive(Debug)]
pub enum InstanceUpdate {
    Document(InstanceKey, Arc<Registration>),
    /// Only the lease changed; the document is already stored.
    Lease(InstanceKey, Arc<Registration>),
    Removed(InstanceKey),
}

/// A persisted state. The header gives the last log entry that it includes.
pub type StoredState = (StateHeader, RegistrySnapshot);

/// Stores a full image of the state followed by blocks of incremental changes. When the changes grow too
/// large, a new image starts a new generation. Blocks are append-only, and only those referenced by the
/// header are valid.
#[derive(Debug)]
pub struct StateStore {
    /// sled's destructor flushes, and can wait forever after a failed write.
    db: BoundedDrop<sled::Db>,
    dir: PathBuf,
    /// The last header written, or `None` if the store is empty.
    header: Mutex<Option<StoredHeader>>,
    formats: StorageFormatRange,
}

impl StateStore {
    /// Opens the store, failing if it stays in use or its format is not in `formats`. The contents are not
    /// validated until [`StateStore::load`].
    pub fn open(dir: &Path, formats: StorageFormatRange) -> Result<Self, StateStoreError> {
        wait_until_unlocked(dir)?;
        let config = sled::Config::new().path(dir).cache_capacity(CACHE_BYTES).flush_every_ms(None);
        let opened = catch_panic(dir, || config.open())?;
        let db = opened.map_err(|source| StateStoreError::Sled { dir: dir.to_owned(), source })?;
        let store = Self { db: BoundedDrop::new(db), dir: dir.to_owned(), header: Mutex::default(), formats };
        *store.header() = catch_panic(dir, || store.read_header())??;
        Ok(store)
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Reads the stored state, or returns `None` if the store is empty. Consistency between records is
    /// checked later, by [`rs_registry_core::registry::Registry::from_snapshot`].
    pub fn load(&self) -> Result<Option<StoredState>, StateStoreError> {
        catch_panic(&self.dir, || self.read_all())?
    }

    fn read_header(&self) -> Result<Option<StoredHeader>, StateStoreError> {
        let header = self.db.get(state_block::HEADER).map_err(|error| self.sled_error(error))?;
        let Some(header) = header else {
            return Ok(None);
        };
        let header = StoredHeader::decode(&*header).map_err(DecodeError::from)?;
        let format = header.state.as_ref().map_or(0, |state| state.format);
        self.formats.check("the stored state", StorageFormat::from_stored(format))?;
        Ok(Some(header))
    }

    fn read_all(&self) -> Result<Option<StoredState>, StateStoreError> {
        let Some(stored) = self.read_header()? else {
            return Ok(None);
        };
        let mut decoder = StateDecoder::default();
        let mut blocks = self.db.scan_prefix(state_block::generation_prefix(stored.generation));
        for number in 0..stored.blocks {
            let block = blocks.next().ok_or(StateStoreError::Missing("a block"))?;
            let (key, block) = block.map_err(|error| self.sled_error(error))?;
            if key != state_block::block_key(stored.generation, number) {
                return Err(StateStoreError::Missing("a block"));
            }
            let block = if stored.packed { decompress(&block)? } else { Bytes::copy_from_slice(&block) };
            if number < stored.image_blocks {
                decoder.add_image(block)?;
            } else {
                decoder.add_changes(block)?;
            }
        }
        let header = stored.state.ok_or(StateStoreError::Missing("its header"))?;
        let DecodedRecords { registrations, delta, operator_overrides, churn: churn_by_app, health } =
            decoder.finish()?;
        let snapshot = RegistrySnapshot {
            registrations,
            delta,
            operator_overrides,
            churn_by_app,
            health,
            ..decode_header(&header)?
        };
        Ok(Some((header, snapshot)))
    }

    /// Whether the next write must be a full image: the store is empty, predates block compression, or has
    /// accumulated too many changes.
    pub fn needs_full_image(&self) -> bool {
        self.header().as_ref().is_none_or(|stored| {
            let changes_bytes = stored.bytes.saturating_sub(stored.image_bytes);
            !stored.packed || changes_bytes > MIN_COMPACTION_BYTES.max(stored.image_bytes / 2)
        })
    }

    /// Atomically appends the changes since the last write. Fails if the store has no image yet.
    pub fn write(&self, update: &StateUpdate) -> Result<(), StateStoreError> {
        let mut header = self.header();
        let mut stored = header.clone().ok_or(StateStoreError::Missing("a full image"))?;
        self.append(&mut stored, state_block::encode_changes(update))?;
        stored.state = Some(update.header.clone());
        self.commit_header(&mut header, stored)
    }

    /// Replaces the stored state with a full image. On failure, the previous state remains intact.
    pub fn replace(&self, state: &StateHeader, snapshot: &RegistrySnapshot) -> Result<(), StateStoreError> {
        let mut header = self.header();
        let generation = header.as_ref().map_or(0, |stored| stored.generation + 1);
        let mut stored = StoredHeader { generation, packed: true, ..StoredHeader::default() };
        self.append(&mut stored, state_block::encode_image(snapshot))?;
        stored.state = Some(state.clone());
        stored.image_blocks = stored.blocks;
        stored.image_bytes = stored.bytes;
        self.commit_header(&mut header, stored)?;
        self.remove_other_generations(generation)
    }

    /// Appends blocks. They take effect once the header references them.
    fn append(
        &self,
        stored: &mut StoredHeader,
        blocks: impl Iterator<Item = Vec<u8>>,
    ) -> Result<(), StateStoreError> {
        let mut blocks = blocks.peekable();
        while blocks.peek().is_some() {
            let mut batch = sled::Batch::default();
            for block in blocks.by_ref().take(BLOCKS_PER_BATCH) {
                stored.bytes += block.len() as u64;
                let block = if stored.packed { compress(&block) } else { block };
                batch.insert(state_block::block_key(stored.generation, stored.blocks), block);
                stored.blocks += 1;
            }
            self.apply(batch)?;
        }
        Ok(())
    }

    fn commit_header(
        &self,
        header: &mut Option<StoredHeader>,
        stored: StoredHeader,
    ) -> Result<(), StateStoreError> {
        let mut batch = sled::Batch::default();
        batch.insert(state_block::HEADER, stored.encode_to_vec());
        self.apply(batch)?;
        *header = Some(stored);
        self.db.flush().map(drop).map_err(|error| self.sled_error(error))
    }

    /// Removes the blocks of all other generations, including unfinished ones.
    fn remove_other_generations(&self, generation: u64) -> Result<(), StateStoreError> {
        let current_prefix = state_block::generation_prefix(generation);
        let mut keys = self.db.scan_prefix([state_block::BLOCK_PREFIX]).keys();
        loop {
            let mut batch = sled::Batch::default();
            let mut removed = 0;
            for key in keys.by_ref() {
                let key = key.map_err(|error| self.sled_error(error))?;
                if !key.starts_with(&current_prefix) {
                    batch.remove(key);
                    removed += 1;
                }
                if removed == BLOCKS_PER_BATCH {
                    break;
                }
            }
            if removed == 0 {
                return Ok(());
            }
            self.apply(batch)?;
        }
    }

    fn header(&self) -> MutexGuard<'_, Option<StoredHeader>> {
        lock(&self.header)
    }

    /// Syncs all previous writes so that they survive power loss.
    pub fn sync(&self) -> Result<(), StateStoreError> {
        self.db.flush().map_err(|error| self.sled_error(error))?;
        let synced = File::open(self.dir.join(DB_FILE)).and_then(|file| file.sync_data());
        synced.map_err(|source| StateStoreError::Sync { dir: self.dir.clone(), source })
    }

    #[cfg(test)]
    pub(super) fn raw_db(&self) -> &sled::Db {
        &self.db
    }

    fn apply(&self, batch: sled::Batch) -> Result<(), StateStoreError> {
        let applied = self.db.apply_batch(batch).map_err(|error| self.sled_error(error));
        collect_garbage();
        applied
    }

    fn sled_error(&self, source: sled::Error) -> StateStoreError {
        StateStoreError::Sled { dir: self.dir.clone(), source }
    }
}

/// sled's threads can hold its lock after a store is dropped, and its lock errors have no type that would
/// distinguish them from corruption.
fn wait_until_unlocked(dir: &Path) -> Result<(), StateStoreError> {
    // sled opens the file in the same mode next: it creates a missing one, and reports any other failure.
    let Ok(file) = File::options().read(true).write(true).open(dir.join(DB_FILE)) else {
        return Ok(());
    };
    let lock_error = |cause| StateStoreError::Lock { dir: dir.to_owned(), cause };
    let deadline = Instant::now() + UNLOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            // Closing the file would not release the lock while a forked child has a copy of the descriptor.
            Ok(()) => return file.unlock().map_err(lock_error),
            Err(TryLockError::Error(cause)) => return Err(lock_error(cause)),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => thread::sleep(UNLOCK_POLL_INTERVAL),
            Err(TryLockError::WouldBlock) => return Err(StateStoreError::InUse { dir: dir.to_owned() }),
        }
    }
}

/// Converts a panic into an error, because sled panics on some kinds of corruption. The panic message still
/// goes to stderr.
fn catch_panic<T>(dir: &Path, read: impl FnOnce() -> T) -> Result<T, StateStoreError> {
    std::panic::catch_unwind(AssertUnwindSafe(read))
        .map_err(|_| StateStoreError::Panicked { dir: dir.to_owned() })
}

/// Frees the pages that a batch replaced. The epoch collector frees a little each time a thread enters sled,
/// but a batch enters only once, so garbage would otherwise accumulate faster than it is freed.
fn collect_garbage() {
    const ROUNDS: usize = 8;
    for _ in 0..ROUNDS {
        crossbeam_epoch::pin().flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_io_errors_are_disk_errors() {
        let sled = |source| StateStoreError::Sled { dir: PathBuf::from("state"), source };
        let full = io::Error::new(io::ErrorKind::StorageFull, "Os { code: 28 }");
        let text = sled(sled::Error::Io(full)).disk_error().map(|error| error.to_string());
        assert_eq!(text.as_deref(), Some("no storage space"));
        assert!(sled(sled::Error::ReportableBug("damage".to_owned())).disk_error().is_none());
        assert!(StateStoreError::Missing("a lease").disk_error().is_none());
    }

    #[test]
    fn sled_panic_becomes_an_error_with_the_path() {
        let panicked = catch_panic(Path::new("some/state"), || panic!("tried to serialize"));
        let text = panicked.map(|()| "none").expect_err("panic is caught").to_string();
        assert!(text.contains("some/state"), "{text}");
        assert_eq!(catch_panic(Path::new("some/state"), || 7).expect("no panic"), 7);
    }
}
