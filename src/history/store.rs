//! The history's directory: append-only segments, and a checkpoint that lists their valid contents.
//!
//! Checkpoints alternate between two files, so a torn write leaves the previous one. Changes are made in memory first,
//! and [`Store::write`] and [`Store::checkpoint`] can be retried after any error.
//!
//! sled is not used here, because it cannot bound the size of its files.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::mem::take;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rs_registry_support::dir_lock::sync_dir;

use super::collapse::{Collapser, DAY_MS, WINDOW_MS};
use super::message::{Checkpoint, Event, Segment};
use super::segment::{Record, append_record, scan};
use super::{AppliedPosition, GapCause, HistorySettings, ORDINAL_BITS};

const CHECKPOINT_FILES: [&str; 2] = ["checkpoint.0", "checkpoint.1"];
/// Whole segments are deleted, so each holds at most this fraction of the size limit and of the retention period.
const SEGMENTS_PER_SIZE_LIMIT: u64 = 256;
const SEGMENTS_PER_RETENTION: i64 = 30;
/// Beyond this, the oldest gaps are merged.
const MAX_GAPS: usize = 100;
/// The history stops growing when the disk has less free space than this, which the Raft log may need.
pub(super) const RESERVED_BYTES: u64 = 128 * 1024 * 1024;

#[derive(Debug)]
pub(super) struct Store {
    settings: HistorySettings,
    /// Its `repeats` are empty, because `collapser` owns them.
    state: Checkpoint,
    collapser: Collapser,
    /// The bytes that are missing at the end of each segment, oldest first.
    unwritten: VecDeque<(Segment, Vec<u8>)>,
    unsynced: Vec<Segment>,
    /// Deleted once a checkpoint no longer lists them.
    evicted: Vec<Segment>,
    is_dirty: bool,
    /// The size at which the history stays while the disk is nearly full.
    frozen_bytes: Option<u64>,
}

impl Store {
    /// Opens the history of a node whose state is at `applied`.
    pub(super) fn open(settings: HistorySettings, applied: AppliedPosition) -> io::Result<Self> {
        let dir = &settings.dir;
        create_dir(dir)?;
        let files = segment_files(dir)?;
        let mut state = match newest_checkpoint(dir)? {
            Some(checkpoint) => checkpoint,
            None => rebuild_checkpoint(dir, &files)?,
        };
        let is_listed = |file: &Segment| {
            state.segments.iter().any(|it| (it.first_seq, it.first_ms) == (file.first_seq, file.first_ms))
        };
        // A replay creates the newer ones again.
        files.iter().filter(|file| !is_listed(file)).try_for_each(|file| remove(dir, file))?;
        let mut store = Self {
            collapser: Collapser::with_open_repeats(take(&mut state.repeats)),
            settings,
            state,
            unwritten: VecDeque::new(),
            unsynced: Vec::new(),
            evicted: Vec::new(),
            is_dirty: true,
            frozen_bytes: None,
        };
        store.count_current_day();
        store.skip(store.state.at_ms, applied, GapCause::NotRecorded);
        Ok(store)
    }

    fn count_current_day(&mut self) {
        let (segments, mut buffer) = (&self.state.segments, Vec::new());
        let day_ms = self.state.at_ms - self.state.at_ms.rem_euclid(DAY_MS);
        let first = segments.partition_point(|it| it.first_ms < day_ms).saturating_sub(1);
        for segment in &segments[first..] {
            // Readers report unreadable segments.
            if segment.read(&self.settings.dir, &mut buffer).is_ok() {
                scan(&buffer, None, |event: Event| self.collapser.count(&event));
            }
        }
    }

    /// Adds the events of an entry, unless a replay repeats it.
    pub(super) fn append(&mut self, position: AppliedPosition, events: impl FnOnce() -> Vec<Event>) {
        if !self.advance(position) {
            return;
        }
        let mut collapser = take(&mut self.collapser);
        for event in events() {
            if let Some(lost_ms) = event.quorum_lost_ms {
                self.add_gap(lost_ms, event.at_ms, GapCause::NoQuorum);
            }
            collapser.push(event, |event| self.encode(event));
        }
        self.collapser = collapser;
    }

    /// Records that the entries from `from_ms` up to `to` are missing, unless the history already covers them.
    pub(super) fn skip(&mut self, from_ms: i64, to: AppliedPosition, cause: GapCause) {
        let covered_ms = self.state.at_ms;
        if self.advance(to) && to.at_ms > 0 {
            self.add_gap(from_ms.max(covered_ms).min(to.at_ms), to.at_ms, cause);
        }
    }

    /// Records that all events up to `position` have been added. Returns whether it is new.
    pub(super) fn advance(&mut self, position: AppliedPosition) -> bool {
        if position.index <= self.state.index {
            // Log time never decreases, so a later time means that this is not a replay.
            if position.at_ms <= self.state.at_ms {
                return false;
            }
            self.rewind(position);
        }
        (self.state.index, self.state.at_ms, self.is_dirty) = (position.index, position.at_ms, true);
        true
    }

    /// Drops the segments that may have events from `position` on, because another log replaced those entries.
    fn rewind(&mut self, position: AppliedPosition) {
        tracing::warn!(
            index = position.index,
            "event history is ahead of a different log; discarding its end"
        );
        let segments = &mut self.state.segments;
        let retained = segments.partition_point(|it| it.first_seq >> ORDINAL_BITS < position.index);
        let dropped = segments.split_off(retained.saturating_sub(1));
        let from_ms = dropped.first().map_or(0, |it| it.first_ms);
        self.evicted.extend(dropped);
        self.collapser = Collapser::default();
        self.add_gap(from_ms, position.at_ms, GapCause::NotRecorded);
    }

    fn add_gap(&mut self, from_ms: i64, to_ms: i64, cause: GapCause) {
        let (gaps, gap) = (&mut self.state.gaps, cause.gap(from_ms, to_ms));
        match gaps.last_mut() {
            Some(last) if last.cause == gap.cause && (last.from_ms..=last.to_ms).contains(&from_ms) => {
                last.to_ms = to_ms;
            }
            _ => gaps.push(gap),
        }
        if gaps.len() > MAX_GAPS {
            let oldest = gaps.remove(0);
            gaps[0].from_ms = gaps[0].from_ms.min(oldest.from_ms);
        }
    }

    fn segment_bytes(&self) -> u64 {
        self.settings.max_bytes / SEGMENTS_PER_SIZE_LIMIT
    }

    fn encode(&mut self, event: &Event) {
        let max_ms = self.settings.retention_ms() / SEGMENTS_PER_RETENTION;
        // Readers rely on repeats being in the segment that has the last other event of their window.
        let has_room = |it: &Segment| {
            event.repeats.is_some()
                || event.seq == it.first_seq
                || (it.bytes < self.segment_bytes() && event.at_ms - it.first_ms <= max_ms)
        };
        if !self.state.segments.last().is_some_and(has_room) {
            self.state.segments.push(Segment { first_seq: event.seq, first_ms: event.at_ms, bytes: 0 });
        }
        let Some(segment) = self.state.segments.last_mut() else { return };
        if self.unwritten.back().is_none_or(|(written, _)| written.first_seq != segment.first_seq) {
            self.unwritten.push_back((*segment, Vec::new()));
        }
        let Some((written, bytes)) = self.unwritten.back_mut() else { return };
        append_record(event, &event.app, bytes);
        segment.bytes = written.bytes + bytes.len() as u64;
    }

    /// Writes the new events without syncing them.
    pub(super) fn write(&mut self) -> io::Result<()> {
        while let Some((segment, bytes)) = self.unwritten.front() {
            self.open_for_writing(&segment.path(&self.settings.dir))?.write_all_at(bytes, segment.bytes)?;
            if self.unsynced.last().is_none_or(|it| it.first_seq != segment.first_seq) {
                self.unsynced.push(*segment);
            }
            self.unwritten.pop_front();
        }
        Ok(())
    }

    fn open_for_writing(&self, path: &Path) -> io::Result<File> {
        let open = || File::options().write(true).create(true).truncate(false).open(path);
        match open() {
            // An operator may have deleted the directory to free space.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                create_dir(&self.settings.dir).and(open())
            }
            result => result,
        }
    }

    pub(super) fn is_oversized(&self) -> bool {
        let limit = self.frozen_bytes.unwrap_or(u64::MAX).min(self.settings.max_bytes - self.segment_bytes());
        self.state.segments.len() > 1 && self.state.stored_bytes() > limit
    }

    pub(super) fn is_low_on_space(&self) -> bool {
        self.frozen_bytes.is_some()
    }

    /// Enforces the limits, and makes everything durable.
    pub(super) fn checkpoint(&mut self) -> io::Result<()> {
        if !self.is_dirty {
            return Ok(());
        }
        self.write()?;
        self.evict();
        let dir = &self.settings.dir;
        let mut has_new_files = self.unsynced.iter().any(|it| it.bytes == 0);
        for segment in &self.unsynced {
            self.open_for_writing(&segment.path(dir))?.sync_data()?;
        }
        let checkpoint = Checkpoint { generation: self.state.generation + 1, ..self.contents() };
        let path = dir.join(CHECKPOINT_FILES[checkpoint.generation as usize % 2]);
        let (file, mut bytes) = (self.open_for_writing(&path)?, Vec::new());
        has_new_files |= file.metadata()?.len() == 0;
        if has_new_files {
            sync_dir(dir)?;
        }
        append_record(&checkpoint, "", &mut bytes);
        file.write_all_at(&bytes, 0)?;
        file.sync_data()?;
        self.state.generation = checkpoint.generation;
        self.unsynced.clear();
        self.evicted.iter().try_for_each(|segment| remove(dir, segment))?;
        self.evicted.clear();
        self.is_dirty = false;
        Ok(())
    }

    fn evict(&mut self) {
        let stats = rustix::fs::statvfs(&self.settings.dir);
        let is_low = stats.is_ok_and(|it| it.f_bavail.saturating_mul(it.f_frsize) < RESERVED_BYTES);
        let current_bytes = self.state.stored_bytes() + self.segment_bytes();
        self.frozen_bytes = is_low.then(|| self.frozen_bytes.unwrap_or(current_bytes));
        let horizon_ms = self.state.at_ms.saturating_sub(self.settings.retention_ms());
        let max_ms = self.settings.retention_ms() / SEGMENTS_PER_RETENTION;
        while let Some(oldest) = self.state.segments.first() {
            let next_ms = self.state.segments.get(1).map_or(self.state.at_ms, |next| next.first_ms);
            let end_ms = next_ms.min(oldest.first_ms + max_ms + WINDOW_MS);
            if end_ms >= horizon_ms && !self.is_oversized() {
                break;
            }
            self.state.since_ms = self.state.since_ms.max(end_ms);
            self.evicted.push(self.state.segments.remove(0));
        }
        let since_ms = self.state.since_ms.max(horizon_ms);
        self.state.gaps.retain(|gap| gap.to_ms >= since_ms);
    }

    /// Only valid for readers after [`Self::write`].
    pub(super) fn contents(&self) -> Checkpoint {
        Checkpoint { repeats: self.collapser.open_repeats(), ..self.state.clone() }
    }
}

impl Checkpoint {
    pub(super) fn stored_bytes(&self) -> u64 {
        self.segments.iter().map(|it| it.bytes).sum()
    }
}

fn create_dir(dir: &Path) -> io::Result<()> {
    match fs::create_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        result => result.and_then(|()| dir.parent().map_or(Ok(()), sync_dir)),
    }
}

fn remove(dir: &Path, segment: &Segment) -> io::Result<()> {
    match fs::remove_file(segment.path(dir)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Oldest first.
fn segment_files(dir: &Path) -> io::Result<Vec<Segment>> {
    let mut segments = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        segments
            .extend(Segment::from_file_name(&entry.file_name().to_string_lossy(), entry.metadata()?.len()));
    }
    segments.sort_by_key(|it| it.first_seq);
    Ok(segments)
}

pub(super) fn newest_checkpoint(dir: &Path) -> io::Result<Option<Checkpoint>> {
    let mut checkpoints: Vec<Checkpoint> = Vec::new();
    for name in CHECKPOINT_FILES {
        match fs::read(dir.join(name)) {
            Ok(bytes) => checkpoints.extend(Record::parse(&bytes).and_then(|record| record.decode())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(checkpoints.into_iter().max_by_key(|it| it.generation))
}

/// The gaps were only in the checkpoint, so the whole period becomes one.
fn rebuild_checkpoint(dir: &Path, segments: &[Segment]) -> io::Result<Checkpoint> {
    let Some(last) = segments.last() else { return Ok(Checkpoint::default()) };
    tracing::warn!(dir = %dir.display(), "event history checkpoint is corrupt; rebuilding it");
    let (mut newest, mut buffer) = ((last.first_seq, last.first_ms), Vec::new());
    last.read(dir, &mut buffer)?;
    scan(&buffer, None, |event: Event| newest = newest.max((event.seq, event.at_ms)));
    Ok(Checkpoint {
        index: newest.0 >> ORDINAL_BITS,
        at_ms: newest.1,
        segments: segments.to_vec(),
        gaps: vec![GapCause::Corrupt.gap(0, newest.1)],
        ..Checkpoint::default()
    })
}
