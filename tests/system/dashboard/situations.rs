//! Fault injection scenarios. The overview page must show what is affected and why.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, StopOnDrop, until};
use serde_json::{Value, json};

use super::{STABLE_LEADER_FLAGS, register_services, run_browser_script, subnet, url};
use crate::chaos::disk_full::SmallDisk;

/// Builds a scenario in which one line of the overview must contain all of `words`.
fn scenario(name: &str, addr: SocketAddr, words: &[&str]) -> Value {
    json!({"situation": name, "url": url(addr), "words": words})
}

/// An instance with an address and the VIP of its application.
fn instance(app: &str, number: usize) -> Document {
    Document::new(app, &format!("{}-{number}", app.to_lowercase()))
        .set("hostName", format!("{}-{number}.shop.internal", app.to_lowercase()).into())
        .set("ipAddr", format!("10.30.{}.{number}", subnet(app)).into())
        .set("vipAddress", app.to_lowercase().into())
        .lease_secs(600)
}

fn register(addr: SocketAddr, document: &Document) {
    assert_eq!(document.register().expect(addr).status, 204);
}

fn wait_for_alert(addr: SocketAddr, kind: &str) {
    until(kind, || {
        let health = Request::get("/api/alerts").expect(addr).value();
        let is_firing = health["alerts"].as_array().into_iter().flatten().any(|alert| alert["kind"] == kind);
        is_firing.then_some(()).ok_or_else(|| health["alerts"].to_string())
    });
}

/// Instances that report `DOWN` raise only an `info` alert at first.
fn wait_for_warning(addr: SocketAddr, app: &str) {
    until("a warning", || {
        let health = Request::get(&format!("/api/alerts?app={app}")).expect(addr).value();
        (health["alerts"][0]["severity"] == "warning").then_some(()).ok_or_else(|| health.to_string())
    });
}

/// Starts a single node, registers the standard services, and calls `inject_fault`.
fn start_with_fault(flags: &[&str], inject_fault: impl FnOnce(SocketAddr)) -> Cluster {
    let cluster = Cluster::start_with(1, flags);
    register_services(cluster.addrs()[0]);
    inject_fault(cluster.addrs()[0]);
    cluster
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn overview_reports_application_faults() {
    let all_down = start_with_fault(&[], |addr| {
        for number in [1, 2] {
            register(addr, &instance("CURRENCY", number).set("status", "DOWN".into()));
        }
    });
    let half_expired = start_with_fault(&[], |addr| {
        register(addr, &instance("PRICING", 1));
        register(addr, &instance("PRICING", 2).lease_secs(1));
        until("the expiry", || {
            let health = Request::get("/api/alerts?app=PRICING").expect(addr).value();
            (health["alerts"][0]["expired"] == 1).then_some(()).ok_or_else(|| health.to_string())
        });
    });
    let misspelled_vip = start_with_fault(&[], |addr| {
        for (number, vip) in [(1, "mailer"), (2, "mialer"), (3, "mailer")] {
            register(addr, &instance("MAILER", number).set("vipAddress", vip.into()));
        }
    });
    let no_port = start_with_fault(&[], |addr| {
        register(addr, &instance("MAILER", 1));
        register(addr, &instance("MAILER", 2).set("port", json!({"$": 8080, "@enabled": "false"})));
    });
    let bad_version = start_with_fault(&[], |addr| {
        for (number, version, status) in [(1, "1.0", "UP"), (2, "2.0", "DOWN"), (3, "2.0", "DOWN")] {
            let document = instance("GEO", number).set("metadata", json!({"version": version}));
            register(addr, &document.set("status", status.into()));
        }
    });
    let (forgotten, age) = forgotten_override();
    let addr = |cluster: &Cluster| cluster.addrs()[0];
    let mut scenarios = [
        scenario("none up", addr(&all_down), &["CURRENCY has no healthy instances", "2 DOWN"]),
        scenario(
            "half expired",
            addr(&half_expired),
            &["PRICING has 1 of 2 instances healthy", "1 expired", "rs-registry alert clear PRICING"],
        ),
        scenario("VIP misspelt", addr(&misspelled_vip), &["MAILER", "1 of 3", "mialer"]),
        scenario("port off", addr(&no_port), &["MAILER", "cannot use 1 of 2", "the port is disabled"]),
        scenario("bad version", addr(&bad_version), &["GEO has 1 of 3 instances healthy", "run version 2.0"]),
        scenario(
            "forgotten override",
            addr(&forgotten),
            &["BILLING has 1 status override", "billing-1", age],
        ),
    ];
    wait_for_warning(addr(&bad_version), "GEO");
    scenarios[5]["isInfo"] = (age != FORGOTTEN_OVERRIDE_TEXT).into();
    scenarios[1]["asks"] =
        json!(["Clear expired instances", "PRICING. The cluster forgets its 1 expired instance"]);
    // Not the drained instance, which returns to service with its next registration.
    scenarios[5]["asks"] = json!(["Return to service", "billing-1.shop.internal:8080 of BILLING."]);
    run_browser_script("situations.js", &json!({"situations": scenarios}));
}

/// The overview text for a long-lived override.
const FORGOTTEN_OVERRIDE_TEXT: &str = "This may have been forgotten";

/// Starts a node with an override and a completed drain. Both are backdated by two hours if libfaketime is
/// installed. Also returns the text expected on the overview.
fn forgotten_override() -> (Cluster, &'static str) {
    let library = ["x86_64", "aarch64"]
        .map(|arch| PathBuf::from(format!("/usr/lib/{arch}-linux-gnu/faketime/libfaketime.so.1")))
        .into_iter()
        .find(|library| library.exists());
    let mut cluster = Cluster::start_prepared(1, |specs| {
        if let Some(library) = &library {
            let faketime_env =
                [("LD_PRELOAD", library.display().to_string()), ("FAKETIME", "-2h".to_owned())];
            specs[0].environment.extend(faketime_env.map(|(name, value)| (name.to_owned(), value)));
        }
    });
    let addr = cluster.addrs()[0];
    register_services(addr);
    let path =
        "/eureka/apps/BILLING/billing-1.shop.internal%3A8080/status?value=OUT_OF_SERVICE&until=removed";
    assert_eq!(Request::put(path).expect(addr).status, 200);
    let drain = "/eureka/apps/BILLING/billing-2.shop.internal%3A8080/status?value=OUT_OF_SERVICE&wait=readers&settle=300ms";
    assert_eq!(Request::put(drain).expect(addr).status, 200);
    if library.is_none() {
        println!("libfaketime not found; not backdating the override");
        return (cluster, "When the work is done, remove it");
    }
    cluster.nodes[0].terminate();
    cluster.nodes[0].spec.environment.clear();
    cluster.nodes[0].start();
    cluster.nodes[0].wait_ready();
    (cluster, FORGOTTEN_OVERRIDE_TEXT)
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn overview_reports_a_zone_outage() {
    const APPS: [&str; 4] = ["CART", "ORDERS", "SEARCH", "STOCK"];
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let in_zone = |zone: &str, number: usize| {
        APPS.map(|app| instance(app, number).lease_secs(9).set("metadata", json!({"zone": zone})))
    };
    let healthy = [in_zone("eu-west-1b", 2), in_zone("eu-west-1c", 3)].concat();
    in_zone("eu-west-1a", 1).iter().chain(&healthy).for_each(|document| register(addr, document));
    let should_stop = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !should_stop.load(Ordering::Relaxed) {
                // Re-register if the lease expired because the machine is overloaded.
                for document in &healthy {
                    if document.renew().expect(addr).status == 404 {
                        register(addr, document);
                    }
                }
                thread::sleep(Duration::from_millis(500));
            }
        });
        // Stops the heartbeat thread even if the test panics.
        let _stop_guard = StopOnDrop(&should_stop);
        wait_for_alert(addr, "zone_outage");
        // The leases may be either overdue or expired by the time the page loads.
        let words = ["Zone eu-west-1a is down", "is down 4 ", "Check the zone"];
        run_browser_script(
            "situations.js",
            &json!({"situations": [scenario("a zone silent", addr, &words)]}),
        );
    });
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn overview_reports_node_faults() {
    let disk = SmallDisk::mount().ok();
    let mut cluster = Cluster::start_prepared(3, |specs| {
        specs.iter_mut().for_each(|spec| spec.extra_flags = STABLE_LEADER_FLAGS.map(str::to_owned).to_vec());
        if let Some(disk) = &disk {
            specs[2].data_dir = disk.0.path().join("data");
        }
    });
    let addr = cluster.addrs()[0];
    register_services(addr);
    let assert_overview = |name: &str, words: &[&str]| {
        run_browser_script("situations.js", &json!({"situations": [scenario(name, addr, words)]}));
    };
    match &disk {
        Some(disk) => {
            disk.fill(0);
            // The node only detects the full disk once its log outgrows the allocated space.
            for number in 1..=40 {
                let text = "x".repeat(20_000);
                let document = instance("LARGE", number).set("metadata", json!({"text": text}));
                // If that node is the leader, writes fail until a new leader is elected.
                document.register().expect_eventually(addr, 204);
            }
            wait_for_alert(addr, "node_not_ready");
            assert_overview("a full disk", &["Node 3", "No space left on device"]);
            let mut failed_node_page =
                scenario("its own page", cluster.addrs()[2], &["Node 3 is not ready", "may be stale"]);
            failed_node_page["notice"] = "Showing data ".into();
            run_browser_script("situations.js", &json!({"situations": [failed_node_page]}));
        }
        None => println!("skipping the full-disk scenario: cannot mount tmpfs"),
    }
    cluster.nodes[2].kill();
    wait_for_alert(addr, "node_unreachable");
    assert_overview("a dead follower", &["Node 3 is unreachable", "Fault tolerance: 0", "Next step: "]);
    cluster.nodes[1].kill();
    wait_for_alert(addr, "quorum_lost");
    assert_overview("no quorum", &["Quorum lost: registry is read-only", "cannot reach node 2", "node 3"]);
}
