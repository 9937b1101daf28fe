//! Range checks for numeric settings.

use std::ops::RangeInclusive;

use rs_registry_core::eureka::MAX_DOCUMENT_BYTES;

use super::{Config, ConfigViolation, GIB, MIB};

/// A numeric setting and its allowed range.
pub(crate) struct BoundedSetting {
    pub key: &'static str,
    value: u64,
    pub range: RangeInclusive<u64>,
}

impl Config {
    /// All range-checked settings. A test fails if a numeric setting is neither listed here nor exempted.
    pub(crate) fn bounded_settings(&self) -> impl Iterator<Item = BoundedSetting> {
        let ranges = [
            ("node_id", self.node_id, 1..=u64::MAX),
            ("heartbeat_interval_ms", self.heartbeat_interval_ms, 10..=10_000),
            ("election_timeout_min_ms", self.election_timeout_min_ms, 30..=60_000),
            ("election_timeout_max_ms", self.election_timeout_max_ms, 31..=120_000),
            ("snapshot_entries", self.snapshot_entries, 100..=100_000_000),
            ("snapshot_log_bytes", self.snapshot_log_bytes, 32 * MIB..=64 * GIB),
            ("snapshot_keep_entries", self.snapshot_keep_entries, 0..=100_000_000),
            ("state_flush_interval_ms", self.state_flush_interval_ms, 10..=600_000),
            ("history_retention_ms", self.history_retention_ms, 0..=3650 * 86_400_000),
            ("history_max_bytes", self.history_max_bytes, 0..=4 * GIB),
            ("lease_tick_ms", self.lease_tick_ms, 10..=250),
            ("self_preservation_threshold_percent", self.self_preservation_threshold_percent.into(), 1..=99),
            ("self_preservation_window_ms", self.self_preservation_window_ms, 100..=3_600_000),
            ("self_preservation_longest_hold_ms", self.self_preservation_longest_hold_ms, 1000..=86_400_000),
            ("provisional_limit_ms", self.provisional_limit_ms, 1000..=86_400_000),
            ("floor_max_hold_ms", self.floor_max_hold_ms, 0..=86_400_000),
            ("issuer_max_hold_ms", self.issuer_max_hold_ms, 1000..=7 * 86_400_000),
            ("write_timeout_ms", self.write_timeout_ms, 50..=60_000),
            ("replication_timeout_ms", self.replication_timeout_ms, 10..=60_000),
            ("dns_ttl", self.dns_ttl.into(), 0..=86_400),
            ("threads", self.threads as u64, 1..=1024),
            ("max_connections", self.max_connections as u64, 1..=1_000_000),
            ("max_requests_in_flight", self.max_requests_in_flight as u64, 1..=1_000_000),
            ("max_held_requests", self.max_held_requests as u64, 0..=1_000_000),
            ("max_xds_streams", self.max_xds_streams as u64, 0..=1_000_000),
            ("max_registry_bytes", self.max_registry_bytes, MIB..=1024 * GIB),
            ("max_body_bytes", self.max_body_bytes as u64, 1024..=MAX_DOCUMENT_BYTES as u64),
            ("request_header_timeout_ms", self.request_header_timeout_ms, 10..=600_000),
            ("otlp_sample_one_in", self.otlp_sample_one_in, 1..=1_000_000_000),
            ("stop_timeout_ms", self.stop_timeout_ms, 10..=600_000),
        ];
        ranges.into_iter().map(|(key, value, range)| BoundedSetting { key, value, range })
    }

    pub(super) fn check_ranges(&self) -> Result<(), ConfigViolation> {
        // Such a value most likely lacks its unit, and would delete the history.
        for (key, value, min, example) in [
            ("history_retention_ms", self.history_retention_ms, 1000, "1s; add a unit, as in 30d"),
            ("history_max_bytes", self.history_max_bytes, MIB, "1MiB; add a unit, as in 256MiB"),
        ] {
            if (1..min).contains(&value) {
                let problem = format!("{value} is below {example}, or use 0 to disable the history");
                return Err(ConfigViolation { key, problem });
            }
        }
        match self.bounded_settings().find(|number| !number.range.contains(&number.value)) {
            Some(BoundedSetting { key, value, range }) => Err(ConfigViolation {
                key,
                problem: format!("{value} is out of range; must be {} to {}", range.start(), range.end()),
            }),
            None => Ok(()),
        }
    }

    pub(super) fn check_election(&self) -> Result<(), ConfigViolation> {
        // An election starts no earlier than the leader lease (which is longer than the minimum election
        // timeout) plus that timeout after the last heartbeat. If fewer than three heartbeats fit into that
        // period, a single lost packet could trigger an election.
        let min_ms = self.heartbeat_interval_ms * 3 / 2;
        if self.election_timeout_min_ms < min_ms {
            let problem = format!(
                "{} is below {min_ms} (1.5 times heartbeat_interval_ms)",
                self.election_timeout_min_ms
            );
            return Err(ConfigViolation { key: "election_timeout_min_ms", problem });
        }
        if self.election_timeout_max_ms <= self.election_timeout_min_ms {
            let problem = format!(
                "{} must be greater than election_timeout_min_ms ({})",
                self.election_timeout_max_ms, self.election_timeout_min_ms
            );
            return Err(ConfigViolation { key: "election_timeout_max_ms", problem });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::config::sources::{ValueSyntax, settings};
    use crate::config::tests::config;

    /// Numeric settings that accept any value.
    const UNBOUNDED_SETTINGS: [&str; 4] =
        ["replaces", "client_requests_per_second", "client_burst", "max_format"];

    #[test]
    fn every_numeric_setting_is_bounded_or_exempt() {
        let config = config();
        let bounded_settings: Vec<&str> = config.bounded_settings().map(|number| number.key).collect();
        for setting in settings().get_arguments() {
            let key = setting.get_id().as_str();
            let is_number = matches!(ValueSyntax::of(setting), ValueSyntax::Number(_));
            let is_listed = bounded_settings.contains(&key) || UNBOUNDED_SETTINGS.contains(&key);
            assert_eq!(
                is_listed,
                is_number,
                "add {key} to the ranges in {}, or exempt it in this test",
                file!()
            );
        }
    }
}
