//! Manages the open file limit. Client connections count against it, so they are capped to reserve file
//! descriptors for the log, the state store and peers.

use std::path::PathBuf;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::Config;
use crate::dns;
use crate::raft::LOG_FILE_BYTES;
use crate::storage::{DiskFailures, DiskPart, OutOfFiles};

/// File descriptors reserved for the state, snapshots, peers, Eureka servers and watched files.
const RESERVED_FILES: u64 = 128;
/// The log can grow to this multiple of the snapshot threshold while a snapshot is being written.
const LOGS: u64 = 2;
/// Clients get at least 1/N of the file descriptors, however low the limit is.
const LEAST_SHARE: u64 = 4;
/// How often to probe for file descriptor exhaustion.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Exhaustion is reported after this many consecutive failed probes. Shorter shortages are harmless.
const FAILED_CHECKS: u32 = 3;

/// Raises the soft open file limit to the hard limit, and lowers `max_connections` to fit if necessary.
pub fn limit_connections(mut config: Config) -> Config {
    let Some(limit) = raise_limit() else {
        return config;
    };
    let wanted = config.max_connections;
    let for_dns = config.dns_addr.map_or(0, |_| dns::MAX_CONNECTIONS as u64);
    let reserved = reserved(config.snapshot_log_bytes) + for_dns;
    config.max_connections = connections(wanted, limit, reserved);
    tracing::info!(limit, connections = config.max_connections, "open file limit set");
    if config.max_connections < wanted {
        tracing::warn!(
            "open file limit is {limit}, with {reserved} reserved for the log, state and peers: allowing {} \
             concurrent connections instead of {wanted}; raise the hard limit (LimitNOFILE, ulimit -Hn, container \
             ulimits) or lower max_connections",
            config.max_connections
        );
    }
    config
}

/// Returns the resulting soft limit, or `None` if it is unlimited.
fn raise_limit() -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current == maximum {
        return current;
    }
    match setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        Ok(()) => maximum,
        Err(error) => {
            tracing::warn!(%error, soft = current, hard = maximum, "failed to raise the soft open file limit");
            current
        }
    }
}

fn reserved(snapshot_log_bytes: u64) -> u64 {
    RESERVED_FILES + LOGS * snapshot_log_bytes.div_ceil(LOG_FILE_BYTES as u64)
}

fn connections(wanted: usize, limit: u64, reserved: u64) -> usize {
    let left = limit.saturating_sub(reserved).max(limit / LEAST_SHARE).max(1);
    wanted.min(usize::try_from(left).unwrap_or(usize::MAX))
}

/// Reports sustained file descriptor exhaustion, and clears the report on recovery.
pub async fn watch(data_dir: PathBuf, failures: DiskFailures) {
    let mut in_a_row = 0;
    loop {
        // Opening `/dev/null` does no disk I/O, so it cannot block the runtime.
        match std::fs::File::open("/dev/null") {
            Err(error) if OutOfFiles::from_error(&error).is_some() => {
                in_a_row += 1;
                if in_a_row == FAILED_CHECKS {
                    failures.report(DiskPart::Files, &data_dir, &error);
                }
            }
            Ok(_) | Err(_) => {
                in_a_row = 0;
                failures.clear(DiskPart::Files);
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn clients_get_what_the_node_does_not_need() {
        let reserved = reserved(64 * MIB);
        assert_eq!(reserved, 256);
        assert_eq!(connections(10_000, 1024, reserved), 768);
        assert_eq!(connections(10_000, 1_048_576, reserved), 10_000);
        assert_eq!(connections(100, 1024, reserved), 100);
    }

    #[test]
    fn few_files_are_shared() {
        for (limit, left) in [(256, 64), (20, 5), (1, 1)] {
            assert_eq!(connections(10_000, limit, reserved(64 * MIB)), left, "with a limit of {limit}");
        }
    }
}
