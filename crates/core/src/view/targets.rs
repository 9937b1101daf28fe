//! The page of Prometheus targets.

use std::mem::take;

use super::fragments::{FragmentCache, FragmentKind, FragmentList};
use super::page::{Page, PageEncoding, PageFrame};
use super::{AppView, NamedInstance};
use crate::eureka::{TextSink, prometheus_target};
use crate::registry::{AppName, Registration};

/// The JSON array of the selected instances of `applications`, for Prometheus' `http_sd_configs`.
///
/// Its fragments are always cached compressed, because the text is larger than the registry, and is fetched rarely.
/// This may encode every instance, so call it from a blocking thread.
pub fn prometheus_targets<'v>(
    applications: impl Iterator<Item = &'v AppView>,
    is_selected: impl Fn(&AppName, &Registration) -> bool,
    accepts_gzip: bool,
) -> Page {
    let kind = FragmentKind::PrometheusTargets;
    let mut list = FragmentList::new(kind, PageEncoding::Deflated);
    // The instances of adjacent partitions that are only partly selected. They compress better together.
    let mut unshared = Vec::new();
    for app in applications {
        for partition in app.partitions() {
            let instances = || partition.entries().map(|(id, instance)| (app.name(), id, &**instance));
            let matches = |(app, _, instance): &NamedInstance<'_>| is_selected(app, instance.registration());
            if instances().all(|named| matches(&named)) {
                push_unshared(&mut list, take(&mut unshared));
                list.push(partition.fragments(), |out| encode(instances(), out));
            } else {
                unshared.extend(instances().filter(matches));
            }
        }
    }
    push_unshared(&mut list, unshared);
    let frame = PageFrame { format: kind.format(), header: b"[".to_vec(), trailer: b"]".to_vec() };
    // Coalescing also lets the server count what a slow client retains.
    frame.coalesced(list.finish(), &[]).0.for_client(accepts_gzip)
}

fn push_unshared(list: &mut FragmentList, instances: Vec<NamedInstance<'_>>) {
    if !instances.is_empty() {
        list.push(&FragmentCache::default(), |out| encode(instances.into_iter(), out));
    }
}

fn encode<'v>(instances: impl Iterator<Item = NamedInstance<'v>>, out: &mut dyn TextSink) {
    for (position, (app, id, instance)) in instances.enumerate() {
        let buffer = out.buffer();
        if position > 0 {
            buffer.push(b',');
        }
        prometheus_target(app, id, instance.registration(), buffer);
    }
}
