//! Operator endpoints: health checks, metrics, the dashboard and the admin API.

mod actuator;
pub mod alerts;
mod applications;
mod backup;
mod cluster;
mod dashboard;
pub mod dashboard_feed;
mod eureka_peers;
pub mod events;
pub mod handlers;
mod instances;
mod lanes;
mod membership;
mod overrides;
mod probes;
mod prometheus;
mod readers;
mod self_preservation;
mod sign_out;
mod troubles;
