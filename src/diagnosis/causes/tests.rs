use super::*;

fn addr(id: NodeId) -> String {
    format!("h{id}:1")
}

/// The report of one of three members that has no leader but reaches its peers.
fn report(id: NodeId) -> NodeReport {
    NodeReport {
        term: 4,
        last_log_index: 100 + id,
        not_ready: Some("no leader known".to_owned()),
        membership_index: 1,
        members: (1..=3).map(|id| (id, addr(id))).collect(),
        voters: (1..=3).collect(),
        reached: (1..=3).filter(|other| *other != id).collect(),
        ..NodeReport::default()
    }
}

fn reported(report: NodeReport) -> PeerPollResult {
    PeerPollResult::Reported(report.into())
}

fn unreachable_peer() -> PeerPollResult {
    PeerPollResult::Unreachable("Connection refused".to_owned())
}

/// Node 1 of three mutually reachable nodes without a leader.
fn three_nodes() -> DiagnosisInput {
    DiagnosisInput {
        node_id: 1,
        peer_addr: addr(1),
        local_report: report(1),
        failure: None,
        peers: (2..=3).map(|id| (id, (addr(id), reported(report(id))))).collect(),
        caller_addresses: (2..=3).map(|id| (id, addr(id))).collect(),
    }
}

fn set_result(input: &mut DiagnosisInput, id: NodeId, result: PeerPollResult) {
    input.peers.insert(id, (addr(id), result));
}

/// Returns the diagnosed kinds and their joined texts.
fn diagnose_with(change: impl FnOnce(&mut DiagnosisInput)) -> (Vec<BlockerKind>, String) {
    let mut input = three_nodes();
    change(&mut input);
    let blockers = diagnose(&input);
    let texts: Vec<&str> = blockers.iter().map(|blocker| blocker.text.as_str()).collect();
    (blockers.iter().map(|blocker| blocker.kind).collect(), texts.join("\n"))
}

#[test]
fn no_blockers_with_a_leader() {
    assert_eq!(diagnose_with(|input| input.local_report.leader_id = Some(2)), (vec![], String::new()));
    let dead_follower = diagnose_with(|input| {
        input.local_report.leader_id = Some(1);
        set_result(input, 3, unreachable_peer());
    });
    assert_eq!(dead_follower.0, []);
}

#[test]
fn reports_unreachable_leader() {
    let (kinds, text) = diagnose_with(|input| {
        input.local_report.leader_id = Some(3);
        set_result(input, 3, unreachable_peer());
    });
    assert_eq!(kinds, [BlockerKind::Partitioned]);
    assert!(text.contains("node 1 cannot reach the leader, node 3, at h3:1 (Connection refused)"), "{text}");
}

#[test]
fn reports_election_in_progress() {
    let (kinds, text) = diagnose_with(|_| ());
    assert_eq!(kinds, [BlockerKind::Election]);
    assert!(text.contains("3 of 3 voters are reachable"), "{text}");
    assert!(text.contains("node 3 has the longest log (index 103)"), "{text}");
}

#[test]
fn no_quorum_lists_missing_voters() {
    let (kinds, text) = diagnose_with(|input| {
        set_result(input, 2, unreachable_peer());
        set_result(input, 3, unreachable_peer());
    });
    assert_eq!(kinds, [BlockerKind::NoQuorum, BlockerKind::Unreachable, BlockerKind::Unreachable]);
    assert!(
        text.contains("reaches 1 of 3 voters, including itself, and needs 2. Bring back nodes 2, 3"),
        "{text}"
    );
    assert!(text.contains("node 3 is unreachable from node 1 at h3:1 (Connection refused). Start"), "{text}");
    // Before bootstrap, the configured nodes count as voters.
    let (kinds, text) = diagnose_with(|input| {
        input.local_report = NodeReport::default();
        set_result(input, 2, unreachable_peer());
        set_result(input, 3, unreachable_peer());
    });
    assert_eq!(kinds[0], BlockerKind::NoQuorum);
    assert!(text.contains("1 of 3 voters"), "{text}");
    assert!(text.contains("has not joined a cluster yet") && !text.contains("recover"), "{text}");
}

#[test]
fn recovery_is_advised_only_if_a_majority_may_be_lost() {
    let tls_failure = || PeerPollResult::HandshakeFailed("broken pipe".to_owned());
    for (result, cause) in [
        (tls_failure(), Some("node 2 because the peer TLS handshake fails")),
        (
            PeerPollResult::OtherCluster("this is node 2 of cluster b".to_owned()),
            Some("node 2 because the cluster name or ID differs"),
        ),
        (PeerPollResult::Rejected("this is node 23".to_owned()), None),
        (unreachable_peer(), None),
    ] {
        let (kinds, text) = diagnose_with(|input| {
            set_result(input, 2, result);
            set_result(input, 3, unreachable_peer());
        });
        assert_eq!(kinds[0], BlockerKind::NoQuorum);
        assert_eq!(text.contains("rs-registry recover"), cause.is_none(), "{text}");
        assert!(cause.is_none_or(|cause| text.contains(cause)), "{text}");
    }
    let (_, two_of_five_running) = diagnose_with(|input| {
        input.local_report.voters = (1..=5).collect();
        set_result(input, 2, tls_failure());
        (3..=5).for_each(|id| set_result(input, id, unreachable_peer()));
    });
    assert!(two_of_five_running.contains("rs-registry recover"), "{two_of_five_running}");
}

#[test]
fn reports_wrong_node_at_address() {
    let (kinds, text) = diagnose_with(|input| {
        set_result(input, 2, PeerPollResult::Rejected("this is node 3 of cluster b".to_owned()));
        set_result(input, 3, unreachable_peer());
    });
    assert_eq!(kinds, [BlockerKind::NoQuorum, BlockerKind::WrongNode, BlockerKind::Unreachable]);
    assert!(
        text.contains("a different node responds at h2:1, where node 1 expects node 2: this is node 3"),
        "{text}"
    );
}

#[test]
fn non_member_reports_how_to_add_it() {
    let (kinds, text) = diagnose_with(|input| {
        input.node_id = 4;
        input.peer_addr = addr(4);
        input.local_report = NodeReport::default();
    });
    assert_eq!(kinds, [BlockerKind::NotMember]);
    assert!(text.contains("cluster add-learner 4=h4:1"), "{text}");
    let (kinds, text) = diagnose_with(|input| {
        let mut newer = report(2);
        newer.membership_index = 50;
        newer.members.remove(&1);
        newer.voters.remove(&1);
        set_result(input, 2, reported(newer));
    });
    assert_eq!(kinds, [BlockerKind::Removed]);
    assert!(text.contains("node 2 lists nodes 2, 3 as members. Stop node 1"), "{text}");
}

#[test]
fn reports_address_mismatch() {
    let (kinds, text) = diagnose_with(|input| {
        input.peer_addr = "new:1".to_owned();
    });
    assert_eq!(kinds, [BlockerKind::AddressMismatch]);
    assert!(text.contains("node 1 is configured with new:1, but the membership has h1:1"), "{text}");
    let (kinds, text) = diagnose_with(|input| {
        set_result(input, 2, unreachable_peer());
        set_result(input, 3, unreachable_peer());
        input.caller_addresses.insert(3, "new:3".to_owned());
    });
    assert!(kinds.contains(&BlockerKind::AddressMismatch), "{kinds:?}");
    assert!(text.contains("node 3 is configured with new:3"), "{text}");
    let (kinds, text) = diagnose_with(|input| {
        let mut other = report(2);
        other.membership_index = 0;
        other.members.insert(3, "old:3".to_owned());
        set_result(input, 2, reported(other));
    });
    assert_eq!(kinds, [BlockerKind::AddressMismatch]);
    assert!(text.contains("node 2 has node 3 at old:3, but other nodes have h3:1"), "{text}");
}

#[test]
fn reports_one_way_partition() {
    let (kinds, text) = diagnose_with(|input| {
        for id in 2..=3 {
            let leader_id = Some(3);
            set_result(input, id, reported(NodeReport { leader_id, ..report(id) }));
        }
    });
    assert_eq!(kinds, [BlockerKind::NoHeartbeats]);
    assert!(text.contains("node 3 is the leader, but node 1 receives no heartbeats"), "{text}");
    let (kinds, text) = diagnose_with(|input| {
        let reached = BTreeSet::from([1]);
        set_result(input, 2, reported(NodeReport { reached, ..report(2) }));
    });
    assert_eq!(kinds, [BlockerKind::Partitioned]);
    assert!(text.contains("node 2 cannot reach node 3. Check that it can connect to h3:1"), "{text}");
}

#[test]
fn reports_duplicate_id_detected_by_a_peer() {
    let (kinds, text) = diagnose_with(|input| {
        input.local_report.leader_id = Some(2);
        let duplicate_ids = BTreeSet::from([3]);
        set_result(input, 2, reported(NodeReport { duplicate_ids, ..report(2) }));
    });
    assert_eq!(kinds, [BlockerKind::DuplicateId]);
    assert!(text.contains("duplicate node ID 3"), "{text}");
}

#[test]
fn failed_node_reports_only_its_failure() {
    let (kinds, text) = diagnose_with(|input| input.failure = Some("the log cannot be written".to_owned()));
    assert_eq!(kinds, [BlockerKind::Stopped]);
    assert!(text.contains("node 1 is not participating in the cluster: the log cannot be written"), "{text}");
}

/// Diagnoses a cluster of `size` running voters, of which `lost` have lost their data.
fn diagnose_data_loss(size: NodeId, lost: &[NodeId]) -> (Vec<BlockerKind>, String) {
    let report = |id| NodeReport {
        members: (1..=size).map(|id| (id, addr(id))).collect(),
        voters: (1..=size).collect(),
        reached: (1..=size).filter(|other| *other != id).collect(),
        has_lost_state: lost.contains(&id),
        ..report(id)
    };
    diagnose_with(|input| {
        input.local_report = report(1);
        input.peers = (2..=size).map(|id| (id, (addr(id), reported(report(id))))).collect();
    })
}

#[test]
fn data_loss_is_reported_only_if_the_cluster_cannot_recover_automatically() {
    for (size, lost, remedy) in [
        (3, &[2, 3][..], "recover --data-dir DIR --members 1=h1:1 on node 1"),
        (3, &[1, 2], "recover --data-dir DIR --members 3=h3:1 on node 3"),
        (3, &[1, 2, 3], "restore a backup"),
        (4, &[3, 4], "recover on whichever of nodes 1, 2 has the latest log"),
        (5, &[1, 3, 5], "recover on whichever of nodes 2, 4 has the latest log"),
    ] {
        let (kinds, text) = diagnose_data_loss(size, lost);
        assert_eq!(kinds, [BlockerKind::NoQuorum], "{text}");
        assert!(text.contains(&ids(lost)) && text.contains(remedy), "{text}");
    }
    for (size, lost) in [(2, &[2][..]), (3, &[2]), (5, &[1, 2])] {
        assert_eq!(diagnose_data_loss(size, lost).0, [BlockerKind::Election], "{lost:?} of {size}");
    }
}
