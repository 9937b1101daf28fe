//! Declares for every setting whether all nodes must agree on it.
//!
//! The pattern in [`Config::shared_values`] is exhaustive, so a new setting does not compile until it is listed. Bind
//! a shared setting and return its value, or ignore a local one under the reason why it may differ.

use std::collections::BTreeMap;

use serde_json::json;

use super::{Config, Webhook};

impl Config {
    /// The settings that must agree, by name, without file paths or passwords.
    ///
    /// These texts are compared across versions, so a changed text needs a new name. Adding a name is safe: it is
    /// compared only among the nodes that report it.
    #[deny(unused_variables)]
    pub fn shared_values(&self) -> BTreeMap<&'static str, String> {
        let Self {
            // Shared: the leader applies its own value to the whole cluster.
            webhook,
            eureka_peer,
            double_leases,
            probe_networks,
            lease_holds,
            floor_max_hold_ms,
            issuer_max_hold_ms,
            self_preservation,
            self_preservation_threshold_percent,
            self_preservation_window_ms,
            self_preservation_longest_hold_ms,
            // Shared: a guarantee holds only if every node provides it.
            bootstrap_requires_all,
            provisional_changes,
            provisional_limit_ms,
            refused_networks,
            ignored_clients,
            tls_client_ca_file,
            heartbeat_interval_ms,
            election_timeout_min_ms,
            election_timeout_max_ms,
            // Shared, but `SettingsExchange` compares the contents, which can change at run time.
            auth_file: _,
            // Shared, but peers with different values reject each other.
            cluster_name: _,
            // Local: the node's identity, and how it became a member.
            node_id: _,
            data_dir: _,
            initial_cluster: _,
            additional_members: _,
            initial_registry: _,
            replaces: _,
            join: _,
            auto_join: _,
            // Local: the lowest value of any node applies to the cluster.
            max_format: _,
            max_registry_bytes: _,
            // Local: listeners and their files. Nodes can serve different networks, or be behind different proxies.
            http_addr: _,
            peer_addr: _,
            peer_listen_addr: _,
            http_advertise: _,
            http_base_path: _,
            cors_origins: _,
            dashboard_links: _,
            tls_cert_file: _,
            tls_key_file: _,
            peer_tls_cert_file: _,
            peer_tls_key_file: _,
            peer_tls_ca_file: _,
            insecure: _,
            dns_addr: _,
            dns_domain: _,
            dns_ttl: _,
            dns_zone_networks: _,
            // Local: limits and tuning, which depend on the machine.
            client_requests_per_second: _,
            client_burst: _,
            max_requests_in_flight: _,
            max_held_requests: _,
            short_deltas: _,
            max_xds_streams: _,
            max_connections: _,
            max_body_bytes: _,
            request_header_timeout_ms: _,
            write_timeout_ms: _,
            replication_timeout_ms: _,
            stop_timeout_ms: _,
            lease_tick_ms: _,
            threads: _,
            snapshot_entries: _,
            snapshot_log_bytes: _,
            snapshot_keep_entries: _,
            state_flush_interval_ms: _,
            history_retention_ms: _,
            history_max_bytes: _,
            // Local: logs and traces.
            audit: _,
            otlp_endpoint: _,
            otlp_sample_one_in: _,
            otlp_service_name: _,
            log_format: _,
            log_filter: _,
            // Not settings.
            uses_single_node_defaults: _,
            source_warnings: _,
            formats: _,
        } = self;
        let mut values = BTreeMap::from([
            ("webhook", unordered(webhook.iter().map(webhook_text))),
            ("eureka_peer", unordered(eureka_peer.iter().map(|peer| unordered(peer.urls.iter())))),
            ("double_leases", double_leases.to_string()),
            ("probe_networks", unordered(probe_networks.iter())),
            ("lease_holds", lease_holds.to_string()),
            ("floor_max_hold_ms", floor_max_hold_ms.to_string()),
            ("issuer_max_hold_ms", issuer_max_hold_ms.to_string()),
            ("self_preservation", self_preservation.to_string()),
            ("self_preservation_threshold_percent", self_preservation_threshold_percent.to_string()),
            ("self_preservation_window_ms", self_preservation_window_ms.to_string()),
            ("self_preservation_longest_hold_ms", self_preservation_longest_hold_ms.to_string()),
            ("provisional_changes", provisional_changes.to_string()),
            ("provisional_limit_ms", provisional_limit_ms.to_string()),
            ("refused_networks", unordered(refused_networks.iter())),
            ("ignored_clients", unordered(ignored_clients.iter())),
            ("tls_client_ca_file", tls_client_ca_file.is_some().to_string()),
            ("heartbeat_interval_ms", heartbeat_interval_ms.to_string()),
            ("election_timeout_min_ms", election_timeout_min_ms.to_string()),
            ("election_timeout_max_ms", election_timeout_max_ms.to_string()),
        ]);
        // It has no effect on a node that never bootstraps.
        if !self.joins_existing_cluster() {
            values.insert("bootstrap_requires_all", bootstrap_requires_all.to_string());
        }
        values
    }
}

fn webhook_text(webhook: &Webhook) -> String {
    let Webhook {
        url,
        url_suffix,
        events,
        format,
        applications,
        include_secrets,
        secret_file,
        token_file,
        ca_file: _,
        proxy_url: _,
    } = webhook;
    let applications = unordered(applications.iter());
    let has_credentials = [secret_file.is_some(), token_file.is_some()];
    format!("{url}{url_suffix} {events:?} {format:?} {applications} {include_secrets} {has_credentials:?}")
}

fn unordered(items: impl Iterator<Item = impl ToString>) -> String {
    let mut items: Vec<String> = items.map(|item| item.to_string()).collect();
    items.sort_unstable();
    json!(items).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::config;

    #[test]
    fn bootstrap_setting_is_compared_only_on_nodes_that_can_bootstrap() {
        assert!(config().shared_values().contains_key("bootstrap_requires_all"));
        let joining = Config { auto_join: true, ..config() };
        assert!(!joining.shared_values().contains_key("bootstrap_requires_all"));
    }
}
