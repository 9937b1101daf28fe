//! Integration tests against clusters of real processes on localhost. They check the cluster's guarantees
//! when nodes are killed, paused, replaced or upgraded, and cover the CLI, metrics, ACLs, TLS and
//! replication.
//!
//! Run all tests with `cargo test --test cluster`, or one module with `cargo test --test cluster renewals::`.
//! A failing test prints the tail of each node's log.

#[path = "../harness/mod.rs"]
mod harness;

mod acknowledged;
mod actuator;
mod alerts;
mod allocator;
mod backup;
mod bench;
mod cancellations;
mod client_timeouts;
mod clients;
mod commands;
mod damaged;
mod dashboard;
mod deployments;
mod dev;
mod deviation;
mod dns;
mod drain;
mod drain_faults;
mod drain_peers;
mod drop_in;
mod eureka_peers;
mod few_files;
mod forgotten;
mod free_ports;
mod from_eureka;
mod full_disk;
mod given_up;
mod hold;
mod identity;
mod import;
mod lanes;
mod long_poll;
mod many_readers;
mod membership;
mod metrics;
mod mistakes;
mod no_quorum;
mod paused;
mod probes;
mod read_your_writes;
mod readers;
mod recover;
mod renewals;
mod repair;
mod replace;
mod replication;
mod restart;
mod run;
#[path = "../../crates/support/src/tls/samples.rs"]
mod samples;
mod secured;
mod self_preservation;
mod sites;
mod slow_link;
mod snapshot;
mod start_errors;
mod stop;
mod supervised;
mod surface;
mod terminal_output;
mod traces;
mod troubles;
mod two_voters;
mod upgrade;
mod watch;
mod watching;
mod webhooks;
mod xds;
