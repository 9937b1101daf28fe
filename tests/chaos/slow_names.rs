//! Kills the leader while DNS lookups of peer names are slow or hang.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use rs_registry_testkit::NodeSpec;

use super::command::run;
use super::trial::{NODES, Trial};

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/chaos/slow_names.c");
/// Enough for several elections on a busy machine.
const NEW_LEADER_WITHIN: Duration = Duration::from_secs(5);

#[test]
#[ignore = "takes minutes: tests/chaos/run.sh"]
fn the_leader_is_killed_while_names_are_slow() {
    look_up_in("slow names", 150);
}

#[test]
#[ignore = "takes minutes: tests/chaos/run.sh"]
fn the_leader_is_killed_while_no_name_is_found() {
    look_up_in("names that hang", 8000);
}

fn look_up_in(name: &str, slow_ms: u64) {
    let dir = tempfile::tempdir().expect("a directory");
    let (library, look_up_ms) = (dir.path().join("slow_names.so"), dir.path().join("look_up_ms"));
    let path = |path: &Path| path.display().to_string();
    run(&["cc", "-shared", "-fPIC", "-o", &path(&library), SOURCE, "-ldl"])
        .expect("this test needs a C compiler");
    let take = |ms: u64| fs::write(&look_up_ms, ms.to_string()).expect("write the delay file");
    take(0);
    let mut trial = Trial::start_prepared(name, NODES, |specs| {
        for spec in specs.iter_mut() {
            call_by_name(spec, &library, &look_up_ms);
        }
    });
    trial.fault(|trial| {
        let leader = trial.cluster.leader();
        take(slow_ms);
        trial.hold(Duration::from_secs(1));
        trial.cluster.nodes[leader].kill();
        let killed = Instant::now();
        trial.until_another_leads(leader);
        assert!(killed.elapsed() < NEW_LEADER_WITHIN, "leader election took {:?}", killed.elapsed());
        trial.until_renewed();
        take(0);
        trial.cluster.nodes[leader].start();
        trial.cluster.nodes[leader].wait_ready();
    });
    trial.finish();
}

/// Replaces a node's peer addresses with host names, which the preloaded `library` resolves.
fn call_by_name(spec: &mut NodeSpec, library: &Path, look_up_ms: &Path) {
    let path = |path: &Path| path.display().to_string();
    spec.environment.push(("LD_PRELOAD".to_owned(), path(library)));
    spec.environment.push(("LOOK_UP_MS".to_owned(), path(look_up_ms)));
    let (addr, name) = (spec.peer.to_string(), format!("localhost:{}", spec.peer.port()));
    spec.initial_cluster = spec.initial_cluster.replace("127.0.0.1:", "localhost:");
    // The harness generates the node's own address flag, so the wrapper script below rewrites it.
    spec.environment.push(("RS_REGISTRY_PEER_LISTEN_ADDR".to_owned(), addr.clone()));
    let script = format!("exec \"${{@/#{addr}/{name}}}\"");
    spec.wrapper = ["bash", "-c", &script, "node"].map(str::to_owned).to_vec();
}
