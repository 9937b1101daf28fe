//! Models the file system as the process saw it, and tracks which changes are durable.
//!
//! A write is durable once a later sync of its file has returned, and a directory entry once a later sync of
//! its directory has. POSIX guarantees no more than that, although most file systems do better.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use super::trace::{OpenFile, OperationKind, TracedOperation, WriteOffset};

pub type Inode = usize;

#[derive(Default)]
pub struct DiskModel {
    pub inodes: Vec<FileHistory>,
    pub directories: BTreeMap<PathBuf, DirectoryHistory>,
    /// The file tree as the process sees it.
    visible: BTreeMap<PathBuf, Inode>,
    open_files: HashMap<OpenFile, FileHandle>,
}

struct FileHandle {
    inode: Inode,
    path: PathBuf,
    position: u64,
    appends: bool,
}

/// A file's changes, in order.
#[derive(Default)]
pub struct FileHistory {
    pub changes: Vec<DiskChange<FileChange>>,
    length: u64,
}

/// A directory's changes, in order.
#[derive(Default)]
pub struct DirectoryHistory {
    pub changes: Vec<DiskChange<DirEntryChange>>,
}

pub struct DiskChange<T> {
    pub kind: T,
    /// The trace position at which the call returned, or `None` if it did not return.
    completed_at: Option<usize>,
    /// Whether the change is guaranteed to survive a power cut.
    pub durable: bool,
}

pub enum FileChange {
    Write { at: u64, bytes: Vec<u8> },
    SetLength(u64),
}

pub enum DirEntryChange {
    Link(PathBuf, Inode),
    Rename { from: PathBuf, to: PathBuf, inode: Inode },
    MakeDir(PathBuf),
    Unlink(PathBuf),
}

impl DiskModel {
    /// Replays the trace up to `position`.
    pub fn at(operations: &[TracedOperation], position: usize) -> Self {
        let mut disk = Self::default();
        for operation in operations.iter().filter(|operation| operation.begin < position) {
            disk.apply(operation, operation.end.filter(|end| *end < position));
        }
        disk
    }

    fn apply(&mut self, operation: &TracedOperation, completed_at: Option<usize>) {
        match &operation.kind {
            OperationKind::Open { file, path, creates, truncates, appends } => {
                self.open_file(*file, path, *creates, *truncates, *appends, completed_at);
            }
            OperationKind::Write { file, at, bytes } => self.write(*file, *at, bytes, completed_at),
            OperationKind::SetLength { file, length } => {
                if let Some(handle) = self.open_files.get(file) {
                    let contents = &mut self.inodes[handle.inode];
                    contents.length = *length;
                    contents.changes.push(change(FileChange::SetLength(*length), completed_at));
                }
            }
            OperationKind::Seek { file, to } => {
                if let Some(handle) = self.open_files.get_mut(file) {
                    handle.position = *to;
                }
            }
            // A sync takes effect only once it has returned.
            OperationKind::Sync { file } if completed_at.is_some() => self.sync(*file, operation.begin),
            OperationKind::Sync { .. } | OperationKind::Send { .. } => {}
            OperationKind::MakeDir(path) => {
                self.record_dir_change(path, DirEntryChange::MakeDir(path.clone()), completed_at)
            }
            OperationKind::Remove(path) => {
                self.visible.remove(path);
                self.record_dir_change(path, DirEntryChange::Unlink(path.clone()), completed_at);
            }
            OperationKind::Rename(from, to) => self.rename(from, to, completed_at),
        }
    }

    fn open_file(
        &mut self,
        file: OpenFile,
        path: &Path,
        creates: bool,
        truncates: bool,
        appends: bool,
        completed_at: Option<usize>,
    ) {
        let inode = match self.visible.get(path) {
            Some(inode) => *inode,
            None => {
                self.inodes.push(FileHistory::default());
                let inode = self.inodes.len() - 1;
                // Track only files that the process created. Others are directories or predate the trace.
                if creates {
                    self.visible.insert(path.to_owned(), inode);
                    self.record_dir_change(path, DirEntryChange::Link(path.to_owned(), inode), completed_at);
                }
                inode
            }
        };
        if truncates && self.inodes[inode].length > 0 {
            self.inodes[inode].length = 0;
            self.inodes[inode].changes.push(change(FileChange::SetLength(0), completed_at));
        }
        self.open_files.insert(file, FileHandle { inode, path: path.to_owned(), position: 0, appends });
    }

    fn write(&mut self, file: OpenFile, at: WriteOffset, bytes: &[u8], completed_at: Option<usize>) {
        let Some(handle) = self.open_files.get_mut(&file) else { return };
        let contents = &mut self.inodes[handle.inode];
        let start = match at {
            WriteOffset::Absolute(at) => at,
            WriteOffset::Current if handle.appends => contents.length,
            WriteOffset::Current => handle.position,
        };
        let end = start + bytes.len() as u64;
        if matches!(at, WriteOffset::Current) {
            handle.position = end;
        }
        contents.length = contents.length.max(end);
        contents.changes.push(change(FileChange::Write { at: start, bytes: bytes.to_vec() }, completed_at));
    }

    fn sync(&mut self, file: OpenFile, start: usize) {
        let Some(handle) = self.open_files.get(&file) else { return };
        make_durable(&mut self.inodes[handle.inode].changes, start);
        if let Some(directory) = self.directories.get_mut(&handle.path) {
            make_durable(&mut directory.changes, start);
        }
    }

    fn rename(&mut self, from: &Path, to: &Path, completed_at: Option<usize>) {
        assert_eq!(from.parent(), to.parent(), "cross-directory renames are not supported");
        let inode =
            self.visible.remove(from).unwrap_or_else(|| panic!("rename of unknown {}", from.display()));
        self.visible.insert(to.to_owned(), inode);
        self.record_dir_change(
            to,
            DirEntryChange::Rename { from: from.to_owned(), to: to.to_owned(), inode },
            completed_at,
        );
    }

    fn record_dir_change(&mut self, path: &Path, kind: DirEntryChange, completed_at: Option<usize>) {
        let parent = path.parent().expect("an absolute path").to_owned();
        self.directories.entry(parent).or_default().changes.push(change(kind, completed_at));
    }
}

fn change<T>(kind: T, completed_at: Option<usize>) -> DiskChange<T> {
    DiskChange { kind, completed_at, durable: false }
}

fn make_durable<T>(changes: &mut [DiskChange<T>], start: usize) {
    for change in changes {
        change.durable |= change.completed_at.is_some_and(|completed_at| completed_at < start);
    }
}
