//! Upgrade tests. The current version opens the recorded data of every release. With the previous release, it also runs
//! in one cluster, and a rolling upgrade or rollback under load fails no requests.
//!
//! `tests/upgrade/run.sh` builds the previous release and runs these tests; they are ignored otherwise.

mod commands;
mod init_files;
mod mixed;
mod recorded;
mod recording;
mod requests;
mod rollback;
mod rolling;
mod versions;
