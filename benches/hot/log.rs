//! Benchmarks appending a batch of renewals to the log, with and without waiting for `fdatasync`.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use criterion::{Criterion, Throughput};
use openraft::LogId;
use openraft::alias::OneshotReceiverOf;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use rs_registry::raft::{LOG_FILE_BYTES, LogStore, TypeConfig};
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_support::metrics::Metrics;
use tokio::runtime::{Builder, Runtime};

use crate::cases::{BATCH_SIZE, BenchNode, Entry};

type FlushReceiver = OneshotReceiverOf<TypeConfig, io::Result<()>>;

/// Number of appends between log purges.
const PURGE_INTERVAL_ENTRIES: u64 = 10_000;

struct BenchLog {
    store: LogStore,
    runtime: Runtime,
    last_index: u64,
}

impl BenchLog {
    fn open(dir: &Path) -> Self {
        let runtime = Builder::new_current_thread().build().unwrap();
        Self {
            store: LogStore::open(dir, LOG_FILE_BYTES, StorageFormatRange::SUPPORTED, &Metrics::default())
                .unwrap(),
            runtime,
            last_index: 0,
        }
    }

    fn append(&mut self, entry: Entry) -> FlushReceiver {
        let (sender, flushed) = TypeConfig::oneshot();
        self.runtime.block_on(self.store.append([entry], IOFlushed::signal(sender))).unwrap();
        flushed
    }

    fn wait(&self, flushed: FlushReceiver) {
        self.runtime.block_on(flushed).unwrap().unwrap();
    }

    /// Appends `batch` as the next entry. Returns the time until it is written and until it is durable.
    fn timed_append(&mut self, batch: &Entry) -> (Duration, Duration) {
        if self.last_index > 0 && self.last_index.is_multiple_of(PURGE_INTERVAL_ENTRIES) {
            let purged = LogId::new_term_index(1, self.last_index);
            self.runtime.block_on(self.store.purge(purged)).unwrap();
        }
        self.last_index += 1;
        let entry =
            Entry { log_id: LogId::new_term_index(1, self.last_index), payload: batch.payload.clone() };
        let start = Instant::now();
        let flushed = self.append(entry);
        let written = start.elapsed();
        self.wait(flushed);
        (written, start.elapsed())
    }
}

pub fn append(criterion: &mut Criterion) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut log = BenchLog::open(dir.path());
    let batch = BenchNode::with_instances(1_000).renewals(BATCH_SIZE);
    let mut group = criterion.benchmark_group("append 64 renewals to the log");
    group.throughput(Throughput::Elements(BATCH_SIZE as u64));
    group.bench_function("not waiting for the disk", |bencher| {
        bencher.iter_custom(|iterations| (0..iterations).map(|_| log.timed_append(&batch).0).sum());
    });
    group.bench_function("until it is on disk", |bencher| {
        bencher.iter_custom(|iterations| (0..iterations).map(|_| log.timed_append(&batch).1).sum());
    });
}
