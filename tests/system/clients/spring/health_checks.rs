//! Callers lose a service that fails its health check and get it back, with the recommended properties.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, MetricSamples, Request, free_addr, run_ok, until, until_within};
use serde_json::Value;

use super::super::application::ClientProcess;
use super::super::drivers::{BOOT_4_DEFAULT_TRANSPORT, java};
use super::super::load::CallResults;
use super::recommended::recommended_properties;

const MAX_DETECTION: Duration = Duration::from_secs(25);
const MAX_RECOVERY: Duration = Duration::from_secs(15);
const METADATA: &str = r#"{"probe": "http"}"#;

fn start(cluster: &Cluster, name: &str, id: &str, settings: &[String]) -> ClientProcess {
    let mut settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    settings.extend(["-Dtest.default-intervals=true", "-Deureka.instance.non-secure-port=${server.port}"]);
    let port = format!("-Dserver.port={}", free_addr().port());
    settings.push(&port);
    let urls: Vec<String> = cluster.addrs().iter().map(|addr| format!("http://{addr}/eureka/")).collect();
    let mut command = java("boot-4-actuator", BOOT_4_DEFAULT_TRANSPORT, &settings);
    command.args([name, id, name, &urls.join(","), METADATA]);
    ClientProcess::start(&mut command, cluster.scratch(&format!("{id}.log")))
}

fn detail(id: &str, addr: SocketAddr) -> Value {
    Request::get(&format!("/api/instances/STOCK/{id}")).expect(addr).value()
}

fn wait_for(id: &str, addr: SocketAddr, pointer: &str, expected: &str) {
    until(expected, || {
        let found = detail(id, addr);
        if found.pointer(pointer).is_some_and(|value| value == expected) {
            Ok(())
        } else {
            Err(found.to_string())
        }
    });
}

/// Waits until six calls in a row succeed, and reach this many instances. Returns when the first of them started.
fn wait_for_calls(caller: &mut ClientProcess, instances: usize) -> Instant {
    until_within(3 * MAX_DETECTION, "the calls succeed", || {
        let started_at = Instant::now();
        let calls: CallResults = caller.query("call", &["RestTemplate", "stock", "6"])?;
        if calls.failures.is_empty() && calls.answers.len() == instances {
            Ok(started_at)
        } else {
            Err(format!("{calls:?}"))
        }
    })
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn service_that_fails_or_hangs_gets_no_calls_until_it_recovers() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.addrs()[cluster.leader()];
    let mut settings = recommended_properties();
    settings.push("-Dserver.tomcat.threads.max=10".to_owned());
    let ids = ["a", "b", "c"];
    let [mut broken, _others @ ..] = ids.map(|id| start(&cluster, "stock", id, &settings));
    settings.extend(["-Dspring.profiles.active=caller", "-Dtest.call-timeout-ms=500"].map(str::to_owned));
    let mut caller = start(&cluster, "shop", "caller", &settings);
    for id in ids {
        wait_for(id, leader, "/health_check/result", "status 200");
    }
    wait_for_calls(&mut caller, 3);

    for fault in ["ERROR", "HANG"] {
        broken.execute("fault", &[fault]).unwrap();
        let broken_at = Instant::now();
        let detection = wait_for_calls(&mut caller, 2) - broken_at;
        broken.execute("fault", &["NONE"]).unwrap();
        let repaired_at = Instant::now();
        let recovery = wait_for_calls(&mut caller, 3) - repaired_at;
        println!("{fault}: no calls after {detection:.1?}, and calls again after {recovery:.1?}");
        assert!(detection < MAX_DETECTION && recovery < MAX_RECOVERY);
    }
}

/// With default intervals, the 503 outlasts three checks.
#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn return_to_service_causes_no_mark_and_the_management_port_is_checked() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let urls = format!("--urls=http://{addr}");
    let management = free_addr();
    let mut drained =
        start(&cluster, "stock", "a", &[format!("-Dmanagement.server.port={}", management.port())]);
    let _witness = start(&cluster, "stock", "b", &[]);
    for id in ["a", "b"] {
        wait_for(id, addr, "/health_check/result", "status 200");
    }
    assert_eq!(detail("a", addr)["health_check"]["url"], format!("http://{management}/actuator/health"));

    run_ok(&["put-status", "STOCK", "a", "out-of-service", &urls]);
    until("it has fetched its status", || match Request::get("/actuator/health").expect(management).status {
        503 => Ok(()),
        status => Err(status.to_string()),
    });
    run_ok(&["put-status", "STOCK", "a", "remove", &urls]);
    sleep(Duration::from_secs(15));
    assert_eq!(detail("a", addr)["health_check"]["result"], "status 503");
    wait_for("a", addr, "/health_check/result", "status 200");
    assert_eq!(MetricSamples::scrape(addr).value("rs_registry_probe_marks_total"), 0.0);

    drained.execute("fault", &["UNREADY"]).unwrap();
    wait_for("a", addr, "/mark", "not serving; probe: health check failed");
}
