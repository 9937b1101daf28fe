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
mod labelled;
mod process;
mod text_format;
mod warnings;
mod xds;

pub use catalog::encode;
pub use certificates::{CertificateExpiry, Certificates};
pub use counters::{
    AppliedCommands, FailedProposals, GaugeGuard, Metrics, PageReads, Pages, Proposals, ReplicatedItems,
    WebhookCounts,
};
pub use dns::{DnsQuestionType, DnsQuestions, DnsResult};
pub use gauges::{EurekaPeer, Gauges, SelfPreservationScope};
pub use histogram::Histogram;
pub use http::{HttpMetrics, Route};
pub use process::Process;
pub use text_format::Exposition;
pub use warnings::{Warning, WarningKind, Warnings};
pub use xds::XdsMetrics;
