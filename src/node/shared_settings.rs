//! Exchanges digests of the settings that must agree on all nodes, and the public keys of dashboard sessions.
//!
//! Each node compares itself with the others, and publishes a warning for each setting in which it deviates. A
//! difference never blocks anything. Digests cover no file path or password, and are sent only to peers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ring::digest::{SHA256, digest};
use rs_registry_support::input::Watched;
use rs_registry_support::metrics::{Warning, WarningKind};
use rs_registry_support::runtime::blocking;
use tokio::time::{Instant, sleep};

use crate::auth::Accounts;
use crate::config::Config;
use crate::context::NodeContext;
use crate::peers::SharedSettings;
use crate::raft::NodeId;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A rolling change may take this long before a difference becomes a warning.
const ROLLOUT_GRACE: Duration = Duration::from_secs(15 * 60);
/// Its digest is empty on a node without authentication.
const AUTH_FILE: &str = "auth_file";

type Digests = BTreeMap<String, Vec<u8>>;

pub(super) struct SettingsExchange {
    node: Arc<NodeContext>,
    /// Without the auth file, which can change.
    digests: Digests,
    accounts: Option<Watched<Accounts>>,
    keys_file: PathBuf,
}

impl SettingsExchange {
    /// Publishes this node's settings. Call it before serving peers.
    pub(super) fn new(node: Arc<NodeContext>, accounts: Option<Watched<Accounts>>) -> Self {
        let keys_file = node.config.data_dir.join("issuers/sessions.key");
        if let Some(accounts) = &accounts {
            accounts.current().session_keys.load(&keys_file);
        }
        let exchange = Self { digests: digests(&node.config), accounts, keys_file, node };
        exchange.publish();
        exchange
    }

    /// Runs until dropped.
    pub(super) async fn run(self) {
        let NodeContext { config, peers, metrics, .. } = &*self.node;
        let mut detector = DriftDetector::default();
        loop {
            sleep(CHECK_INTERVAL).await;
            let mut nodes = BTreeMap::from([(config.node_id, self.publish())]);
            let mut session_keys = BTreeMap::new();
            let mut descriptions = peers.descriptions();
            for id in peers.ids() {
                let settings = descriptions.remove(&id).map(|description| description.settings);
                session_keys.insert(id, settings.as_ref().map(|settings| settings.session_key.clone()));
                nodes.extend(settings.map(|settings| (id, settings.digests)));
            }
            metrics.warnings.replace(&WarningKind::DRIFT, detector.check(config.node_id, &nodes));
            if let Some(accounts) = self.accounts.as_ref().map(Watched::current) {
                accounts.session_keys.update_peers(session_keys);
                self.store_session_keys(accounts).await;
            }
        }
    }

    fn publish(&self) -> Digests {
        let accounts = self.accounts.as_ref().map(Watched::current);
        let mut digests = self.digests.clone();
        digests.insert(
            AUTH_FILE.to_owned(),
            accounts.as_ref().map(|accounts| accounts.digest.clone()).unwrap_or_default(),
        );
        let session_key = accounts.map(|accounts| accounts.session_keys.public_key()).unwrap_or_default();
        let settings = SharedSettings { digests: digests.clone(), session_key };
        self.node.peers.update_local_status(|status| status.settings = settings);
        digests
    }

    async fn store_session_keys(&self, accounts: Arc<Accounts>) {
        if accounts.sign_in_options().next().is_none() {
            return;
        }
        let file = self.keys_file.clone();
        // This is retried, and a failing disk has its own alert.
        if let Err(error) = blocking(move || accounts.session_keys.store(&file)).await.flatten() {
            tracing::debug!(%error, "session keys were not stored");
        }
    }
}

fn digests(config: &Config) -> Digests {
    let values = config.shared_values().into_iter();
    values.map(|(name, text)| (name.to_owned(), digest(&SHA256, text.as_bytes()).as_ref().to_vec())).collect()
}

#[derive(Default)]
struct DriftDetector {
    differs_since: BTreeMap<String, Instant>,
}

impl DriftDetector {
    /// The most common value is the reference, and the lowest node ID breaks a tie. Authentication always wins over none.
    fn check(&mut self, local_id: NodeId, nodes: &BTreeMap<NodeId, Digests>) -> Vec<Warning> {
        let previous = std::mem::take(&mut self.differs_since);
        let mut warnings = Vec::new();
        for (setting, own) in &nodes[&local_id] {
            let values = || nodes.iter().filter_map(|(id, digests)| Some((*id, digests.get(setting)?)));
            let votes = |value: &Vec<u8>| values().filter(|(_, other)| *other == value).count();
            let reference =
                values().max_by_key(|(id, value)| (!value.is_empty(), votes(value), Reverse(*id)));
            let Some((other_id, _)) = reference.filter(|(_, value)| *value != own) else { continue };

            let since = previous.get(setting).copied().unwrap_or_else(Instant::now);
            self.differs_since.insert(setting.clone(), since);
            let mut text = format!("node {local_id} differs from node {other_id} in {setting}");
            let kind = if own.is_empty() {
                text = format!(
                    "node {local_id} has no {setting}, so it gives any client full access, unlike node {other_id}"
                );
                WarningKind::Unprotected
            } else if since.elapsed() < ROLLOUT_GRACE {
                WarningKind::RecentDrift
            } else {
                WarningKind::LastingDrift
            };
            warnings.push(Warning { kind, subject: setting.clone(), text });
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigFlags;

    /// The warning of node 1, given each node's digest.
    fn check(detector: &mut DriftDetector, digests: &[&str]) -> Option<WarningKind> {
        let nodes =
            (1..).zip(digests).map(|(id, digest)| (id, [(AUTH_FILE.to_owned(), (*digest).into())].into()));
        let without_the_setting = (9, Digests::new());
        detector.check(1, &nodes.chain([without_the_setting]).collect()).pop().map(|warning| warning.kind)
    }

    #[test]
    fn probe_networks_are_compared_in_any_order() {
        let digests_with = |networks: &str| {
            let flags = ConfigFlags::from_pairs([("probe_networks", networks)]);
            digests(&Config::load(&flags, None, []).unwrap())
        };
        assert_eq!(digests_with("private,100.64.0.0/10"), digests_with("100.64.0.0/10,private"));
        assert_ne!(digests_with("private,100.64.0.0/10"), digests_with("private"));
    }

    #[tokio::test(start_paused = true)]
    async fn the_deviating_node_warns_once_a_rollout_should_be_over() {
        let detector = &mut DriftDetector::default();
        assert_eq!(check(detector, &["a", "b", "b"]), Some(WarningKind::RecentDrift));
        tokio::time::advance(ROLLOUT_GRACE).await;
        assert_eq!(check(detector, &["a", "b", "b"]), Some(WarningKind::LastingDrift));
        for agreeing in [&["a", "a", "b"][..], &["a", "b"], &["a", "", ""], &["", "", ""]] {
            assert_eq!(check(detector, agreeing), None, "{agreeing:?}");
        }
        assert_eq!(check(detector, &["c", "b", "b"]), Some(WarningKind::RecentDrift));
        assert_eq!(check(detector, &["", "", "a"]), Some(WarningKind::Unprotected));
    }
}
