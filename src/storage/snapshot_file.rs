//! The snapshot directory. A new snapshot is written under a temporary name and synced before it replaces the
//! current one.

use std::fmt::Display;
use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, TryLockError};

use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_core::encoding::message::StateHeader;
use rs_registry_core::registry::{InstanceKey, Registration, RegistrySnapshot};
use rs_registry_support::runtime::lock;

use super::snapshot_format::{SnapshotError, read_header, read_state, read_u32, write_state};

const CURRENT_FILE: &str = "current";
const TEMP_FILE: &str = "writing";
const INCOMING_PREFIX: &str = "incoming-";
const CORRUPT_FILE: &str = "damaged";

/// An open snapshot file, which remains readable after a newer one replaces it. If it never became the
/// current snapshot, it is deleted on drop.
#[derive(Debug)]
pub struct SnapshotFile {
    path: PathBuf,
    file: File,
    /// Set if this file is, or was, the current snapshot.
    adopted: Option<Arc<AdoptedSnapshot>>,
    formats: StorageFormatRange,
}

/// State shared by all open handles of a current snapshot.
#[derive(Debug)]
struct AdoptedSnapshot {
    /// Cached so that Raft still gets valid metadata after the file has become corrupt. Raft treats a failure
    /// to read the metadata as fatal.
    header: StateHeader,
    is_corrupt: AtomicBool,
}

impl AdoptedSnapshot {
    fn new(header: StateHeader) -> Arc<Self> {
        Arc::new(Self { header, is_corrupt: AtomicBool::new(false) })
    }

    fn index(&self) -> u64 {
        self.header.applied.map_or(0, |applied| applied.index)
    }
}

/// The directory that holds the latest snapshot. Clones share state.
#[derive(Debug, Clone)]
pub struct SnapshotDir {
    dir: PathBuf,
    /// Held open so that the directory can be synced even when file descriptors are exhausted. A failed sync
    /// after replacing the current snapshot would take the node out of the cluster.
    dir_handle: Arc<File>,
    /// The current snapshot, once its checksum has been verified. Locked during replacement, so that the
    /// newer of two concurrent snapshots wins.
    current: Arc<Mutex<Option<Arc<AdoptedSnapshot>>>>,
    current_bytes: Arc<AtomicU64>,
    next_incoming_id: Arc<AtomicU64>,
    formats: StorageFormatRange,
}

impl SnapshotDir {
    /// Opens or creates the directory and removes unfinished files. Only snapshots in `formats` can be read.
    pub fn open(dir: &Path, formats: StorageFormatRange) -> io::Result<Self> {
        std::fs::create_dir_all(dir)?;
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name();
            let name = name.to_string_lossy();
            if name == TEMP_FILE || name.starts_with(INCOMING_PREFIX) {
                std::fs::remove_file(entry.path())?;
            }
        }
        let dir_handle = Arc::new(File::open(dir)?);
        Ok(Self {
            dir: dir.to_owned(),
            dir_handle,
            current: Arc::default(),
            current_bytes: Arc::default(),
            next_incoming_id: Arc::default(),
            formats,
        })
    }

    /// The supported storage formats.
    pub fn formats(&self) -> StorageFormatRange {
        self.formats
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The size of the snapshot that was last adopted or opened, or 0. Never waits for the disk.
    pub fn current_bytes(&self) -> u64 {
        self.current_bytes.load(Ordering::Relaxed)
    }

    /// Durably writes a snapshot and makes it current. On failure, the current snapshot is unchanged.
    pub fn write(
        &self,
        header: &StateHeader,
        snapshot: &RegistrySnapshot,
    ) -> Result<SnapshotFile, SnapshotError> {
        let temp_file = self.create(TEMP_FILE)?;
        let mut out = BufWriter::new(&temp_file.file);
        write_state(&mut out, header, snapshot)?;
        out.flush()?;
        drop(out);
        match self.adopt(temp_file)? {
            Some(written) => Ok(written),
            None => Ok(self.current()?.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?),
        }
    }

    /// Creates an empty file for receiving a snapshot from another node.
    pub fn incoming(&self) -> io::Result<SnapshotFile> {
        // Use a unique name, since a previous leader may still be sending another snapshot.
        let number = self.next_incoming_id.fetch_add(1, Ordering::Relaxed);
        self.create(&format!("{INCOMING_PREFIX}{number}"))
    }

    fn create(&self, name: &str) -> io::Result<SnapshotFile> {
        let path = self.dir.join(name);
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path)?;
        Ok(SnapshotFile { path, file, adopted: None, formats: self.formats })
    }

    /// Durably makes a complete file the current snapshot and returns it. If the current snapshot is newer,
    /// drops the file and returns `None`. Opens no new file descriptors.
    pub fn adopt(&self, mut finished: SnapshotFile) -> Result<Option<SnapshotFile>, SnapshotError> {
        // Syncing can be slow, so do it before taking the lock that readers also need.
        finished.file.sync_all()?;
        let adopted = AdoptedSnapshot::new(finished.header()?);
        let size_bytes = finished.size_bytes()?;
        let mut current = self.lock_current();
        let path = self.dir.join(CURRENT_FILE);
        if finished.path == path {
            return Ok(Some(finished));
        }
        if current.as_ref().is_some_and(|current| current.index() > adopted.index()) {
            return Ok(None);
        }
        std::fs::rename(&finished.path, &path)?;
        finished.adopted = Some(adopted.clone());
        finished.path = path;
        *current = Some(adopted);
        self.current_bytes.store(size_bytes, Ordering::Relaxed);
        self.dir_handle.sync_all()?;
        Ok(Some(finished))
    }

    /// Opens the current snapshot, if any. The first call verifies the checksum and moves a corrupt snapshot
    /// aside. An unsupported format is an error.
    pub fn current(&self) -> io::Result<Option<SnapshotFile>> {
        let mut current = self.lock_current();
        let path = self.dir.join(CURRENT_FILE);
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        if current.is_none() {
            match verify_checksum(&file).and_then(|()| read_header(&mut reader(&file)?, self.formats)) {
                Ok(header) => *current = Some(AdoptedSnapshot::new(header)),
                Err(error) if error.is_corruption() => return self.move_aside(&error).map(|()| None),
                Err(error) => return Err(error.into()),
            }
            self.current_bytes.store(file.metadata()?.len(), Ordering::Relaxed);
        }
        Ok(Some(SnapshotFile { path, file, adopted: current.clone(), formats: self.formats }))
    }

    /// Moves an unloadable current snapshot aside. Call only at startup: Raft expects a snapshot that it has
    /// seen to remain available.
    pub fn discard_current(&self, error: &SnapshotError) -> io::Result<()> {
        let mut current = self.lock_current();
        *current = None;
        self.move_aside(error)
    }

    fn move_aside(&self, error: &SnapshotError) -> io::Result<()> {
        let aside = self.dir.join(CORRUPT_FILE);
        tracing::warn!(%error, aside = %aside.display(), "snapshot is corrupt; moving it aside");
        std::fs::rename(self.dir.join(CURRENT_FILE), &aside)?;
        self.dir_handle.sync_all()
    }

    /// Whether the current snapshot is [marked corrupt](SnapshotFile::mark_corrupt) and not yet replaced. False during
    /// a replacement, so that an async task can poll this without waiting for a sync.
    pub fn needs_rebuild(&self) -> bool {
        let current = match self.current.try_lock() {
            Ok(current) => current,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return false,
        };
        current.as_ref().is_some_and(|current| current.is_corrupt.load(Ordering::Relaxed))
    }

    fn lock_current(&self) -> MutexGuard<'_, Option<Arc<AdoptedSnapshot>>> {
        lock(&self.current)
    }
}

impl Drop for SnapshotFile {
    fn drop(&mut self) {
        if self.adopted.is_none()
            && let Err(error) = std::fs::remove_file(&self.path)
        {
            tracing::warn!(%error, path = %self.path.display(), "failed to remove unfinished snapshot");
        }
    }
}

impl SnapshotFile {
    pub fn file(&self) -> &File {
        &self.file
    }

    pub fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    pub fn header(&self) -> Result<StateHeader, SnapshotError> {
        match &self.adopted {
            Some(adopted) => Ok(adopted.header.clone()),
            None => read_header(&mut reader(&self.file)?, self.formats),
        }
    }

    /// Verifies the checksum and reads the state.
    pub fn read(&self) -> Result<(StateHeader, RegistrySnapshot), SnapshotError> {
        self.read_with(|_, _| {})
    }

    /// Like [`Self::read`], but passes each registration to `intern` as soon as it is decoded.
    pub fn read_with(
        &self,
        intern: impl Fn(&InstanceKey, &mut Registration),
    ) -> Result<(StateHeader, RegistrySnapshot), SnapshotError> {
        self.verify()?;
        read_state(&mut reader(&self.file)?, self.formats, intern)
    }

    /// Reads the whole file and verifies its checksum.
    pub fn verify(&self) -> Result<(), SnapshotError> {
        verify_checksum(&self.file)
    }

    /// Requests a rebuild, unless a newer snapshot has already replaced this one.
    pub fn mark_corrupt(&self, error: &dyn Display) {
        if self.adopted.as_ref().is_some_and(|adopted| !adopted.is_corrupt.swap(true, Ordering::Relaxed)) {
            tracing::error!(%error, path = %self.path.display(), "local snapshot is corrupt; rebuilding it");
        }
    }

    pub fn is_marked_corrupt(&self) -> bool {
        self.adopted.as_ref().is_some_and(|adopted| adopted.is_corrupt.load(Ordering::Relaxed))
    }
}

fn verify_checksum(file: &File) -> Result<(), SnapshotError> {
    const CHECKSUM_BYTES: u64 = 4;
    let Some(mut remaining) = file.metadata()?.len().checked_sub(CHECKSUM_BYTES) else {
        return Err(SnapshotError::BadMagic);
    };
    let mut reader = reader(file)?;
    let mut crc = crc32fast::Hasher::new();
    let mut buffer = [0; 64 * 1024];
    while remaining > 0 {
        let chunk_len = buffer.len().min(usize::try_from(remaining).unwrap_or(usize::MAX));
        reader.read_exact(&mut buffer[..chunk_len])?;
        crc.update(&buffer[..chunk_len]);
        remaining -= chunk_len as u64;
    }
    let stored = read_u32(&mut reader)?;
    let actual = crc.finalize();
    if stored != actual {
        return Err(SnapshotError::Checksum { stored, actual });
    }
    Ok(())
}

fn reader(mut file: &File) -> io::Result<BufReader<&File>> {
    file.rewind()?;
    Ok(BufReader::new(file))
}
