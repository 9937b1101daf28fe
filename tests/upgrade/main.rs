//! Upgrades from a release to the current tree: both versions work in one cluster, a rolling upgrade under load fails no
//! request, and the current version opens the release's data directories and backups.
//!
//! `tests/upgrade/run.sh` builds each release and runs these tests against it; they are ignored otherwise.

#[path = "../harness/mod.rs"]
mod harness;

#[expect(dead_code, reason = "no answer is asked for by its ETag here")]
#[path = "../chaos/client.rs"]
mod client;

mod clients;
mod leadership;
mod mixed;
mod programs;
mod rolling;
mod stored;
mod work;
