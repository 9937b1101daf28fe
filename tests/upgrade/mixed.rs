//! Mixed-version clusters, with each version acting as leader and sending snapshots to the other.

use rs_registry_testkit::{Cluster, Program, applications, until};

use super::programs::{
    SHORT_LOG, STABLE_LEADER, assert_compared, assert_upgraded, replace_program, start_released,
    transfer_leadership,
};
use super::work::work;

/// Writes 148 log entries: more than [`SHORT_LOG`] retains, and more than the 128 between two state comparisons.
const ROUNDS: usize = 24;

#[test]
#[ignore = "needs the released program: tests/upgrade/run.sh"]
fn both_programs_lead_and_follow_each_other_across_snapshots() {
    let mut cluster = start_released(&[&SHORT_LOG[..], &STABLE_LEADER].concat());
    // The released version leads a mixed cluster.
    let (old, new) = (cluster.leader(), cluster.follower());
    replace_program(&mut cluster, new, Program::Built);
    assert_work_is_shared(&mut cluster, old, new, "OLD-LEADS");
    // The current version leads two released nodes.
    transfer_leadership(&mut cluster, new);
    assert_work_is_shared(&mut cluster, new, old, "NEW-LEADS");
    // The current version leads a mixed cluster.
    let last = (0..3).find(|place| ![old, new].contains(place)).expect("third node");
    replace_program(&mut cluster, old, Program::Built);
    transfer_leadership(&mut cluster, new);
    assert_work_is_shared(&mut cluster, new, last, "TWO-ARE-NEW");
    // As long as one node runs the release, the others can roll back to it.
    replace_program(&mut cluster, old, Program::Released);
    assert_work_is_shared(&mut cluster, last, old, "BACK");

    for place in [new, old, last] {
        if cluster.nodes[place].spec.program == Program::Released {
            replace_program(&mut cluster, place, Program::Built);
        }
    }
    assert_upgraded(&mut cluster);
    assert_work_is_shared(&mut cluster, new, old, "ALL-ARE-NEW");
}

/// Writes under `leader` while `lagging` is down, so that it needs a snapshot, then checks that all nodes
/// converge.
fn assert_work_is_shared(cluster: &mut Cluster, leader: usize, away: usize, app: &str) {
    transfer_leadership(cluster, leader);
    let missed = cluster.settled()[away].last_log_index.map(|index| index + 1);
    cluster.nodes[away].kill();
    let others: Vec<usize> = (0..3).filter(|place| *place != away).collect();
    let addrs = cluster.addrs();
    work(&others.iter().map(|place| addrs[*place]).collect::<Vec<_>>(), app, ROUNDS);
    until("the peers have purged the missed entries", || {
        for place in &others {
            let view = cluster.nodes[*place].view()?;
            if view.purged_index <= missed {
                return Err(format!("{view:?}"));
            }
        }
        Ok(())
    });
    cluster.nodes[away].start();
    cluster.nodes[away].wait_ready();

    work(&addrs, app, ROUNDS);
    assert_compared(cluster);
    cluster.assert_states_equal();
    assert_eq!(cluster.leader(), leader, "{app}: leader changed");
    let shown: Vec<_> = addrs.into_iter().map(applications).collect();
    assert!(shown[0].contains_key(app));
    assert!(shown.iter().all(|other| *other == shown[0]), "{app}: {shown:?}");
}
