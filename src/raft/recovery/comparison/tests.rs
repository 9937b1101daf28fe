use proptest::prelude::*;

use super::*;

const OWN: u64 = 7;
const OTHER: u64 = 8;

/// Voters `1..=voters`, all of them independent. `nodes` has each node's hashes at indexes 256, 512 and so on.
fn replicas(voters: u64, nodes: &[(NodeId, &[u64])]) -> ReplicaHashes {
    let hashes = |hashes: &[u64]| StateHashes {
        checkpoints: (1..)
            .zip(hashes)
            .map(|(n, hash)| Checkpoint { index: n * 256, term: 1, hash: *hash })
            .collect(),
        independent_from: Some(0),
    };
    ReplicaHashes {
        hashes: nodes.iter().map(|(id, own)| (*id, hashes(own))).collect(),
        voters: (1..=voters).collect(),
    }
}

impl ReplicaHashes {
    fn node(&mut self, id: NodeId) -> &mut StateHashes {
        self.hashes.get_mut(&id).unwrap()
    }

    fn with_copies(mut self, copies: &[NodeId]) -> Self {
        copies.iter().for_each(|id| self.node(*id).independent_from = None);
        self
    }

    fn compare_as(&self, this: NodeId) -> StateComparison {
        compare(this, self, &StateDifferences::new())
    }
}

#[test]
fn equal_states_are_confirmed() {
    let three = replicas(3, &[(1, &[1, 2, 3]), (2, &[1, 2, 3]), (3, &[1, 2])]);
    assert_eq!(
        three.compare_as(1),
        StateComparison { index: 768, confirmed_at: Some(768), ..StateComparison::default() }
    );
    assert_eq!(replicas(1, &[(1, &[1, 2, 3])]).compare_as(1), StateComparison::default());
    assert_eq!(
        replicas(3, &[(1, &[]), (2, &[1, 2]), (3, &[1, 3])]).compare_as(1),
        StateComparison::default()
    );
}

#[test]
fn a_node_that_differs_from_a_majority_deviates() {
    let replicas = replicas(3, &[(1, &[1, OWN]), (2, &[1, OTHER]), (3, &[1, OTHER])]);
    let majority = BTreeSet::from([2, 3]);
    assert_eq!(
        replicas.compare_as(1).deviation,
        Some(StateDeviation { index: 512, own: OWN, others: OTHER, majority })
    );
    let differing = StateDifferences::from([(1, 512)]);
    let healthy =
        StateComparison { index: 512, differing, confirmed_at: Some(512), ..StateComparison::default() };
    assert_eq!(replicas.compare_as(2), healthy);
}

#[test]
fn without_a_majority_a_difference_is_a_dispute() {
    for replicas in [
        replicas(2, &[(1, &[OWN]), (2, &[OTHER])]),
        replicas(3, &[(1, &[OWN]), (2, &[OTHER])]),
        replicas(3, &[(1, &[OWN]), (2, &[OTHER]), (3, &[9])]),
        replicas(3, &[(1, &[OWN]), (2, &[OTHER]), (3, &[OTHER])]).with_copies(&[3]),
        replicas(3, &[(1, &[OWN]), (2, &[OTHER]), (3, &[OWN])]).with_copies(&[1]),
        replicas(5, &[(1, &[OWN]), (2, &[OTHER]), (3, &[OTHER])]),
        replicas(5, &[(1, &[OWN]), (2, &[OWN]), (3, &[OTHER]), (4, &[OTHER]), (5, &[9])]),
    ] {
        let StateComparison { differing, disputes, deviation, confirmed_at, .. } = replicas.compare_as(1);
        assert!(!disputes.is_empty(), "{:?}", replicas.hashes);
        assert_eq!((differing, deviation, confirmed_at), (disputes, None, None));
    }
}

#[test]
fn a_copy_is_confirmed_by_a_majority_of_independent_voters_or_by_unanimity() {
    let all = || replicas(3, &[(1, &[OWN]), (2, &[OWN]), (3, &[OWN])]);
    assert_eq!(all().with_copies(&[1]).compare_as(1).confirmed_at, Some(256));
    assert_eq!(all().with_copies(&[1, 2]).compare_as(1).confirmed_at, Some(256));
    let only_the_source = replicas(3, &[(1, &[OWN]), (2, &[OWN])]).with_copies(&[1]);
    assert_eq!(only_the_source.compare_as(1).confirmed_at, None);
}

/// The corrupt record has expired by index 512, so all three agree there and node 3 is confirmed.
#[test]
fn hashes_before_confirmation_are_ignored() {
    let mut replicas = replicas(3, &[(1, &[OWN, 2]), (2, &[OTHER, 2]), (3, &[OTHER, 2])]);
    replicas.node(3).independent_from = Some(512);
    assert_eq!(
        replicas.compare_as(1),
        StateComparison { index: 512, confirmed_at: Some(512), ..StateComparison::default() }
    );
}

#[test]
fn dispute_persists_until_resolved() {
    let disputes = StateDifferences::from([(2, 512)]);
    let remaining =
        |voters, nodes: &[(NodeId, &[u64])]| compare(1, &replicas(voters, nodes), &disputes).disputes;
    assert_eq!(remaining(3, &[(1, &[]), (2, &[1, OTHER])]), disputes, "a restart drops the checkpoints");
    assert_eq!(
        remaining(3, &[(1, &[1]), (2, &[1]), (3, &[1])]),
        disputes,
        "earlier agreement proves nothing"
    );
    assert!(remaining(3, &[(1, &[1, OWN]), (2, &[1, OWN])]).is_empty(), "node 2 was repaired");
    assert!(remaining(3, &[(1, &[1, OWN]), (3, &[1, OWN])]).is_empty(), "node 3 confirms this node");
    assert!(remaining(1, &[(1, &[1, OWN])]).is_empty(), "node 2 was removed");
}

#[test]
fn a_different_history_is_reported_but_not_quarantined() {
    let mut replicas = replicas(3, &[(1, &[OWN]), (2, &[OTHER]), (3, &[OTHER])]);
    replicas.node(1).checkpoints[0].term = 2;
    let comparison = replicas.compare_as(1);
    assert_eq!(
        (comparison.deviation, comparison.disputes),
        (None, StateDifferences::from([(2, 256), (3, 256)]))
    );
}

#[test]
fn learners_do_not_count_but_may_deviate() {
    let replicas = replicas(3, &[(1, &[OWN]), (2, &[OWN]), (4, &[OTHER]), (5, &[OTHER]), (6, &[OTHER])]);
    let of_voter = replicas.compare_as(1);
    assert_eq!((of_voter.deviation, of_voter.differing), (None, StateDifferences::new()));
    assert!(replicas.compare_as(4).deviation.is_some());
}

#[test]
fn snapshot_does_not_overwrite_disputed_state() {
    use UntrustedSnapshot::{Disputed, Outvoted};
    let from = |sender, replicas: ReplicaHashes| check_source(1, sender, &replicas, &StateDifferences::new());
    let outnumbered = || replicas(3, &[(1, &[OWN]), (2, &[OTHER]), (3, &[OTHER])]);
    let alone = || replicas(3, &[(1, &[OWN]), (2, &[OTHER]), (3, &[])]);
    assert_eq!(from(2, replicas(3, &[(1, &[]), (2, &[OTHER])])), Ok(()), "no difference is known");
    assert_eq!(from(2, replicas(3, &[(1, &[OWN]), (2, &[OTHER]), (3, &[OWN])])), Err(Outvoted));
    assert_eq!(from(2, alone()), Err(Disputed));
    assert_eq!(from(3, alone()), Ok(()), "node 3 is independent of the dispute");
    assert_eq!(from(3, alone().with_copies(&[3])), Err(Disputed));
    assert_eq!(from(2, alone().with_copies(&[1])), Ok(()), "a copy holds nothing of its own");
    assert_eq!(from(2, outnumbered()), Ok(()));
    assert_eq!(from(2, outnumbered().with_copies(&[3])), Err(Disputed));
}

proptest! {
    /// Each node has hashes for a different index range, and any node may have copied the corrupt node's
    /// state. A node deviates iff it is corrupt at an index where three healthy independent voters have a hash.
    #[test]
    fn only_corrupt_nodes_deviate(
        windows in proptest::collection::vec((0_u64..20, 0_u64..20), 5),
        corruption in proptest::option::of((0_u64..5, 0_u64..20)),
        copies in proptest::collection::btree_set(0_u64..5, 0..5),
    ) {
        let is_source = |node| corruption.is_some_and(|(source, _)| source == node);
        let is_copy = |node| copies.contains(&node) && !is_source(node);
        let is_corrupt = |node, index| {
            corruption.is_some_and(|(_, since)| index >= since) && (is_source(node) || is_copy(node))
        };
        let hashes = (0..).zip(&windows).map(|(node, (from, length))| {
            let checkpoint = |index| Checkpoint { index, term: 1, hash: index + 1000 * u64::from(is_corrupt(node, index)) };
            let checkpoints = (*from..from + length).map(checkpoint).collect();
            (node, StateHashes { checkpoints, independent_from: (!is_copy(node)).then_some(0) })
        });
        let replicas = ReplicaHashes { hashes: hashes.collect(), voters: (0..5).collect() };
        for (this, own) in &replicas.hashes {
            let is_outvoted = |own: &Checkpoint| {
                let healthy = replicas.checkpoints_at(own.index).filter(|(node, _)| !is_corrupt(*node, own.index));
                is_corrupt(*this, own.index) && healthy.count() > 2
            };
            let comparison = replicas.compare_as(*this);
            prop_assert_eq!(comparison.deviation.is_some(), own.checkpoints.iter().any(is_outvoted));
            prop_assert!(corruption.is_some() || comparison.differing.is_empty());
        }
    }
}
