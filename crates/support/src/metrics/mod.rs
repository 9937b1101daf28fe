//! Node metrics.
//!
//! [`Metrics`] holds the counters and histograms. It is created once and shared with instrumented code, which
//! updates it without locking or allocating. Each request for `/metrics` builds a [`Scrape`] from it, and adds
//! the gauges that are sampled at that time. This module's only internal dependency is `trace`.

mod counters;
mod declare;
mod histogram;
mod process;
mod requests;
mod scrape;
mod warnings;

pub use counters::{
    AppliedCommands, CacheCounters, FailedProposals, GaugeGuard, Metrics, PageCacheMetrics, ProposalMetrics,
    ReplicatedItems, WebhookCounts, XdsMetrics,
};
pub use histogram::Histogram;
pub use process::ProcessStats;
pub use requests::{DnsQueryCounters, DnsQueryType, DnsResult, HttpMetrics, RouteLabel};
pub use scrape::{ExpositionFormat, LabeledFamily, Scrape};
pub use warnings::{
    CertificateExpiries, CertificateExpiry, RENEWALS_AT_RISK, Warning, WarningKind, Warnings,
};
