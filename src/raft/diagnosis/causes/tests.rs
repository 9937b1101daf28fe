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

fn reported(report: NodeReport) -> PeerAnswer {
    PeerAnswer::Reported(report.into())
}

fn silent() -> PeerAnswer {
    PeerAnswer::Silent("Connection refused".to_owned())
}

/// Node 1 of three mutually reachable nodes without a leader.
fn three_nodes() -> Evidence {
    Evidence {
        node_id: 1,
        peer_addr: addr(1),
        own: report(1),
        failure: None,
        peers: (2..=3).map(|id| (id, (addr(id), reported(report(id))))).collect(),
        asker_addresses: (2..=3).map(|id| (id, addr(id))).collect(),
    }
}

fn answer(evidence: &mut Evidence, id: NodeId, answer: PeerAnswer) {
    evidence.peers.insert(id, (addr(id), answer));
}

/// Returns the diagnosed kinds and their joined texts.
fn found(change: impl FnOnce(&mut Evidence)) -> (Vec<ObstacleKind>, String) {
    let mut evidence = three_nodes();
    change(&mut evidence);
    let found = diagnose(&evidence);
    let texts: Vec<&str> = found.iter().map(|obstacle| obstacle.text.as_str()).collect();
    (found.iter().map(|obstacle| obstacle.kind).collect(), texts.join("\n"))
}

#[test]
fn with_a_leader_there_is_nothing_to_say() {
    assert_eq!(found(|evidence| evidence.own.leader_id = Some(2)), (vec![], String::new()));
    let dead_follower = found(|evidence| {
        evidence.own.leader_id = Some(1);
        answer(evidence, 3, silent());
    });
    assert_eq!(dead_follower.0, []);
}

#[test]
fn a_leader_that_writes_cannot_be_forwarded_to_is_named() {
    let (kinds, text) = found(|evidence| {
        evidence.own.leader_id = Some(3);
        answer(evidence, 3, silent());
    });
    assert_eq!(kinds, [ObstacleKind::CutOff]);
    assert!(text.contains("node 1 cannot reach the leader, node 3, at h3:1 (Connection refused)"), "{text}");
}

#[test]
fn an_election_is_under_way() {
    let (kinds, text) = found(|_| ());
    assert_eq!(kinds, [ObstacleKind::Election]);
    assert!(text.contains("3 of 3 voters are reachable"), "{text}");
    assert!(text.contains("node 3 has the longest log (index 103)"), "{text}");
}

#[test]
fn without_a_quorum_the_missing_nodes_are_named() {
    let (kinds, text) = found(|evidence| {
        answer(evidence, 2, silent());
        answer(evidence, 3, silent());
    });
    assert_eq!(kinds, [ObstacleKind::NoQuorum, ObstacleKind::Silent, ObstacleKind::Silent]);
    assert!(
        text.contains("reaches 1 of 3 voters, including itself, and needs 2. Bring back nodes 2, 3"),
        "{text}"
    );
    assert!(text.contains("node 3 is unreachable from node 1 at h3:1 (Connection refused). Start"), "{text}");
    // Before bootstrap, the configured nodes count as voters.
    let (kinds, text) = found(|evidence| {
        evidence.own = NodeReport::default();
        answer(evidence, 2, silent());
        answer(evidence, 3, silent());
    });
    assert_eq!(kinds[0], ObstacleKind::NoQuorum);
    assert!(text.contains("1 of 3 voters"), "{text}");
}

#[test]
fn an_older_peer_counts_as_one_that_answers() {
    let (kinds, _) = found(|evidence| answer(evidence, 2, PeerAnswer::OlderProgram));
    assert_eq!(kinds, [ObstacleKind::Election]);
}

#[test]
fn a_wrong_node_at_an_address_is_named() {
    let (kinds, text) = found(|evidence| {
        answer(evidence, 2, PeerAnswer::Refused("this is node 3 of cluster b".to_owned()));
        answer(evidence, 3, silent());
    });
    assert_eq!(kinds, [ObstacleKind::NoQuorum, ObstacleKind::WrongNode, ObstacleKind::Silent]);
    assert!(
        text.contains("a different node responds at h2:1, where node 1 expects node 2: this is node 3"),
        "{text}"
    );
}

#[test]
fn a_node_outside_of_the_cluster_says_how_to_add_it() {
    let (kinds, text) = found(|evidence| {
        evidence.node_id = 4;
        evidence.peer_addr = addr(4);
        evidence.own = NodeReport::default();
    });
    assert_eq!(kinds, [ObstacleKind::NotTakenIn]);
    assert!(text.contains("cluster add-learner 4=h4:1"), "{text}");
    let (kinds, text) = found(|evidence| {
        let mut newer = report(2);
        newer.membership_index = 50;
        newer.members.remove(&1);
        newer.voters.remove(&1);
        answer(evidence, 2, reported(newer));
    });
    assert_eq!(kinds, [ObstacleKind::Removed]);
    assert!(text.contains("node 2 lists nodes 2, 3 as members. Stop node 1"), "{text}");
}

#[test]
fn a_changed_address_is_named() {
    let (kinds, text) = found(|evidence| {
        evidence.peer_addr = "new:1".to_owned();
    });
    assert_eq!(kinds, [ObstacleKind::OtherAddress]);
    assert!(text.contains("node 1 is configured with new:1, but the membership has h1:1"), "{text}");
    let (kinds, text) = found(|evidence| {
        answer(evidence, 2, silent());
        answer(evidence, 3, silent());
        evidence.asker_addresses.insert(3, "new:3".to_owned());
    });
    assert!(kinds.contains(&ObstacleKind::OtherAddress), "{kinds:?}");
    assert!(text.contains("node 3 is configured with new:3"), "{text}");
    let (kinds, text) = found(|evidence| {
        let mut other = report(2);
        other.membership_index = 0;
        other.members.insert(3, "old:3".to_owned());
        answer(evidence, 2, reported(other));
    });
    assert_eq!(kinds, [ObstacleKind::OtherAddress]);
    assert!(text.contains("node 2 has node 3 at old:3, but other nodes have h3:1"), "{text}");
}

#[test]
fn a_connection_that_works_one_way_only_is_named() {
    let (kinds, text) = found(|evidence| {
        for id in 2..=3 {
            let leader_id = Some(3);
            answer(evidence, id, reported(NodeReport { leader_id, ..report(id) }));
        }
    });
    assert_eq!(kinds, [ObstacleKind::Unheard]);
    assert!(text.contains("node 3 is the leader, but node 1 receives no heartbeats"), "{text}");
    let (kinds, text) = found(|evidence| {
        let reached = BTreeSet::from([1]);
        answer(evidence, 2, reported(NodeReport { reached, ..report(2) }));
    });
    assert_eq!(kinds, [ObstacleKind::CutOff]);
    assert!(text.contains("node 2 cannot reach node 3. Check that it can connect to h3:1"), "{text}");
}

#[test]
fn an_id_that_runs_twice_is_named_whoever_noticed() {
    let (kinds, text) = found(|evidence| {
        evidence.own.leader_id = Some(2);
        let duplicate_ids = BTreeSet::from([3]);
        answer(evidence, 2, reported(NodeReport { duplicate_ids, ..report(2) }));
    });
    assert_eq!(kinds, [ObstacleKind::RunsTwice]);
    assert!(text.contains("duplicate node ID 3"), "{text}");
}

#[test]
fn a_node_that_has_stopped_says_only_that() {
    let (kinds, text) = found(|evidence| evidence.failure = Some("the log cannot be written".to_owned()));
    assert_eq!(kinds, [ObstacleKind::Stopped]);
    assert!(text.contains("node 1 is not participating in the cluster: the log cannot be written"), "{text}");
}
