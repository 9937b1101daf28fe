//! The directory with the newest snapshot. A new snapshot is written under another name and synced before it
//! replaces the current one.

use std::fmt::Display;
use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use super::snapshot_format::{SnapshotError, read_header, read_state, read_u32, write_state};
use crate::cluster::StorageFormats;
use crate::encoding::message::StateHeader;
use crate::registry::Snapshot;
use crate::runtime::lock;

const CURRENT: &str = "current";
const WRITING: &str = "writing";
const INCOMING_PREFIX: &str = "incoming-";
const DAMAGED: &str = "damaged";

/// An open snapshot file. It stays readable after a newer one has replaced it. A file that never became the
/// current snapshot is removed when this is dropped.
#[derive(Debug)]
pub struct SnapshotFile {
    path: PathBuf,
    file: File,
    /// Set if this file is, or was, the current snapshot.
    adopted: Option<Arc<Adopted>>,
    formats: StorageFormats,
}

/// What all open handles of a current snapshot share.
#[derive(Debug)]
struct Adopted {
    /// Cached, so that Raft still gets valid metadata after the file has become corrupt. It treats a failure to read
    /// the metadata as fatal.
    header: StateHeader,
    is_corrupt: AtomicBool,
}

impl Adopted {
    fn new(header: StateHeader) -> Arc<Self> {
        Arc::new(Self { header, is_corrupt: AtomicBool::new(false) })
    }

    fn index(&self) -> u64 {
        self.header.applied.map_or(0, |applied| applied.index)
    }
}

/// The directory with the newest snapshot. Clones share it.
#[derive(Debug, Clone)]
pub struct SnapshotDir {
    dir: PathBuf,
    /// The open directory, so that it can be synced when no file descriptor is free. If a snapshot replaced
    /// the current one and the directory could not be synced, the node would have to leave the cluster.
    opened: Arc<File>,
    /// The current snapshot, once its checksum is verified. The lock is held while a snapshot replaces it, so that
    /// the newer of two concurrent ones wins.
    current: Arc<Mutex<Option<Arc<Adopted>>>>,
    received: Arc<AtomicU64>,
    formats: StorageFormats,
}

impl SnapshotDir {
    /// Opens or creates the directory, and removes unfinished files. Only snapshots in one of `formats` are
    /// read.
    ///
    /// # Errors
    /// If the file system fails.
    pub fn open(dir: &Path, formats: StorageFormats) -> io::Result<Self> {
        std::fs::create_dir_all(dir)?;
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name();
            let name = name.to_string_lossy();
            if name == WRITING || name.starts_with(INCOMING_PREFIX) {
                std::fs::remove_file(entry.path())?;
            }
        }
        let opened = Arc::new(File::open(dir)?);
        Ok(Self { dir: dir.to_owned(), opened, current: Arc::default(), received: Arc::default(), formats })
    }

    /// The formats that can be read.
    pub fn formats(&self) -> StorageFormats {
        self.formats
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Writes a snapshot and makes it the current one, durably.
    ///
    /// # Errors
    /// If the file system fails. The current snapshot stays then.
    pub fn write(&self, header: &StateHeader, snapshot: &Snapshot) -> Result<SnapshotFile, SnapshotError> {
        let writing = self.create(WRITING)?;
        let mut out = BufWriter::new(&writing.file);
        write_state(&mut out, header, snapshot)?;
        out.flush()?;
        drop(out);
        match self.adopt(writing)? {
            Some(written) => Ok(written),
            None => Ok(self.current()?.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?),
        }
    }

    /// Creates an empty file for a snapshot that another node sends.
    ///
    /// # Errors
    /// If the file cannot be created.
    pub fn incoming(&self) -> io::Result<SnapshotFile> {
        // Each file has its own name, since a former leader may still be sending another snapshot.
        let number = self.received.fetch_add(1, Ordering::Relaxed);
        self.create(&format!("{INCOMING_PREFIX}{number}"))
    }

    fn create(&self, name: &str) -> io::Result<SnapshotFile> {
        let path = self.dir.join(name);
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path)?;
        Ok(SnapshotFile { path, file, adopted: None, formats: self.formats })
    }

    /// Makes a finished file the current snapshot, durably, and returns it. If the current snapshot is newer,
    /// the file is dropped and this returns `None`. It needs no further file descriptor.
    ///
    /// # Errors
    /// If the file system fails, or the file has no readable header.
    pub fn adopt(&self, mut finished: SnapshotFile) -> Result<Option<SnapshotFile>, SnapshotError> {
        // This may take long, so it is done before the lock, which readers of the current snapshot need too.
        finished.file.sync_all()?;
        let adopted = Adopted::new(finished.header()?);
        let mut current = self.lock_current();
        let path = self.dir.join(CURRENT);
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
        self.opened.sync_all()?;
        Ok(Some(finished))
    }

    /// Opens the current snapshot, if there is one. The first call verifies its checksum, and moves a damaged
    /// snapshot aside.
    ///
    /// # Errors
    /// If the file system fails, or the format of the snapshot cannot be read.
    pub fn current(&self) -> io::Result<Option<SnapshotFile>> {
        let mut current = self.lock_current();
        let path = self.dir.join(CURRENT);
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        if current.is_none() {
            match verify_checksum(&file).and_then(|()| read_header(&mut reader(&file)?, self.formats)) {
                Ok(header) => *current = Some(Adopted::new(header)),
                Err(error) if error.is_corruption() => return self.move_aside(&error).map(|()| None),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Some(SnapshotFile { path, file, adopted: current.clone(), formats: self.formats }))
    }

    /// Moves the current snapshot aside because it cannot be loaded. Only for startup: Raft expects a snapshot that it
    /// has seen to remain.
    pub fn discard_current(&self, error: &SnapshotError) -> io::Result<()> {
        let mut current = self.lock_current();
        *current = None;
        self.move_aside(error)
    }

    fn move_aside(&self, error: &SnapshotError) -> io::Result<()> {
        let aside = self.dir.join(DAMAGED);
        tracing::warn!(%error, aside = %aside.display(), "the snapshot is not used and put aside");
        std::fs::rename(self.dir.join(CURRENT), &aside)?;
        self.opened.sync_all()
    }

    /// Whether the current snapshot was [marked corrupt](SnapshotFile::mark_corrupt) and has not been replaced yet.
    pub fn needs_rebuild(&self) -> bool {
        self.lock_current().as_ref().is_some_and(|current| current.is_corrupt.load(Ordering::Relaxed))
    }

    fn lock_current(&self) -> MutexGuard<'_, Option<Arc<Adopted>>> {
        lock(&self.current)
    }
}

impl Drop for SnapshotFile {
    fn drop(&mut self) {
        if self.adopted.is_none()
            && let Err(error) = std::fs::remove_file(&self.path)
        {
            tracing::warn!(%error, path = %self.path.display(), "an unfinished snapshot stays behind");
        }
    }
}

impl SnapshotFile {
    pub fn file(&self) -> &File {
        &self.file
    }

    /// # Errors
    /// If the file system fails.
    pub fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// # Errors
    /// [`SnapshotError`] if the file cannot be read or is no snapshot.
    pub fn header(&self) -> Result<StateHeader, SnapshotError> {
        match &self.adopted {
            Some(adopted) => Ok(adopted.header.clone()),
            None => read_header(&mut reader(&self.file)?, self.formats),
        }
    }

    /// Verifies the checksum and reads the state.
    ///
    /// # Errors
    /// [`SnapshotError`] if the file cannot be read or is damaged.
    pub fn read(&self) -> Result<(StateHeader, Snapshot), SnapshotError> {
        self.verify()?;
        read_state(&mut reader(&self.file)?, self.formats)
    }

    /// Reads the whole file and compares the checksum.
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
    let Some(mut left) = file.metadata()?.len().checked_sub(CHECKSUM_BYTES) else {
        return Err(SnapshotError::Magic);
    };
    let mut reader = reader(file)?;
    let mut crc = crc32fast::Hasher::new();
    let mut buffer = [0; 64 * 1024];
    while left > 0 {
        let wanted = buffer.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        reader.read_exact(&mut buffer[..wanted])?;
        crc.update(&buffer[..wanted]);
        left -= wanted as u64;
    }
    let stored = read_u32(&mut reader)?;
    let found = crc.finalize();
    if stored != found {
        return Err(SnapshotError::Checksum { stored, found });
    }
    Ok(())
}

fn reader(mut file: &File) -> io::Result<BufReader<&File>> {
    file.rewind()?;
    Ok(BufReader::new(file))
}
