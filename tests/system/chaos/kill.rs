//! Crash faults: kills nodes with SIGKILL.

use super::trial::Trial;

const KILLS: usize = 2;

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn leader_is_killed() {
    let mut trial = Trial::start("kill -9 of the leader");
    for _ in 0..KILLS {
        trial.with_fault(|trial| {
            let leader = trial.cluster.leader();
            trial.cluster.nodes[leader].kill();
            trial.wait_for_new_leader(leader);
            trial.wait_for_renewals();
            trial.cluster.nodes[leader].start();
            trial.cluster.nodes[leader].wait_ready();
        });
    }
    trial.finish();
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn follower_is_killed() {
    let mut trial = Trial::start("kill -9 of a follower");
    for _ in 0..KILLS {
        trial.with_fault(|trial| {
            let follower = trial.cluster.follower();
            trial.cluster.nodes[follower].restart();
        });
    }
    trial.finish();
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn all_nodes_are_killed_simultaneously() {
    let mut trial = Trial::start("kill -9 of all nodes simultaneously");
    for _ in 0..KILLS {
        trial.with_fault(|trial| {
            let all: Vec<usize> = (0..trial.cluster.nodes.len()).collect();
            trial.cluster.kill_together(&all);
            trial.cluster.start_nodes();
        });
    }
    trial.finish();
}
