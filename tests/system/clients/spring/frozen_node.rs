//! Spring clients with default intervals and timeouts stay listed while their node is frozen.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document, MetricSamples, run, until_within};

use super::super::application::ClientProcess;
use super::super::drivers::{BOOT_3_DEFAULT_TRANSPORT, BOOT_4_DEFAULT_TRANSPORT, Transport, java};
use super::super::load::CallResults;

const FREEZE: Duration = Duration::from_secs(6 * 60);
const RELEASES: [(&str, Transport); 2] =
    [("boot-3", BOOT_3_DEFAULT_TRANSPORT), ("boot-4", BOOT_4_DEFAULT_TRANSPORT)];

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn default_clients_outlast_a_frozen_follower() {
    assert_clients_outlast(Cluster::follower);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn default_clients_outlast_a_frozen_leader() {
    assert_clients_outlast(Cluster::leader);
}

fn assert_clients_outlast(select_node: fn(&mut Cluster) -> usize) {
    let mut cluster = Cluster::start(3);
    let frozen = select_node(&mut cluster);
    let addrs = cluster.addrs();
    let healthy = addrs[(frozen + 1) % 3];
    let url = |index: usize| format!("http://{}/eureka/", addrs[index % 3]);
    // A client shuffles its URLs, but starts with those of its own zone.
    let start = |(line, transport): (&str, Transport), name: &str, setting: &str, first: usize| {
        let zones = "-Deureka.client.availability-zones.us-east-1=own,defaultZone";
        let own_url = format!("-Deureka.client.service-url.own={}", url(first));
        let mut command = java(line, transport, &["-Dtest.default-intervals=true", setting, zones, &own_url]);
        command.args([name, name, name, &format!("{},{}", url(first + 1), url(first + 2)), "{}"]);
        ClientProcess::start(&mut command, cluster.scratch(&format!("{name}.log")))
    };
    let _services =
        RELEASES.map(|release| start(release, release.0, "-Deureka.instance.non-secure-port=0", frozen));
    let mut callers = [
        start(RELEASES[0], "stuck-caller", "-Dspring.profiles.active=caller", frozen),
        start(RELEASES[1], "current-caller", "-Dspring.profiles.active=caller", frozen + 1),
    ];
    until_within(Duration::from_secs(120), "the callers reach both services", || call_services(&mut callers));

    cluster.nodes[frozen].pause();
    let drain = thread::spawn(move || assert_drain_times_out(healthy));
    let frozen_at = Instant::now();
    let mut max_held = 0.0;
    while frozen_at.elapsed() < FREEZE {
        assert_eq!(call_services(&mut callers), Ok(()), "after {:?}", frozen_at.elapsed());
        let metrics = MetricSamples::scrape(healthy);
        assert_eq!(metrics.value("rs_registry_expirations_total"), 0.0, "after {:?}", frozen_at.elapsed());
        max_held = metrics.sum("rs_registry_leases_held").max(max_held);
        thread::sleep(Duration::from_secs(1));
    }
    assert_eq!(max_held, 3.0, "three clients must have hung on the frozen node");
    drain.join().unwrap();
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

/// Drains a new instance for less than a client's socket timeout, so the stuck caller cannot see that.
fn assert_drain_times_out(addr: SocketAddr) {
    let document = Document::new("OLD", "old-1").lease_secs(3600);
    document.register().expect_eventually(addr, 204);
    let started_at = Instant::now();
    let output = run(&[
        "drain",
        "OLD",
        "old-1",
        "--force",
        "--settle=0s",
        "--timeout=170s",
        &format!("--urls=http://{addr}"),
    ]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(5), "only the frozen node blocks the drain: {error}");
    assert!(started_at.elapsed() >= Duration::from_secs(170), "{error}");
}
