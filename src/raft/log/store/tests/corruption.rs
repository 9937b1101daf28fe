//! A torn tail is truncated. Any other corruption is an error, because acknowledged entries must never be
//! dropped silently.

use rs_registry_core::cluster::StorageFormatRange;

use super::*;

/// A single-segment log with one record of each kind, and its contents with and without the last record.
struct LogFixture {
    file: PathBuf,
    bytes: Vec<u8>,
    /// The file length and log contents before the last record.
    before_last: (usize, ObservedLog),
    complete: ObservedLog,
    _dir: tempfile::TempDir,
}

#[derive(Debug, Clone, Copy)]
enum LastRecord {
    Append,
    Vote,
    Commit,
    Truncate,
    Purge,
}

async fn fixture(last: LastRecord) -> LogFixture {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path()).unwrap();
    log.save_vote(&vote(1, true)).await.unwrap();
    append(&mut log, (1..=4).map(|index| entry(1, index, 12))).await;
    append(&mut log, [RaftEntry { log_id: log_id(1, 5), payload: EntryPayload::Blank }]).await;
    log.save_committed(Some(log_id(1, 2))).await.unwrap();
    log.purge(log_id(1, 1)).await.unwrap();
    log.truncate_after(Some(log_id(1, 4))).await.unwrap();
    log.save_vote(&vote(2, true)).await.unwrap();
    append(&mut log, [entry(2, 5, 12)]).await;

    let [file] = &files(dir.path())[..] else { panic!("expected one file") };
    let before_last = (records(&log, file).len(), contents(&mut log).await);
    match last {
        LastRecord::Append => append(&mut log, [entry(2, 6, 30)]).await,
        LastRecord::Vote => log.save_vote(&vote(3, false)).await.unwrap(),
        // Not written until the flush below.
        LastRecord::Commit => log.save_committed(Some(log_id(2, 5))).await.unwrap(),
        LastRecord::Truncate => log.truncate_after(Some(log_id(1, 3))).await.unwrap(),
        LastRecord::Purge => log.purge(log_id(1, 2)).await.unwrap(),
    }
    flush(&log).await;
    let complete = contents(&mut log).await;
    assert_ne!(complete, before_last.1);
    let file = file.clone();
    LogFixture { bytes: records(&log, &file), file, before_last, complete, _dir: dir }
}

/// The bytes of the only segment, without the preallocated zeros.
fn records(log: &LogStore, file: &Path) -> Vec<u8> {
    let mut bytes = std::fs::read(file).unwrap();
    bytes.truncate(log.disk_bytes() as usize);
    bytes
}

impl LogFixture {
    /// Opens a log whose segment contains `bytes`.
    fn open_with(&self, bytes: &[u8]) -> (tempfile::TempDir, Result<LogStore, LogError>) {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(self.file.file_name().unwrap()), bytes).unwrap();
        let log = open(dir.path());
        (dir, log)
    }
}

#[tokio::test]
async fn torn_tail_is_truncated_and_earlier_records_survive() {
    for last in
        [LastRecord::Append, LastRecord::Vote, LastRecord::Commit, LastRecord::Truncate, LastRecord::Purge]
    {
        let fixture = fixture(last).await;
        let (start, before) = &fixture.before_last;
        for length in *start..=fixture.bytes.len() {
            let (dir, log) = fixture.open_with(&fixture.bytes[..length]);
            let mut log = log.unwrap();
            let expected = if length == fixture.bytes.len() { &fixture.complete } else { before };
            assert_eq!(contents(&mut log).await, *expected, "{last:?}, {length} bytes of {start}..");

            let next = expected.last.map_or(0, |last| last.index) + 1;
            append(&mut log, [entry(7, next, 12)]).await;
            let continued = contents(&mut log).await;
            assert_eq!(continued.entries.last(), Some(&entry(7, next, 12)));
            drop(log);
            let mut log = open(dir.path()).unwrap();
            assert_eq!(contents(&mut log).await, continued);
        }
    }
}

/// After a crash, some file systems persist the new length but not the data.
#[tokio::test]
async fn zeroed_tail_is_truncated() {
    let fixture = fixture(LastRecord::Append).await;
    let (start, before) = &fixture.before_last;
    let mut bytes = fixture.bytes.clone();
    bytes[*start..].fill(0);
    let (_dir, log) = fixture.open_with(&bytes);
    assert_eq!(contents(&mut log.unwrap()).await, *before);
}

#[tokio::test]
async fn bit_flip_before_last_record_reports_file_and_offset() {
    let fixture = fixture(LastRecord::Append).await;
    let file_name = fixture.file.file_name().unwrap();
    let record_ends = record_ends(&fixture.bytes);
    for at in 0..fixture.before_last.0 {
        let record_start = record_ends.iter().rev().find(|end| **end <= at).unwrap_or(&0);
        for (flip, zeros) in (0..8).map(|bit| (1_u8 << bit, 0)).chain([(0xff, 0), (0xff, 5000)]) {
            let mut bytes = fixture.bytes.clone();
            bytes[at] ^= flip;
            bytes.resize(bytes.len() + zeros, 0);
            let (dir, log) = fixture.open_with(&bytes);
            let error = log.err().unwrap_or_else(|| panic!("byte {at} ^ {flip:02x} was not detected"));
            let file = dir.path().join(file_name);
            let location = format!("the record at byte {record_start} of {} ", file.display());
            assert!(error.to_string().contains(&location), "byte {at} ^ {flip:02x}: {error}");
            let retained = std::fs::read(file).unwrap();
            assert_eq!(retained, bytes, "byte {at} ^ {flip:02x}: the corrupt file was modified");
        }
    }
}

/// A power loss leaves zeros in unwritten sectors; corruption can look the same.
#[tokio::test]
async fn zeroed_sectors_are_truncated_unless_known_to_be_synced() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path()).unwrap();
    append(&mut log, [entry(9, 1, 3000)]).await;
    let [file] = &files(dir.path())[..] else { panic!("expected one file") };
    let synced = log.disk_bytes() as usize;
    // Written together, so neither record shows that the other was synced.
    append(&mut log, [entry(9, 2, 3000), entry(9, 3, 3000)]).await;
    drop(log);
    let bytes = std::fs::read(file).unwrap();
    for (sector, zeros) in (0..bytes.len() / 512).flat_map(|sector| [(sector, 0), (sector, 5000)]) {
        let mut gap = bytes.clone();
        gap[sector * 512..(sector + 1) * 512].fill(0);
        gap.resize(gap.len() + zeros, 0);
        std::fs::write(file, &gap).unwrap();
        match open(dir.path()) {
            Ok(mut log) => {
                assert!((sector + 1) * 512 > synced, "sector {sector} was synced");
                let remaining = contents(&mut log).await.entries;
                assert_eq!(remaining, [entry(9, 1, 3000), entry(9, 2, 3000)][..remaining.len()]);
                assert_ne!(remaining, []);
            }
            Err(error) => {
                assert!(matches!(error, LogError::Corrupt { .. }), "{error}");
                assert!(sector * 512 < synced, "sector {sector} was not synced");
                assert_eq!(std::fs::read(file).unwrap(), gap);
            }
        }
    }
}

/// Simulates a killed writer, which leaves the preallocation, and a power loss that tears the last write.
#[tokio::test]
async fn preallocated_segment_retains_all_synced_records() {
    let mut last_bytes = 2000;
    for sector_offset in (1..=12).chain([100, 400]) {
        let (.., end) = preallocated_segment(last_bytes).await;
        last_bytes += (512 + sector_offset - end % 512) % 512;
        let (file, bytes, synced, end) = preallocated_segment(last_bytes).await;
        assert_eq!(end % 512, sector_offset);
        for cut in (synced.div_ceil(512)..=end / 512).map(|sector| sector * 512).chain([end]) {
            let mut torn = bytes.clone();
            torn[cut..].fill(0);
            let dir = tempfile::tempdir().unwrap();
            std::fs::write(dir.path().join(file.file_name().unwrap()), &torn).unwrap();
            let mut log = open(dir.path()).unwrap();
            let complete = if cut == end { 2 } else { 1 };
            let expected = [entry(9, 1, 3000), entry(9, 2, last_bytes)];
            assert_eq!(contents(&mut log).await.entries, expected[..complete], "cut at {cut}, end at {end}");
            append(&mut log, [entry(9, complete as u64 + 1, 7)]).await;
            assert_eq!(contents(&mut log).await.entries.len(), complete + 1);
        }
    }
}

/// Captures an open segment with two entries, the second of `last_bytes` bytes. Returns its path, its
/// bytes, and the end offsets of both entries.
async fn preallocated_segment(last_bytes: usize) -> (PathBuf, Vec<u8>, usize, usize) {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path()).unwrap();
    append(&mut log, [entry(9, 1, 3000)]).await;
    let [file] = &files(dir.path())[..] else { panic!("expected one file") };
    let synced = log.disk_bytes() as usize;
    append(&mut log, [entry(9, 2, last_bytes)]).await;
    let end = log.disk_bytes() as usize;
    let bytes = std::fs::read(file).unwrap();
    assert!(bytes.len() > end + 100_000, "the file was not preallocated");
    append(&mut log, [entry(9, 3, 3000)]).await;
    assert_eq!(std::fs::metadata(file).unwrap().len() as usize, bytes.len(), "the file grew");
    drop(log);
    assert!(
        torn_tail::decodes_completely(&std::fs::read(file).unwrap()),
        "a clean shutdown left trailing zeros"
    );
    (file.clone(), bytes, synced, end)
}

/// Rotation truncates the preallocated zeros.
#[tokio::test]
async fn sealed_segments_have_no_trailing_zeros() {
    let dir = tempfile::tempdir().unwrap();
    let mut log =
        LogStore::open(dir.path(), 4096, StorageFormatRange::SUPPORTED, &Metrics::default()).unwrap();
    for index in 1..=9 {
        append(&mut log, [entry(1, index, 1000)]).await;
    }
    let before = contents(&mut log).await;
    let files = files(dir.path());
    let (last, others) = files.split_last().unwrap();
    assert!(others.len() > 1);
    for file in others {
        assert!(torn_tail::decodes_completely(&std::fs::read(file).unwrap()), "{}", file.display());
    }
    assert!(!torn_tail::decodes_completely(&std::fs::read(last).unwrap()));
    // Copying the open files simulates a killed process.
    let killed = tempfile::tempdir().unwrap();
    for file in &files {
        std::fs::copy(file, killed.path().join(file.file_name().unwrap())).unwrap();
    }
    assert_eq!(contents(&mut open(killed.path()).unwrap()).await, before);
}

#[tokio::test]
async fn any_corruption_in_sealed_segment_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let mut log =
        LogStore::open(dir.path(), 4096, StorageFormatRange::SUPPORTED, &Metrics::default()).unwrap();
    for index in 1..=9 {
        append(&mut log, [entry(1, index, 1000)]).await;
    }
    drop(log);
    let files = files(dir.path());
    let [first, _, ..] = &files[..] else { panic!("expected several files") };
    let bytes = std::fs::read(first).unwrap();
    for (retained, zeros) in [(2000, 0), (2000, 1000), (bytes.len() - 1, 0), (0, bytes.len())] {
        std::fs::write(first, [&bytes[..retained], &vec![0; zeros]].concat()).unwrap();
        let error = open(dir.path()).err().expect("open should fail").to_string();
        assert!(error.contains(first.to_str().unwrap()) || error.contains("Gap"), "{error}");
    }
}

/// Finds the record boundaries: the prefix lengths that decode completely.
fn record_ends(bytes: &[u8]) -> Vec<usize> {
    let complete = |length: &usize| torn_tail::decodes_completely(&bytes[..*length]);
    (1..=bytes.len()).filter(complete).collect()
}
