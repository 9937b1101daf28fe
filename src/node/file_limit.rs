//! Manages the open file limit. Client connections count against it, so they are capped to reserve file
//! descriptors for the log, the state store and peers.

use std::path::PathBuf;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::Config;
use crate::dns;
use crate::leases::probes;
use crate::raft::LOG_FILE_BYTES;
use crate::storage::{DiskFailures, DiskPart, FdExhaustion};

/// File descriptors reserved for the state, snapshots, peers, Eureka servers and watched files.
const RESERVED_FILES: u64 = 128;
/// The log can grow to this multiple of the snapshot threshold while a snapshot is being written.
const LOG_GROWTH_FACTOR: u64 = 2;
/// Clients get at least 1/N of the file descriptors, however low the limit is.
const MIN_CLIENT_SHARE_DIVISOR: u64 = 4;
/// Soft limits to try on macOS, which reports an unlimited hard limit but can reject a soft limit above
/// `kern.maxfilesperproc`. That value is at least 10,240.
const FALLBACK_LIMITS: [u64; 3] = [61_440, 24_576, 10_240];
/// How often to probe for file descriptor exhaustion.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Exhaustion is reported after this many consecutive failed probes. Shorter shortages are harmless.
const FAILURE_THRESHOLD: u32 = 3;

/// Raises the soft open file limit to the hard limit, and lowers `max_connections` to fit if necessary.
pub(crate) fn limit_connections(mut config: Config) -> Config {
    let Some(limit) = raise_limit() else {
        return config;
    };
    let configured = config.max_connections;
    let dns_files = config.dns_addr.map_or(0, |_| dns::MAX_CONNECTIONS as u64);
    let probe_files = if config.probe_networks.enables_probes() {
        probes::max_connections(limit, configured).into()
    } else {
        0
    };
    let reserved = reserved(config.snapshot_log_bytes) + dns_files + probe_files;
    config.max_connections = connection_limit(configured, limit, reserved);
    tracing::info!(limit, connections = config.max_connections, "open file limit set");
    if config.max_connections < configured {
        tracing::warn!(
            "open file limit is {limit}, with {reserved} reserved for the log, state and peers: allowing {} \
             concurrent connections instead of {configured}; raise the hard limit (LimitNOFILE, ulimit -Hn, container \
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
    match set_highest_accepted_limit(current, maximum, |current| {
        setrlimit(Resource::Nofile, Rlimit { current, maximum })
    }) {
        Ok(limit) => limit,
        Err(error) => {
            tracing::warn!(
                %error,
                soft = current,
                hard = maximum,
                "failed to raise the soft open file limit"
            );
            current
        }
    }
}

/// Tries the hard limit, then each fallback between the soft and hard limits. `None` means unlimited.
fn set_highest_accepted_limit<E>(
    soft: Option<u64>,
    hard: Option<u64>,
    set: impl Fn(Option<u64>) -> Result<(), E>,
) -> Result<Option<u64>, E> {
    set(hard).map(|()| hard).or_else(|error| {
        let useful = soft.unwrap_or(u64::MAX)..hard.unwrap_or(u64::MAX);
        let mut fallbacks = FALLBACK_LIMITS.into_iter().filter(|limit| useful.contains(limit)).map(Some);
        fallbacks.find(|limit| set(*limit).is_ok()).ok_or(error)
    })
}

fn reserved(snapshot_log_bytes: u64) -> u64 {
    RESERVED_FILES + LOG_GROWTH_FACTOR * snapshot_log_bytes.div_ceil(LOG_FILE_BYTES as u64)
}

fn connection_limit(configured: usize, limit: u64, reserved: u64) -> usize {
    let available = limit.saturating_sub(reserved).max(limit / MIN_CLIENT_SHARE_DIVISOR).max(1);
    configured.min(usize::try_from(available).unwrap_or(usize::MAX))
}

/// Reports sustained file descriptor exhaustion, and clears the report on recovery.
pub(crate) async fn monitor_exhaustion(data_dir: PathBuf, failures: DiskFailures) {
    let mut consecutive_failures = 0;
    loop {
        // Opening `/dev/null` does no disk I/O, so it cannot block the runtime.
        match std::fs::File::open("/dev/null") {
            Err(error) if FdExhaustion::from_error(&error).is_some() => {
                consecutive_failures += 1;
                if consecutive_failures == FAILURE_THRESHOLD {
                    failures.report(DiskPart::Files, &data_dir, &error);
                }
            }
            Ok(_) | Err(_) => {
                consecutive_failures = 0;
                failures.clear(DiskPart::Files);
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn falls_back_if_the_kernel_rejects_the_hard_limit() {
        let kernel =
            |cap| move |limit: Option<u64>| if limit.is_some_and(|it| it <= cap) { Ok(()) } else { Err(()) };
        assert_eq!(
            set_highest_accepted_limit(Some(256), Some(500_000), kernel(1_000_000)),
            Ok(Some(500_000))
        );
        assert_eq!(set_highest_accepted_limit(Some(256), None, kernel(30_000)), Ok(Some(24_576)));
        assert_eq!(
            set_highest_accepted_limit(Some(28_000), None, kernel(30_000)),
            Err(()),
            "the limit must not be lowered"
        );
    }

    const MIB: u64 = 1 << 20;

    #[test]
    fn connections_are_capped_at_unreserved_descriptors() {
        let reserved = reserved(64 * MIB);
        assert_eq!(reserved, 256);
        assert_eq!(connection_limit(10_000, 1024, reserved), 768);
        assert_eq!(connection_limit(10_000, 1_048_576, reserved), 10_000);
        assert_eq!(connection_limit(100, 1024, reserved), 100);
    }

    #[test]
    fn clients_get_a_minimum_share_of_a_low_limit() {
        for (limit, available) in [(256, 64), (20, 5), (1, 1)] {
            assert_eq!(
                connection_limit(10_000, limit, reserved(64 * MIB)),
                available,
                "with a limit of {limit}"
            );
        }
    }
}
