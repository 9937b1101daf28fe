//! Faults that need a real kernel: killed and frozen processes, stalled, full and failing disks, clock jumps and
//! network partitions. No live lease may be lost, every dead one must expire, and writes must stay linearizable.
//!
//! - Most tests use a [`trial::Trial`]: clients renew 1,000 short leases on a three-node cluster, fail over when a
//!   node fails, and read from every node. No renewal may get a 404, and no instance may be missing from a read or
//!   be registered twice. A few instances are registered before each fault and never renewed; they must expire on
//!   every node.
//! - Tests of full and failing disks track registrations ([`registration_load`]): in the end, every node must have
//!   every acknowledged one.
//! - [`contended`] checks that the operations of many clients on a few instances are linearizable.
//! - [`topology`] runs the trials and `contended` on more nodes, or mixed with a release.
//!
//! `tests/system/chaos/run.sh` installs the tools and runs these tests, which are otherwise ignored; pass a filter such as
//! `pause::` to run one module. A test fails if a required tool or privilege is missing. Each run prints its seed;
//! set `SEED` to reproduce it. The logs and data of a failed run are retained in `target/chaos`.

mod checker;
mod clock_jump;
mod contended;
mod disk_errors;
pub mod disk_full;
mod disk_stall;
// Only Linux can change the limits of another process.
#[cfg(target_os = "linux")]
mod file_limit;
mod forwarded_renewal;
mod kill;
mod load;
mod network;
mod no_quorum;
mod partition;
mod pause;
mod quorum_alert;
mod recorder;
mod registration_load;
mod rolling_restart;
mod slow_dns;
mod strace;
mod topology;
mod trial;
mod withdrawn;

use std::process::{Command, Output};
use std::time::Duration;

/// The lease duration of every instance.
const LEASE: Duration = Duration::from_secs(LEASE_SECS as u64);
const LEASE_SECS: u32 = 5;

/// Runs a command to its end.
/// The error has the reason why it cannot be run, or its error output if it fails.
pub fn run(words: &[&str]) -> Result<Output, String> {
    let output = Command::new(words[0]).args(&words[1..]).output();
    let output = output.map_err(|error| format!("{}: {error}", words[0]))?;
    if output.status.success() {
        Ok(output)
    } else {
        let errors = String::from_utf8_lossy(&output.stderr);
        Err(format!("{}: {}, {}", words.join(" "), output.status, errors.trim()))
    }
}
