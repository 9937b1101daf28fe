//! Benchmarks encoding an application and rebuilding the full registry page after a change.

use std::hint::black_box;
use std::time::Instant;

use criterion::{Criterion, Throughput};
use rs_registry_core::eureka::WireFormat;
use rs_registry_core::view::FetchKind;

use crate::cases::{ViewFixture, app_fragment};

pub fn encode(criterion: &mut Criterion) {
    let application = ViewFixture::with_instances(1_000).application();
    let mut group = criterion.benchmark_group("encode an application of 100 instances");
    group.throughput(Throughput::Elements(application.1.len() as u64));
    for (name, format) in [("JSON", WireFormat::Json), ("XML", WireFormat::Xml)] {
        group.bench_function(name, |bencher| bencher.iter(|| app_fragment(format, black_box(&application))));
    }
}

pub fn pages(criterion: &mut Criterion) {
    let mut fixture = ViewFixture::with_instances(10_000);
    let mut group = criterion.benchmark_group("page of 10000 instances after a change");
    for (name, gzip) in [("plain", false), ("gzip", true)] {
        group.bench_function(name, |bencher| {
            fixture.view().bulk(FetchKind::Full, WireFormat::Json, gzip);
            bencher.iter_custom(|iterations| {
                let time_one = |_| {
                    fixture.toggle_next_status();
                    let start = Instant::now();
                    black_box(fixture.view().bulk(FetchKind::Full, WireFormat::Json, gzip));
                    start.elapsed()
                };
                (0..iterations).map(time_one).sum()
            });
        });
    }
}
