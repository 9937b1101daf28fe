//! The metrics of a node, with their names and help texts.
//!
//! [`Metrics`] has the counters and histograms. It is created once and shared by the code that counts, which
//! needs no lock and no allocation for it. [`Gauges`] are read when `/metrics` is scraped. [`encode`] writes
//! both as text. This module depends on no other except `trace`.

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
