//! Integration tests against clusters of real processes on localhost. They check the cluster's guarantees
//! when nodes are killed, paused, replaced or upgraded, and cover the CLI, metrics, ACLs, TLS and
//! replication.
//!
//! Run all tests with `cargo test -p rs-registry-suites --test cluster`, or one module with `cargo test -p rs-registry-suites --test cluster drain::`.
//! A failing test prints the tail of each node's log.

mod abandoned_writes;
mod acknowledged;
mod alerts;
mod allocator;
mod backup;
mod bench;
mod cli_conventions;
mod cli_output;
mod commands;
mod dashboard;
mod data_loss;
mod deployments;
mod dev;
mod divergence;
mod dns;
mod drain;
mod drain_faults;
mod eureka_peers;
mod file_limit;
mod from_eureka;
mod full_disk;
mod history;
mod identity;
mod import;
mod lanes;
mod lease_holds;
mod many_readers;
mod member_lists;
mod membership;
mod metrics;
mod no_quorum;
mod overload;
mod probes;
mod provisional;
mod quota;
mod read_your_writes;
mod readers;
mod recover;
mod repair;
mod replacement_advice;
mod replication;
mod run;
mod secured;
mod self_preservation;
mod setup;
mod single_node;
mod sites;
mod slow_link;
mod snapshot;
mod stalled_log;
mod start_errors;
mod surface;
mod systemd;
mod traces;
mod two_voters;
mod upgrade;
mod url_options;
mod watch;
mod webhooks;
mod workers;
mod xds;
