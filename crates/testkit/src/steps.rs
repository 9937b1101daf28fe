//! Steps that the tests of repairs, divergence and upgrades share.

use crate::{Cluster, Document, Node, run, run_err, run_ok, until};

/// A node that misses more than 120 entries needs a snapshot.
pub const SHORT_LOG: &[&str] = &["--snapshot-entries", "100", "--snapshot-keep-entries", "20"];

pub fn register(node: &Node, app: &str, id: &str) {
    let document = Document::new(app, id).lease_secs(3600);
    document.register().expect_eventually(node.spec.http, 204);
}

/// Writes until `node` has purged every entry that it had before the call.
pub fn write_past_purge(node: &Node) {
    let view = || node.view().expect("the node responds");
    let before = view().last_log_index;
    let mut written = 0;
    while view().purged_index <= before {
        assert!(written < 1000, "the log is not purged");
        register(node, "FILLER", &format!("filler-{}", written % 20));
        written += 1;
    }
}

pub fn make_leader(cluster: &mut Cluster, index: usize) {
    while cluster.leader() != index {
        let spec = &cluster.nodes[index].spec;
        let (id, url) = (spec.id.to_string(), format!("http://{}", spec.http));
        until("leadership is transferred", || {
            let output = run(&["cluster", "transfer-leader", &id, "--urls", &url]);
            output.status.success().then_some(()).ok_or_else(|| format!("{output:?}"))
        });
    }
}

pub fn wait_healthy(node: &Node) {
    run_ok(&["cluster", "wait-healthy", "--urls", &format!("http://{}", node.spec.http)]);
}

/// Waits until `wait-healthy` fails with `reason`. It must not pass in the meantime.
pub fn wait_unhealthy(node: &Node, reason: &str) {
    let url = format!("http://{}", node.spec.http);
    until(&format!("wait-healthy reports {reason:?}"), || {
        let error = run_err(&["cluster", "wait-healthy", "--timeout", "1", "--urls", &url]);
        error.contains(reason).then_some(()).ok_or(error)
    });
}
