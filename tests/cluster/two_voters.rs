//! Two voters tolerate no failure. Operators are warned, and no exit code changes.

use rs_registry_testkit::{Cluster, Node, run, run_ok, until};

const WARNING: &str = "two voters tolerate no failure";

/// Runs a command that must succeed, and returns whether it printed the warning.
fn warns(arguments: &[&str]) -> bool {
    let output = run(arguments);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {stderr}");
    stderr.contains(WARNING)
}

fn wait_for_warnings(node: &Node, count: usize) {
    until("the warning is logged", || match node.log() {
        log if log.matches(WARNING).count() == count => Ok(()),
        log => Err(log),
    });
}

#[test]
fn config_check_warns_only_about_bootstrapping_two_nodes() {
    let check = |members: &str, more: &[&str]| {
        let members = format!("--initial-cluster=1=127.0.0.1:9761{members}");
        let node =
            ["--node-id=1", "--data-dir=data", "--http-addr=127.0.0.1:8761", "--peer-addr=127.0.0.1:9761"];
        warns(&[&["config", "check", "--settings-only", &members], &node[..], more].concat())
    };
    assert!(check(",2=127.0.0.1:9762", &[]));
    assert!(!check(",2=127.0.0.1:9762", &["--join"]));
    assert!(!check("", &[]));
    assert!(!check(",2=127.0.0.1:9762,3=127.0.0.1:9763", &[]));
}

#[test]
fn a_removal_that_leaves_two_voters_warns_immediately_and_after_a_restart() {
    let mut cluster = Cluster::start(3);
    let removed = cluster.follower();
    let remaining = [(removed + 1) % 3, (removed + 2) % 3];
    let urls = remaining.map(|index| format!("http://{}", cluster.nodes[index].spec.http)).join(",");
    assert!(!warns(&["cluster", "status", "--urls", &urls]));
    assert!(cluster.nodes.iter().all(|node| !node.log().contains(WARNING)));

    let id = cluster.nodes[removed].spec.id.to_string();
    assert!(warns(&["cluster", "remove", &id, "--urls", &urls]));
    for index in remaining {
        wait_for_warnings(&cluster.nodes[index], 1);
    }
    run_ok(&["cluster", "wait-healthy", "--urls", &urls]);
    assert!(warns(&["cluster", "status", "--exit-code", "--urls", &urls]));
    assert!(warns(&["cluster", "status", "--json", "--urls", &urls]));

    cluster.nodes[remaining[0]].restart();
    wait_for_warnings(&cluster.nodes[remaining[0]], 2);
}
