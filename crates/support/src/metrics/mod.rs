//! Node metrics, including their names and help texts.
//!
//! [`Metrics`] holds the counters and histograms. It is created once and shared with instrumented code, which
//! updates it without locking or allocating. [`Gauges`] are sampled when `/metrics` is scraped. [`encode`]
//! renders both as text. This module's only internal dependency is `trace`.

mod catalog;
mod certificates;
mod counters;
mod dns;
mod gauges;
mod histogram;
mod http;
mod labeled;
mod process;
mod text_format;
mod warnings;
mod xds;

pub use catalog::encode;
pub use certificates::{CertificateExpiries, CertificateExpiry};
pub use counters::{
    AppliedCommands, CacheCounters, FailedProposals, GaugeGuard, Metrics, PageCacheMetrics, ProposalMetrics,
    ReplicatedItems, WebhookCounts,
};
pub use dns::{DnsQueryCounters, DnsQueryType, DnsResult};
pub use gauges::{EurekaPeerGauges, Gauges, SelfPreservationScope};
pub use histogram::Histogram;
pub use http::{HttpMetrics, RouteLabel};
pub use process::ProcessStats;
pub use text_format::ExpositionFormat;
pub use warnings::{Warning, WarningKind, Warnings};
pub use xds::XdsMetrics;
