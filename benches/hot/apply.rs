//! Benchmarks applying log entries: decoding, then updating the registry, state store, deadlines and view.

use std::time::Instant;

use criterion::{Bencher, Criterion, Throughput};

use crate::cases::{BATCH_SIZE, BenchNode, Entry};

pub fn apply(criterion: &mut Criterion) {
    for instances in [10_000, 100_000] {
        let mut node = BenchNode::with_instances(instances);
        let mut group = criterion.benchmark_group(format!("apply to {instances} instances"));
        group.throughput(Throughput::Elements(BATCH_SIZE as u64));
        group.bench_function("64 renewals", |bencher| bench_entries(bencher, &mut node, BenchNode::renewals));
        group.bench_function("64 registrations", |bencher| {
            bench_entries(bencher, &mut node, BenchNode::registrations)
        });
        group.bench_function("64 status changes", |bencher| {
            bench_entries(bencher, &mut node, BenchNode::status_changes)
        });
        group.finish();
    }
}

fn bench_entries(bencher: &mut Bencher<'_>, node: &mut BenchNode, next: fn(&mut BenchNode, usize) -> Entry) {
    bencher.iter_custom(|iterations| {
        let time_one = |_| {
            let entry = next(node, BATCH_SIZE);
            let start = Instant::now();
            node.apply(entry);
            start.elapsed()
        };
        (0..iterations).map(time_one).sum()
    });
}
