//! Partitions the leader from its peers but not from clients, both symmetrically and in each direction.

use std::time::Duration;

use super::LEASE;
use super::network::NamespaceNetwork;
use super::topology::node_count;
use super::trial::Trial;

/// Longer than a node may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn leader_is_partitioned() {
    partition_leader("leader cut off both ways", true, true);
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn messages_from_the_leader_are_dropped() {
    partition_leader("leader cut off, what it sends is lost", true, false);
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn messages_to_the_leader_are_dropped() {
    partition_leader("leader cut off, what is sent to it is lost", false, true);
}

fn partition_leader(name: &str, outgoing: bool, incoming: bool) {
    let network = NamespaceNetwork::build();
    let mut trial = Trial::start_prepared(name, node_count(), |specs| network.assign_namespaces(specs));
    trial.with_fault(|trial| {
        let leader = trial.cluster.leader();
        let others: Vec<usize> = (0..trial.cluster.nodes.len()).filter(|index| *index != leader).collect();
        let mut cuts = Vec::new();
        for other in others {
            cuts.extend(outgoing.then_some((leader, other)));
            cuts.extend(incoming.then_some((other, leader)));
        }
        cuts.iter().for_each(|(from, to)| network.cut(*from, *to));
        trial.wait_for_new_leader(leader);
        let renewal = trial.live_document().renew().read_timeout(RESPONSE_TIMEOUT);
        let response = renewal.expect(trial.cluster.addrs()[leader]);
        assert_eq!(response.status, 503, "renewal on the partitioned leader");
        assert_eq!(response.header("retry-after"), Some("1"));
        trial.wait_for_renewals();
        trial.hold(LEASE * 2);
        cuts.iter().for_each(|(from, to)| network.heal(*from, *to));
    });
    trial.finish();
}
