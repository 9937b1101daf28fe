//! Derives the openraft configuration from the node's configuration.

use openraft::SnapshotPolicy;

use crate::config::Config;

pub(crate) fn openraft_config(config: &Config) -> Result<openraft::Config, openraft::ConfigError> {
    let settings = openraft::Config {
        cluster_name: config.cluster_name.clone(),
        // Openraft checks five times in each interval whether an election is due. `Consensus::run_heartbeats`
        // sends the heartbeats themselves.
        heartbeat_interval: config.heartbeat_interval_ms,
        enable_heartbeat: false,
        election_timeout_min: config.election_timeout_min_ms,
        election_timeout_max: config.election_timeout_max_ms,
        enable_pre_vote: Some(true),
        // Replicate an entry in parallel with the leader's own disk write.
        broadcast_submitted_on_append: Some(true),
        // A restarted leader must campaign like any other node: its leases would otherwise outlast those of
        // a leader elected in the meantime.
        enable_leader_restore: Some(false),
        max_payload_entries: 4096,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_entries),
        // `Compaction` purges the log instead: openraft would purge the entries after a snapshot that it is
        // still sending.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: config.snapshot_entries + config.snapshot_keep_entries,
        // Safe because a node that lost its disk is admitted only if a majority has the whole log without it.
        // It then receives the log again.
        allow_log_reversion: Some(true),
        ..openraft::Config::default()
    };
    settings.validate()
}
