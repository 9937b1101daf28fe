//! Evaluates the health of the cluster and its applications. The API, dashboard, CLI, metrics and webhooks all present this one
//! evaluation.
//!
//! Everything except [`HealthMonitor`] is a pure function of typed input. `steady` selects the instances to
//! decode; `scan` classifies them; `availability`, `failure_domains`, `configuration` and `cluster` turn conditions into
//! alerts; `evaluation` joins those with the replicated acknowledgments and silences; and `notifier` reconciles the records
//! with the result. `quorum` decides on the one alert that cannot be recorded.
//!
//! Limits apply only when alerts are displayed, never while they are evaluated.

mod alert;
mod availability;
mod cluster;
mod configuration;
mod evaluation;
mod failure_domains;
mod health_checks;
pub(crate) mod holds;
mod monitor;
mod notifier;
mod overview;
mod quorum;
pub(crate) mod reachability;
mod recovery;
pub(crate) mod scan;
mod steady;
#[cfg(test)]
mod tests;

pub(crate) use alert::{Alert, AlertKind, MAX_KEY_BYTES, application_silence_key, is_shell_safe, plural};
pub(crate) use evaluation::Evaluation;
pub(crate) use monitor::HealthMonitor;
pub(crate) use quorum::{QuorumNotifier, QuorumState};
pub(crate) use recovery::QUORUM_RESTORED;
