//! The previous release opens what the current version has stored.

use rs_registry_testkit::{Cluster, Document, NodeBinary, Request, night};

use super::versions::{
    SHORT_LOG, assert_upgraded, pinned_format, run_workload, start_released, visible_state,
};

#[test]
#[ignore = "needs the released binary: tests/upgrade/run.sh"]
fn upgrade_can_be_rolled_back_while_format_is_pinned() {
    let mut cluster = start_released(&SHORT_LOG);
    run_workload(&cluster.addrs(), "BEFORE", 45);
    let pinned_format = [pinned_format()];
    let replace = |cluster: &mut Cluster, binary: NodeBinary, flags: &[String]| {
        for node in &mut cluster.nodes {
            node.kill();
            node.spec.binary = binary;
            node.spec.extra_flags = [&SHORT_LOG.map(str::to_owned)[..], flags].concat();
        }
        cluster.start_nodes();
    };
    replace(&mut cluster, NodeBinary::Current, &pinned_format);
    // Write enough for the log to contain segments written only by the current version.
    run_workload(&cluster.addrs(), "BETWEEN", 45);
    drop(cluster.wait_converged());
    let before = visible_state(cluster.addrs()[0]);
    replace(&mut cluster, NodeBinary::Released, &[]);
    // A node is ready as soon as there is a leader, but applies the last entries slightly later.
    drop(cluster.wait_converged());
    for addr in cluster.addrs() {
        assert_eq!(visible_state(addr), before);
    }
    run_workload(&cluster.addrs(), "AFTER", 5);
    cluster.assert_states_equal();
}

#[test]
#[ignore = "needs the released binary: tests/upgrade/run.sh"]
fn history_survives_a_rollback_and_the_next_upgrade() {
    let mut cluster = start_released(&[]);
    let pinned_format = [pinned_format()];
    let roll = |cluster: &mut Cluster, binary: NodeBinary, flags: &[String]| {
        for node in &mut cluster.nodes {
            node.spec.extra_flags = flags.to_vec();
            node.restart_with(binary);
        }
    };
    for (binary, flags, app) in
        [(NodeBinary::Current, &pinned_format[..], "UPGRADED"), (NodeBinary::Released, &[], "ROLLED-BACK")]
    {
        roll(&mut cluster, binary, flags);
        Document::new(app, "i-1").lease_secs(3600).register().expect_eventually(cluster.addrs()[0], 204);
        drop(cluster.wait_converged());
    }
    roll(&mut cluster, NodeBinary::Current, &[]);
    assert_upgraded(&mut cluster);
    night::play(cluster.addrs()[0]);
    roll(&mut cluster, NodeBinary::Current, &[]);
    for addr in cluster.addrs() {
        night::wait_for_story(addr);
        for app in ["UPGRADED", "ROLLED-BACK"] {
            let list = Request::get(&format!("/api/changes?app={app}")).expect(addr).value();
            assert_eq!(list["changes"][0]["kind"], "registered", "{list}");
            assert!(
                list["gaps"].as_array().unwrap().iter().all(|gap| gap["cause"] != "not_recorded"),
                "{list}"
            );
        }
    }
}
