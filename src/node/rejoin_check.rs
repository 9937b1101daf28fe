//! Warns if this node's configuration would not lead it back to its cluster after a disk loss.
//!
//! A running node takes its peers from the log, so stale lists go unnoticed until its data directory is empty. One
//! current member is enough to find the others, so an ordinary replacement raises no warning.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rs_registry_support::metrics::WarningKind;

use crate::config::Config;
use crate::context::NodeContext;
use crate::raft::NodeId;
use crate::raft::admission_decision::BootstrapNodes;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Peer addresses by node ID.
type Members = BTreeMap<NodeId, String>;

/// Maintains the node warning, and logs each new text. Runs until dropped.
pub(super) async fn warn_about_stale_lists(node: Arc<NodeContext>) {
    let NodeContext { config, consensus, metrics, .. } = &*node;
    let mut previous = None;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        // Until then, the membership may be an earlier one.
        if !consensus.caught_up() || !consensus.addresses().is_written() {
            continue;
        }
        let status = consensus.status();
        let members = status.nodes.into_iter().map(|(id, node)| (id, node.peer_addr)).collect();
        let warning = rejoin_warning(config, members, status.voters.len());
        if warning == previous {
            continue;
        }
        if let Some(text) = &warning {
            tracing::warn!("{text}");
        }
        metrics.warnings.set(WarningKind::MemberList, "initial_cluster", warning.clone());
        previous = warning;
    }
}

fn rejoin_warning(config: &Config, mut others: Members, voters: usize) -> Option<String> {
    others.remove(&config.node_id);
    if others.is_empty() {
        return None;
    }
    let lists_a_member =
        config.known_members().any(|(id, listed)| others.get(id).is_some_and(|addr| addr == listed.as_str()));
    let consequence =
        if BootstrapNodes::from_config(config).is_some_and(|nodes| nodes.can_split_cluster(voters)) {
            "could bootstrap a second cluster"
        } else if !lists_a_member {
            "would not find its cluster by itself"
        } else {
            return None;
        };
    Some(format!("after a disk loss, this node {consequence}; {}", remedy(config, others)))
}

fn remedy(config: &Config, mut others: Members) -> String {
    let has_stale_address = config
        .initial_cluster
        .iter()
        .any(|(id, listed)| others.get(id).is_some_and(|addr| addr != listed.as_str()));
    if has_stale_address {
        others.insert(config.node_id, config.peer_addr.to_string());
        let list = format_members(&others);
        return format!(
            "replace its member lists with this line, and restart it: initial_cluster = \"{list}\""
        );
    }
    others.retain(|id, _| !config.initial_cluster.contains_key(id));
    let list = format_members(&others);
    format!(
        "restart it with this at the top of its configuration, where `init` and the Helm chart add it for you: \
         additional_members = \"{list}\""
    )
}

fn format_members(members: &Members) -> String {
    let members: Vec<String> = members.iter().map(|(id, addr)| format!("{id}={addr}")).collect();
    members.join(",")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::InitialCluster;

    const THREE: &str = "1=a:1,2=b:1,3=c:1";

    fn config(initial_cluster: &str, join: bool) -> Config {
        Config {
            peer_addr: "a:1".parse().unwrap(),
            initial_cluster: initial_cluster.parse().unwrap(),
            join,
            ..Config::single_node(Path::new("data"))
        }
    }

    fn warning(config: &Config, voters: &str) -> Option<String> {
        let voters: InitialCluster = voters.parse().unwrap();
        rejoin_warning(
            config,
            voters.iter().map(|(id, addr)| (*id, addr.to_string())).collect(),
            voters.len(),
        )
    }

    #[test]
    fn lists_that_still_work_raise_no_warning() {
        for (listed, join, voters) in [
            ("1=a:1", false, "1=a:1"),
            (THREE, false, THREE),
            (THREE, false, "1=a:1"),
            (THREE, false, "1=a:1,2=b:1,7=g:1"),
            (THREE, false, "1=a:1,2=b:1,3=moved:1"),
            (THREE, false, "1=a:1,2=b:1,3=c:1,4=d:1,5=e:1"),
            (THREE, true, "1=a:1,2=b:1,3=c:1,4=d:1,5=e:1,6=f:1,7=g:1"),
        ] {
            assert_eq!(warning(&config(listed, join), voters), None, "{listed} in {voters}");
        }
    }

    #[test]
    fn the_printed_line_ends_the_warning() {
        for (listed, join, voters, consequence) in [
            ("1=a:1", false, THREE, "second cluster"),
            ("1=a:1", true, THREE, "not find"),
            (THREE, false, "1=a:1,2=b:1,3=c:1,4=d:1,5=e:1,6=f:1,7=g:1", "second cluster"),
            (THREE, false, "1=a:1,4=b:1,5=c:1", "not find"),
            (THREE, false, "1=a:1,2=x:1,3=y:1", "not find"),
        ] {
            let mut config = config(listed, join);
            let text = warning(&config, voters).unwrap_or_else(|| panic!("{listed} in {voters}"));
            assert!(text.contains(consequence), "{text}");
            let list = text.split('"').nth(1).unwrap().parse().unwrap();
            if text.contains("additional_members =") {
                config.additional_members = Some(list);
            } else {
                config.initial_cluster = list;
            }
            assert_eq!(warning(&config, voters), None, "{text}");
        }
    }
}
