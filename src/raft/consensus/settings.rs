//! The settings of openraft, made of this program's.

use openraft::SnapshotPolicy;

use crate::config::Config;

/// # Errors
/// If the settings contradict each other.
pub fn of(config: &Config) -> Result<openraft::Config, openraft::ConfigError> {
    let settings = openraft::Config {
        cluster_name: config.cluster_name.clone(),
        // Openraft checks five times in each interval whether an election is due. `Consensus::keep_heartbeat` sends the
        // heartbeats themselves.
        heartbeat_interval: config.heartbeat_interval_ms,
        enable_heartbeat: false,
        election_timeout_min: config.election_timeout_min_ms,
        election_timeout_max: config.election_timeout_max_ms,
        enable_pre_vote: Some(true),
        // Followers write an entry while the leader's own write is still on its way.
        broadcast_submitted_on_append: Some(true),
        // A restarted leader stands for election like anyone else: its leases would otherwise
        // outlast those of the leader elected meanwhile.
        enable_leader_restore: Some(false),
        max_payload_entries: 4096,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_entries),
        // `Compaction` purges the log instead: openraft would purge the entries after a snapshot that it is still sending.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: config.snapshot_entries + config.snapshot_keep_entries,
        // A node that has lost its disk is admitted only when a majority has the whole log without it, and then gets
        // the log anew.
        allow_log_reversion: Some(true),
        ..openraft::Config::default()
    };
    settings.validate()
}
