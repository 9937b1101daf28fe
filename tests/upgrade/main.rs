//! Upgrade tests from each release to the current tree: mixed-version clusters work, a rolling upgrade under
//! load fails no requests, and the current version opens the release's data directories and backups.
//!
//! `tests/upgrade/run.sh` builds each release and runs these tests against it; they are ignored otherwise.

mod init_files;
mod mixed;
mod requests;
mod rolling;
mod stored;
mod versions;
