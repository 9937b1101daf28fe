//! Benchmarks decoding requests and log entries into commands.

use std::hint::black_box;

use criterion::{Criterion, Throughput};
use rs_registry_core::encoding::EncodedCommands;
use rs_registry_core::eureka::RequestFormat;

use crate::cases::{
    BATCH_SIZE, SyntheticInstance, batch, decode_registration, encode_renewal_request, registration, renewal,
    xml_body,
};

pub fn requests(criterion: &mut Criterion) {
    let service = SyntheticInstance { number: 7, apps: 100 };
    let mut group = criterion.benchmark_group("request");
    let request = service.renewal();
    group.bench_function("renewal to bytes of a command", |bencher| {
        bencher.iter(|| encode_renewal_request(black_box(&request)));
    });
    let (app, json, xml) = (service.app(), service.json().into_bytes(), xml_body(service));
    for (name, format, body) in
        [("JSON body", RequestFormat::Json, &json[..]), ("XML body", RequestFormat::Xml, &xml)]
    {
        group.bench_function(name, |bencher| {
            bencher.iter(|| decode_registration(format, black_box(body), &app))
        });
    }
    let command = registration(service);
    group.bench_function("registration to bytes of a command", |bencher| {
        bencher.iter(|| EncodedCommands::single(black_box(&command)));
    });
}

pub fn entries(criterion: &mut Criterion) {
    let services = || (0..BATCH_SIZE).map(|number| SyntheticInstance { number, apps: 100 });
    let batches = [
        ("64 renewals", batch(services().map(renewal), 1)),
        ("64 registrations", batch(services().map(registration), 1)),
    ];
    let mut group = criterion.benchmark_group("decode a log entry");
    group.throughput(Throughput::Elements(BATCH_SIZE as u64));
    for (name, batch) in batches {
        group.bench_function(name, |bencher| bencher.iter(|| black_box(&batch).decode().unwrap()));
    }
}
