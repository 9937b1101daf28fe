//! Benchmarks against a real three-node cluster. Timings depend on the machine and never fail a test, but
//! incorrect responses do. Run one benchmark at a time:
//!
//! `cargo test --profile bench --test figures -- --ignored --nocapture NAME`
//!
//! `FIGURES_FLAGS` passes space-separated flags to all nodes. Each benchmark documents its other settings.

mod client;
mod figure;
mod fleet;
mod latency;
mod load;
mod probe;
mod tally;

mod catch_up;
mod churn;
mod disk;
mod elections_under_load;
mod expiry_lateness;
mod failover;
mod graceful_stop;
mod held_readers;
mod mass_expiry;
mod quorum_return;
mod start_up;
mod watchers;
mod xds_streams;
