//! Spring clients with default intervals and timeouts stay listed while their node is frozen.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document, MetricSamples, Request, run_ok, until_within};

use super::super::application::ClientProcess;
use super::super::drivers::{BOOT_3_DEFAULT_TRANSPORT, BOOT_4_DEFAULT_TRANSPORT, Transport, java};
use super::super::load::CallResults;

const FREEZE: Duration = Duration::from_secs(6 * 60);
const RELEASES: [(&str, Transport); 2] =
    [("boot-3", BOOT_3_DEFAULT_TRANSPORT), ("boot-4", BOOT_4_DEFAULT_TRANSPORT)];

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn default_clients_outlast_a_frozen_follower_and_a_frozen_leader() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let log_dir = cluster.scratch("");
    let start = |(line, transport): (&str, Transport), name: &str, setting: &str, nodes: &[SocketAddr]| {
        let urls: Vec<String> = nodes.iter().map(|addr| format!("http://{addr}/eureka/")).collect();
        let mut command = java(line, transport, &["-Dtest.default-intervals=true", setting]);
        command.args([name, name, name, &urls.join(","), "{}"]);
        ClientProcess::start(&mut command, log_dir.join(format!("{name}.log")))
    };
    // A client shuffles the URLs with a seed from its host's address, so these three use the same node.
    let _services =
        RELEASES.map(|release| start(release, release.0, "-Deureka.instance.non-secure-port=0", &addrs));
    let mut callers = vec![start(RELEASES[0], "stuck-caller", "-Dspring.profiles.active=caller", &addrs)];

    for freezes_leader in [false, true] {
        let url: String = callers[0].query("node", &[]).unwrap();
        let frozen = addrs.iter().position(|addr| url.contains(&addr.to_string())).unwrap();
        let healthy = addrs[(frozen + 1) % 3];
        callers.push(start(RELEASES[1], "current-caller", "-Dspring.profiles.active=caller", &[healthy]));
        until_within(Duration::from_secs(120), "the callers reach both services", || {
            call_services(&mut callers)
        });
        let leader = if freezes_leader { frozen } else { (frozen + 2) % 3 };
        if cluster.leader() != leader {
            let id = cluster.nodes[leader].spec.id.to_string();
            run_ok(&["cluster", "transfer-leader", &id, &format!("--urls=http://{healthy}")]);
        }
        assert_eq!(cluster.leader(), leader);
        cluster.nodes[frozen].pause();
        let drain = thread::spawn(move || drain_state(healthy));
        let frozen_at = Instant::now();
        let mut max_held = 0.0;
        while frozen_at.elapsed() < FREEZE {
            assert_eq!(call_services(&mut callers), Ok(()), "after {:?}", frozen_at.elapsed());
            let metrics = MetricSamples::scrape(healthy);
            assert_eq!(
                metrics.value("rs_registry_expirations_total"),
                0.0,
                "after {:?}",
                frozen_at.elapsed()
            );
            max_held = metrics.sum("rs_registry_leases_held").max(max_held);
            thread::sleep(Duration::from_secs(1));
        }
        assert_eq!(max_held, 3.0, "three clients must have hung on the frozen node");
        assert_eq!(drain.join().unwrap(), "timed_out", "the stuck caller cannot have seen the drain");
        cluster.nodes[frozen].resume();
        cluster.nodes[frozen].wait_ready();
        callers.remove(1).stop();
    }
}

fn call_services(callers: &mut [ClientProcess]) -> Result<(), String> {
    for caller in callers {
        for (service, _) in RELEASES {
            let results: CallResults = caller.query("call", &["RestTemplate", service, "1"])?;
            if !results.failures.is_empty() {
                return Err(format!("{results:?}"));
            }
        }
    }
    Ok(())
}

/// Drains a new instance for less than a client's socket timeout.
fn drain_state(addr: SocketAddr) -> serde_json::Value {
    let document = Document::new("OLD", "old-1").lease_secs(3600);
    document.register().expect_eventually(addr, 204);
    let request = Request::put(
        "/eureka/apps/OLD/old-1/status?value=OUT_OF_SERVICE&wait=readers&settle=0s&timeout=170s",
    );
    request.read_timeout(FREEZE).expect(addr).value()["state"].clone()
}
