//! Materializes the files that may remain on a disk after a power cut.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::path::{Path, PathBuf};

use rand::RngExt;
use rand::rngs::StdRng;

use super::disk::{DirEntryChange, DiskChange, DiskModel, FileChange, Inode};

/// The unit that a disk writes atomically.
const SECTOR_BYTES: u64 = 512;

/// How much of the unsynced data survives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SurvivalMode {
    Nothing,
    Everything,
    /// A prefix of each file's writes, the last one torn at a sector boundary, and a prefix of each
    /// directory's changes.
    Prefix,
    /// Each sector independently holds its contents from some point since the last sync.
    RandomSectors,
}

pub const SURVIVAL_MODES: [SurvivalMode; 4] =
    [SurvivalMode::Nothing, SurvivalMode::Everything, SurvivalMode::Prefix, SurvivalMode::RandomSectors];

/// Where to materialize the files. Prefers tmpfs, because they do not need to be durable.
pub fn scratch_dir() -> PathBuf {
    let memory = PathBuf::from("/dev/shm");
    if memory.is_dir() { memory } else { std::env::temp_dir() }
}

/// The files and directories under `root` after a power cut.
struct SurvivingTree {
    directories: BTreeSet<PathBuf>,
    files: BTreeMap<PathBuf, Inode>,
}

/// Writes the files under `root` that survive the power cut to the directory `to`.
pub fn materialize(disk: &DiskModel, survival: SurvivalMode, rng: &mut StdRng, root: &Path, to: &Path) {
    let mut tree = SurvivingTree { directories: BTreeSet::from([root.to_owned()]), files: BTreeMap::new() };
    for directory in disk.directories.values() {
        let count = surviving_dir_changes(&directory.changes, survival, rng);
        directory.changes[..count].iter().for_each(|change| tree.apply(&change.kind));
    }
    // An entry survives only if all its parent directories do.
    let exists = |path: &Path| {
        let parents = path.ancestors().skip(1).take_while(|parent| parent.starts_with(root));
        path.starts_with(root) && parents.into_iter().all(|parent| tree.directories.contains(parent))
    };
    let target_path = |path: &Path| to.join(path.strip_prefix(root).expect("path is under the root"));
    for path in tree.directories.iter().filter(|path| exists(path)) {
        fs::create_dir_all(target_path(path)).expect("create directory");
    }
    for (path, inode) in tree.files.iter().filter(|(path, _)| exists(path)) {
        fs::write(target_path(path), contents(&disk.inodes[*inode].changes, survival, rng))
            .expect("write file");
    }
}

impl SurvivingTree {
    fn apply(&mut self, change: &DirEntryChange) {
        match change {
            DirEntryChange::Link(path, inode) => drop(self.files.insert(path.clone(), *inode)),
            DirEntryChange::MakeDir(path) => drop(self.directories.insert(path.clone())),
            DirEntryChange::Rename { from, to, inode } => {
                self.files.remove(from);
                self.files.insert(to.clone(), *inode);
            }
            DirEntryChange::Unlink(path) => {
                self.files.remove(path);
                self.directories.remove(path);
            }
        }
    }
}

fn surviving_dir_changes(
    changes: &[DiskChange<DirEntryChange>],
    survival: SurvivalMode,
    rng: &mut StdRng,
) -> usize {
    let min = changes.iter().rposition(|change| change.durable).map_or(0, |last| last + 1);
    match survival {
        SurvivalMode::Nothing => min,
        SurvivalMode::Everything => changes.len(),
        SurvivalMode::Prefix | SurvivalMode::RandomSectors => rng.random_range(min..=changes.len()),
    }
}

fn contents(changes: &[DiskChange<FileChange>], survival: SurvivalMode, rng: &mut StdRng) -> Vec<u8> {
    let unsynced = changes.iter().filter(|change| !change.durable).count();
    let mut file = Vec::new();
    match survival {
        SurvivalMode::Nothing => {
            changes.iter().filter(|change| change.durable).for_each(|change| apply(&mut file, &change.kind));
        }
        SurvivalMode::Everything => changes.iter().for_each(|change| apply(&mut file, &change.kind)),
        SurvivalMode::Prefix => {
            let mut complete_writes = rng.random_range(0..=unsynced);
            for change in changes {
                match (change.durable, complete_writes) {
                    (true, _) => apply(&mut file, &change.kind),
                    (false, 0) => {
                        apply_torn_write(&mut file, &change.kind, rng);
                        break;
                    }
                    (false, _) => {
                        complete_writes -= 1;
                        apply(&mut file, &change.kind);
                    }
                }
            }
        }
        SurvivalMode::RandomSectors => apply_random_sectors(&mut file, changes, unsynced, rng),
    }
    file
}

fn apply(file: &mut Vec<u8>, change: &FileChange) {
    match change {
        FileChange::SetLength(length) => file.resize(to_usize(*length), 0),
        FileChange::Write { at, bytes } => {
            let (begin, end) = (to_usize(*at), to_usize(*at) + bytes.len());
            if file.len() < end {
                file.resize(end, 0);
            }
            file[begin..end].copy_from_slice(bytes);
        }
    }
}

fn apply_torn_write(file: &mut Vec<u8>, change: &FileChange, rng: &mut StdRng) {
    if let FileChange::Write { at, bytes } = change {
        let mut end = at + rng.random_range(0..=bytes.len() as u64);
        if end < file.len() as u64 {
            end = (end / SECTOR_BYTES * SECTOR_BYTES).max(*at);
        }
        apply(file, &FileChange::Write { at: *at, bytes: bytes[..to_usize(end - at)].to_vec() });
    }
}

/// Applies an independent random prefix of the unsynced changes to each sector and to the file length.
fn apply_random_sectors(
    file: &mut Vec<u8>,
    changes: &[DiskChange<FileChange>],
    unsynced: usize,
    rng: &mut StdRng,
) {
    let random_prefix = |rng: &mut StdRng| match rng.random_range(0..4) {
        0 => 0,
        1 => rng.random_range(0..=unsynced),
        _ => unsynced,
    };
    let length_prefix = random_prefix(rng);
    let mut sectors: HashMap<u64, usize> = HashMap::new();
    let (mut index, mut length) = (0, 0);
    for change in changes {
        let affects_length = change.durable || index < length_prefix;
        match &change.kind {
            FileChange::SetLength(new_length) => {
                apply(file, &change.kind);
                length = if affects_length { *new_length } else { length };
            }
            FileChange::Write { at, bytes } => {
                for (at, bytes) in split_by_sector(*at, bytes) {
                    let sector_prefix =
                        *sectors.entry(at / SECTOR_BYTES).or_insert_with(|| random_prefix(rng));
                    if change.durable || index < sector_prefix {
                        apply(file, &FileChange::Write { at, bytes: bytes.to_vec() });
                    }
                }
                length = if affects_length { length.max(at + bytes.len() as u64) } else { length };
            }
        }
        index += usize::from(!change.durable);
    }
    file.resize(to_usize(length), 0);
}

fn split_by_sector(at: u64, bytes: &[u8]) -> Vec<(u64, &[u8])> {
    let mut pieces = Vec::new();
    let (mut at, mut rest) = (at, bytes);
    while !rest.is_empty() {
        let (piece, others) = rest.split_at(rest.len().min(to_usize(SECTOR_BYTES - at % SECTOR_BYTES)));
        pieces.push((at, piece));
        at += piece.len() as u64;
        rest = others;
    }
    pieces
}

fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).expect("length fits in usize")
}
