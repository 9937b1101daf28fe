//! Kills the leader while DNS lookups of peer names are slow or hang.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use rs_registry_testkit::NodeSpec;

use super::run;
use super::topology::node_count;
use super::trial::Trial;

const SHIM_SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/system/chaos/slow_dns.c");
/// Enough for several elections on a busy machine.
const MAX_FAILOVER_TIME: Duration = Duration::from_secs(5);

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn leader_is_killed_while_dns_is_slow() {
    kill_leader_with_dns_delay("slow names", 150);
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn leader_is_killed_while_dns_hangs() {
    kill_leader_with_dns_delay("names that hang", 8000);
}

fn kill_leader_with_dns_delay(name: &str, delay_ms: u64) {
    let dir = tempfile::tempdir().expect("a directory");
    let (library, delay_file) = (dir.path().join("slow_dns.so"), dir.path().join("lookup_delay_ms"));
    let path = |path: &Path| path.display().to_string();
    run(&["cc", "-shared", "-fPIC", "-o", &path(&library), SHIM_SOURCE, "-ldl"])
        .expect("this test needs a C compiler");
    let set_delay = |ms: u64| fs::write(&delay_file, ms.to_string()).expect("write the delay file");
    set_delay(0);
    let mut trial = Trial::start_prepared(name, node_count(), |specs| {
        for spec in specs.iter_mut() {
            use_host_names(spec, &library, &delay_file);
        }
    });
    trial.with_fault(|trial| {
        let leader = trial.cluster.leader();
        set_delay(delay_ms);
        trial.hold(Duration::from_secs(1));
        trial.cluster.nodes[leader].kill();
        let killed_at = Instant::now();
        trial.wait_for_new_leader(leader);
        assert!(killed_at.elapsed() < MAX_FAILOVER_TIME, "leader election took {:?}", killed_at.elapsed());
        trial.wait_for_renewals();
        set_delay(0);
        trial.cluster.nodes[leader].start();
        trial.cluster.nodes[leader].wait_ready();
    });
    trial.finish();
}

/// Replaces a node's peer addresses with host names, which the preloaded `library` resolves.
fn use_host_names(spec: &mut NodeSpec, library: &Path, delay_file: &Path) {
    let path = |path: &Path| path.display().to_string();
    spec.environment.push(("LD_PRELOAD".to_owned(), path(library)));
    spec.environment.push(("LOOKUP_DELAY_FILE".to_owned(), path(delay_file)));
    let (addr, name) = (spec.peer.to_string(), format!("localhost:{}", spec.peer.port()));
    spec.initial_cluster = spec.initial_cluster.replace("127.0.0.1:", "localhost:");
    // The harness generates the node's own address flag, so the wrapper script below rewrites it.
    spec.environment.push(("RS_REGISTRY_PEER_LISTEN_ADDR".to_owned(), addr.clone()));
    let script = format!("exec \"${{@/#{addr}/{name}}}\"");
    spec.wrapper = ["bash", "-c", &script, "node"].map(str::to_owned).to_vec();
}
