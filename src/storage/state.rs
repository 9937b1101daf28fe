//! Stores the state of the state machine in sled, some time after it changed in memory.
//!
//! This is derived data: everything in it is also in the log or the snapshot, so after a lost or torn write
//! the node only replays more of the log. sled's `flush` only starts the write (`sync_file_range`);
//! [`StateStore::sync`] makes it durable.

use std::fs::File;
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use prost::Message;

use super::keys;
use super::open_files::OutOfFiles;
use super::state_block;
use super::state_block::{Records, StateDecoder};
use super::state_compression::{compress, decompress};
use crate::cluster::{FormatError, StorageFormat, StorageFormats};
use crate::encoding::message::{StateHeader, StoredHeader};
use crate::encoding::{
    DecodeError, decode_cluster_ids, decode_known_trouble, decode_peer_progress, decode_self_preservation,
};
use crate::registry::{
    AppName, DeltaEntry, HealthRecord, KeptOverride, Key, Registration, Snapshot, Turnover,
};
use crate::runtime::lock;

/// The size of sled's page cache. It is small because the node reads everything once, at the start. sled
/// applies the limit only after 64 accesses to one of its 256 shards, and caches more until then.
const CACHE_BYTES: u64 = 1 << 20;
/// The number of blocks in a sled batch. sled holds a whole batch in memory.
const BATCH_BLOCKS: usize = 32;
/// A new image is written when the changes since the last one exceed half of its size, and at least this
/// size.
const LEAST_CHANGES_BYTES: u64 = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub enum StateError {
    #[error("the stored state in {dir} cannot be used: {source}")]
    Sled { dir: PathBuf, source: sled::Error },
    #[error("the stored state in {dir} cannot be synced: {source}")]
    Sync { dir: PathBuf, source: io::Error },
    #[error(
        "the stored state cannot be written, because no thread can be started: {0}; raise the limit of threads for this user"
    )]
    NoThread(#[source] io::Error),
    #[error("a record of the stored state is damaged: {0}")]
    Record(#[from] DecodeError),
    #[error("the stored state lacks {0}")]
    Missing(&'static str),
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error("the stored state in {dir} is damaged: sled gave up on it")]
    Panicked { dir: PathBuf },
}

impl StateError {
    /// The I/O error, if the disk failed and not the data on it.
    pub fn disk_error(&self) -> Option<io::Error> {
        let error = match self {
            StateError::Sled { source: sled::Error::Io(error), .. } => error,
            StateError::Sync { source, .. } => source,
            _ => return None,
        };
        // sled keeps only the debug text of the system's error. This restores the text for users.
        Some(match error.kind() {
            _ if OutOfFiles::from_error(error).is_some() => {
                error.raw_os_error().map_or(error.kind().into(), io::Error::from_raw_os_error)
            }
            kind @ (io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => kind.into(),
            kind => io::Error::new(kind, error.to_string()),
        })
    }
}

/// The changes since the last update.
#[derive(Debug, Default)]
pub struct StateUpdate {
    pub header: StateHeader,
    pub instances: Vec<InstanceUpdate>,
    pub delta_added: Vec<(u64, DeltaEntry)>,
    pub delta_dropped: Vec<u64>,
    /// Operators' overrides; `None` for those that were removed.
    pub kept_overrides: Vec<(Key, Option<KeptOverride>)>,
    /// An empty one replaces one that is not known any more.
    pub turnovers: Vec<(AppName, Turnover)>,
    pub health: Vec<HealthRecord>,
}

#[derive(Debug)]
pub enum InstanceUpdate {
    Document(Key, Arc<Registration>),
    /// Only the lease; the document is stored already.
    Lease(Key, Arc<Registration>),
    Removed(Key),
}

/// A stored state, with the header that says up to which log entry it goes.
pub type StoredState = (StateHeader, Snapshot);

/// The stored state: an image of the whole state, followed by blocks of later changes. When there are too
/// many changes, a new image begins a new generation. Blocks are only appended, and only those that the
/// header names count.
#[derive(Debug)]
pub struct StateStore {
    db: sled::Db,
    dir: PathBuf,
    /// The header that was stored last; `None` if the store is empty.
    header: Mutex<Option<StoredHeader>>,
    formats: StorageFormats,
}

impl StateStore {
    /// Opens the store. Only [`StateStore::load`] checks whether its contents are complete.
    ///
    /// # Errors
    /// [`StateError`] if sled cannot open the store, or its format is not one of `formats`.
    pub fn open(dir: &Path, formats: StorageFormats) -> Result<Self, StateError> {
        let config = sled::Config::new().path(dir).cache_capacity(CACHE_BYTES).flush_every_ms(None);
        let opened = catch_panic(dir, || config.open())?;
        let db = opened.map_err(|source| StateError::Sled { dir: dir.to_owned(), source })?;
        let store = Self { db, dir: dir.to_owned(), header: Mutex::default(), formats };
        *store.header() = catch_panic(dir, || store.read_header())??;
        Ok(store)
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Reads the stored state; `None` if the store is empty.
    ///
    /// # Errors
    /// [`StateError`] if a record cannot be read. Whether the records belong together is checked by
    /// [`crate::registry::Registry::from_snapshot`].
    pub fn load(&self) -> Result<Option<StoredState>, StateError> {
        catch_panic(&self.dir, || self.read_all())?
    }

    fn read_header(&self) -> Result<Option<StoredHeader>, StateError> {
        let header = self.db.get(keys::HEADER).map_err(|error| self.sled(error))?;
        let Some(header) = header else {
            return Ok(None);
        };
        let header = StoredHeader::decode(&*header).map_err(DecodeError::from)?;
        let format = header.state.as_ref().map_or(0, |state| state.format);
        self.formats.check("the stored state", StorageFormat::from_stored(format))?;
        Ok(Some(header))
    }

    fn read_all(&self) -> Result<Option<StoredState>, StateError> {
        let Some(stored) = self.read_header()? else {
            return Ok(None);
        };
        let mut decoder = StateDecoder::default();
        let mut blocks = self.db.scan_prefix(keys::generation(stored.generation));
        for number in 0..stored.blocks {
            let block = blocks.next().ok_or(StateError::Missing("a block"))?;
            let (key, block) = block.map_err(|error| self.sled(error))?;
            if key != keys::block(stored.generation, number) {
                return Err(StateError::Missing("a block"));
            }
            let block = if stored.packed { decompress(&block)? } else { Bytes::copy_from_slice(&block) };
            if number < stored.image_blocks {
                decoder.add_image(block)?;
            } else {
                decoder.add_changes(block)?;
            }
        }
        let header = stored.state.ok_or(StateError::Missing("its header"))?;
        let Records { registrations, delta, kept_overrides, turnovers, health } = decoder.finish()?;
        let snapshot = Snapshot {
            now_ms: header.now_ms,
            sequence: header.sequence,
            state_hash: header.state_hash,
            self_preservation: decode_self_preservation(&header.self_preservation)?,
            peer_progress: decode_peer_progress(&header.peer_progress),
            format: StorageFormat::from_stored(header.format),
            cluster_ids: decode_cluster_ids(&header.cluster_ids)?,
            registrations,
            delta,
            kept_overrides,
            turnovers,
            health,
            known_troubles: header.known_troubles.iter().map(decode_known_trouble).collect(),
        };
        Ok(Some((header, snapshot)))
    }

    /// Whether the next write must be a whole state: the store is empty, was written by a program that did
    /// not compress blocks, or has too many changes.
    pub fn needs_whole(&self) -> bool {
        self.header().as_ref().is_none_or(|stored| {
            let changes_bytes = stored.bytes.saturating_sub(stored.image_bytes);
            !stored.packed || changes_bytes > LEAST_CHANGES_BYTES.max(stored.image_bytes / 2)
        })
    }

    /// Stores the changes since the last write, all or none of them.
    ///
    /// # Errors
    /// [`StateError`] if sled cannot write, or the store is empty.
    pub fn write(&self, update: &StateUpdate) -> Result<(), StateError> {
        let mut header = self.header();
        let mut stored = header.clone().ok_or(StateError::Missing("a whole state"))?;
        self.append(&mut stored, state_block::changes(update))?;
        stored.state = Some(update.header.clone());
        self.finish(&mut header, stored)
    }

    /// Replaces the stored state by this one. If it fails, the old one stays.
    ///
    /// # Errors
    /// [`StateError`] if sled cannot write.
    pub fn replace(&self, state: &StateHeader, snapshot: &Snapshot) -> Result<(), StateError> {
        let mut header = self.header();
        let generation = header.as_ref().map_or(0, |stored| stored.generation + 1);
        let mut stored = StoredHeader { generation, packed: true, ..StoredHeader::default() };
        self.append(&mut stored, state_block::image(snapshot))?;
        stored.state = Some(state.clone());
        stored.image_blocks = stored.blocks;
        stored.image_bytes = stored.bytes;
        self.finish(&mut header, stored)?;
        self.remove_all_but(generation)
    }

    /// Appends blocks. They count once the header names them.
    fn append(
        &self,
        stored: &mut StoredHeader,
        blocks: impl Iterator<Item = Vec<u8>>,
    ) -> Result<(), StateError> {
        let mut blocks = blocks.peekable();
        while blocks.peek().is_some() {
            let mut batch = sled::Batch::default();
            for block in blocks.by_ref().take(BATCH_BLOCKS) {
                stored.bytes += block.len() as u64;
                let block = if stored.packed { compress(&block) } else { block };
                batch.insert(keys::block(stored.generation, stored.blocks), block);
                stored.blocks += 1;
            }
            self.apply(batch)?;
        }
        Ok(())
    }

    fn finish(&self, header: &mut Option<StoredHeader>, stored: StoredHeader) -> Result<(), StateError> {
        let mut batch = sled::Batch::default();
        batch.insert(keys::HEADER, stored.encode_to_vec());
        self.apply(batch)?;
        *header = Some(stored);
        self.db.flush().map(drop).map_err(|error| self.sled(error))
    }

    /// Removes the blocks of all other generations, including unfinished ones.
    fn remove_all_but(&self, generation: u64) -> Result<(), StateError> {
        let kept = keys::generation(generation);
        let mut keys = self.db.scan_prefix([keys::BLOCK]).keys();
        loop {
            let mut batch = sled::Batch::default();
            let mut records = 0;
            for key in keys.by_ref() {
                let key = key.map_err(|error| self.sled(error))?;
                if !key.starts_with(&kept) {
                    batch.remove(key);
                    records += 1;
                }
                if records == BATCH_BLOCKS {
                    break;
                }
            }
            if records == 0 {
                return Ok(());
            }
            self.apply(batch)?;
        }
    }

    fn header(&self) -> MutexGuard<'_, Option<StoredHeader>> {
        lock(&self.header)
    }

    /// Makes everything stored so far survive a power cut.
    ///
    /// # Errors
    /// [`StateError`] if it cannot be written or synced.
    pub fn sync(&self) -> Result<(), StateError> {
        self.db.flush().map_err(|error| self.sled(error))?;
        let synced = File::open(self.dir.join("db")).and_then(|file| file.sync_data());
        synced.map_err(|source| StateError::Sync { dir: self.dir.clone(), source })
    }

    #[cfg(test)]
    pub(super) fn records(&self) -> &sled::Db {
        &self.db
    }

    fn apply(&self, batch: sled::Batch) -> Result<(), StateError> {
        let applied = self.db.apply_batch(batch).map_err(|error| self.sled(error));
        collect_garbage();
        applied
    }

    fn sled(&self, source: sled::Error) -> StateError {
        StateError::Sled { dir: self.dir.clone(), source }
    }
}

/// Turns a panic into an error, because sled panics on some kinds of damage. The message of the panic is on
/// standard error.
fn catch_panic<T>(dir: &Path, read: impl FnOnce() -> T) -> Result<T, StateError> {
    std::panic::catch_unwind(AssertUnwindSafe(read)).map_err(|_| StateError::Panicked { dir: dir.to_owned() })
}

/// Frees the memory of the pages that a batch replaced. The collector frees a little each time that a thread
/// enters sled. A batch enters only once, so without this more memory would be replaced than freed.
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
        let sled = |source| StateError::Sled { dir: PathBuf::from("state"), source };
        let full = io::Error::new(io::ErrorKind::StorageFull, "Os { code: 28 }");
        let text = sled(sled::Error::Io(full)).disk_error().map(|error| error.to_string());
        assert_eq!(text.as_deref(), Some("no storage space"));
        assert!(sled(sled::Error::ReportableBug("damage".to_owned())).disk_error().is_none());
        assert!(StateError::Missing("a lease").disk_error().is_none());
    }

    #[test]
    fn a_panic_of_sled_is_an_error_that_names_the_directory() {
        let panicked = catch_panic(Path::new("some/state"), || panic!("tried to serialize"));
        let text = panicked.map(|()| "none").expect_err("a panic").to_string();
        assert!(text.contains("some/state"), "{text}");
        assert_eq!(catch_panic(Path::new("some/state"), || 7).expect("no panic"), 7);
    }
}
