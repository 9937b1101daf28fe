//! Fault injection scenarios. The overview page must show what is affected and why.

use std::fs::{self, File};
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, until};
use serde_json::{Value, json};

use super::{STEADY, browse, register_services, subnet, url};

/// Builds a scenario in which one line of the overview must contain all of `words`.
fn situation(name: &str, addr: SocketAddr, words: &[&str]) -> Value {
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
        let found = health["alerts"].as_array().into_iter().flatten().any(|alert| alert["kind"] == kind);
        found.then_some(()).ok_or_else(|| health["alerts"].to_string())
    });
}

/// Starts a single node, registers the standard services, and calls `inject_fault`.
fn planted(flags: &[&str], plant: impl FnOnce(SocketAddr)) -> Cluster {
    let cluster = Cluster::start_with(1, flags);
    register_services(cluster.addrs()[0]);
    plant(cluster.addrs()[0]);
    cluster
}

#[test]
#[ignore = "needs Chromium: tests/dashboard/run.sh"]
fn the_first_screen_names_what_is_wrong_with_applications() {
    let nobody = planted(&[], |addr| {
        for number in [1, 2] {
            register(addr, &instance("CURRENCY", number).set("status", "DOWN".into()));
        }
    });
    let half = planted(&[], |addr| {
        register(addr, &instance("PRICING", 1));
        register(addr, &instance("PRICING", 2).lease_secs(1));
        wait_for_alert(addr, "instances_expired");
    });
    let misspelt = planted(&[], |addr| {
        for (number, vip) in [(1, "mailer"), (2, "mialer"), (3, "mailer")] {
            register(addr, &instance("MAILER", number).set("vipAddress", vip.into()));
        }
    });
    let no_port = planted(&[], |addr| {
        register(addr, &instance("MAILER", 1));
        register(addr, &instance("MAILER", 2).set("port", json!({"$": 8080, "@enabled": "false"})));
    });
    let bad_version = planted(&[], |addr| {
        for (number, version, status) in [(1, "1.0", "UP"), (2, "2.0", "DOWN"), (3, "2.0", "DOWN")] {
            let document = instance("GEO", number).set("metadata", json!({"version": version}));
            register(addr, &document.set("status", status.into()));
        }
    });
    let (forgotten, age) = forgotten_override();
    let addr = |cluster: &Cluster| cluster.addrs()[0];
    let mut situations = [
        situation("none up", addr(&nobody), &["CURRENCY has no healthy instances", "2 DOWN"]),
        situation(
            "half expired",
            addr(&half),
            &["PRICING lost 1 instance", "Expired: pricing-2", "1 still UP"],
        ),
        situation("VIP misspelt", addr(&misspelt), &["MAILER", "1 of 3", "mialer"]),
        situation("port off", addr(&no_port), &["MAILER", "cannot call 1 of 2", "the port is disabled"]),
        situation("bad version", addr(&bad_version), &["GEO has 1 of 3 instances UP", "run version 2.0"]),
        situation(
            "forgotten override",
            addr(&forgotten),
            &["BILLING has 1 status override", "billing-1", age],
        ),
    ];
    situations[1]["asks"] =
        json!(["Clear expired instances", "PRICING. The cluster forgets its 1 expired instance"]);
    // Not the drained instance, which returns to service with its next registration.
    situations[5]["asks"] = json!(["Return to service", "billing-1.shop.internal:8080 of BILLING."]);
    browse("situations.js", &json!({"situations": situations}));
}

/// The overview text for a long-lived override.
const FORGOTTEN: &str = "This may have been forgotten";

/// Starts a node with an override and a completed drain. Both are backdated by two hours if libfaketime is
/// installed. Also returns the text expected on the overview.
fn forgotten_override() -> (Cluster, &'static str) {
    let library = ["x86_64", "aarch64"]
        .map(|machine| PathBuf::from(format!("/usr/lib/{machine}-linux-gnu/faketime/libfaketime.so.1")))
        .into_iter()
        .find(|library| library.exists());
    let mut cluster = Cluster::start_prepared(1, |specs| {
        if let Some(library) = &library {
            let moved = [("LD_PRELOAD", library.display().to_string()), ("FAKETIME", "-2h".to_owned())];
            specs[0].environment.extend(moved.map(|(name, value)| (name.to_owned(), value)));
        }
    });
    let addr = cluster.addrs()[0];
    register_services(addr);
    let path = "/eureka/apps/BILLING/billing-1.shop.internal%3A8080/status?value=OUT_OF_SERVICE";
    assert_eq!(Request::put(path).expect(addr).status, 200);
    let drain = "/eureka/apps/BILLING/billing-2.shop.internal%3A8080/status?value=OUT_OF_SERVICE&wait=readers&settle=300ms";
    assert_eq!(Request::put(drain).expect(addr).status, 200);
    if library.is_none() {
        println!("libfaketime not found; not backdating the override");
        return (cluster, "Remove it when the work is done");
    }
    cluster.nodes[0].terminate();
    cluster.nodes[0].spec.environment.clear();
    cluster.nodes[0].start();
    cluster.nodes[0].wait_ready();
    (cluster, FORGOTTEN)
}

#[test]
#[ignore = "needs Chromium: tests/dashboard/run.sh"]
fn the_first_screen_names_a_silent_zone() {
    const APPS: [&str; 4] = ["CART", "ORDERS", "SEARCH", "STOCK"];
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let in_zone = |zone: &str, number: usize| {
        APPS.map(|app| instance(app, number).lease_secs(9).set("metadata", json!({"zone": zone})))
    };
    let well = [in_zone("eu-west-1b", 2), in_zone("eu-west-1c", 3)].concat();
    in_zone("eu-west-1a", 1).iter().chain(&well).for_each(|document| register(addr, document));
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                // Re-register if the lease expired because the machine is overloaded.
                for document in &well {
                    if document.renew().expect(addr).status == 404 {
                        register(addr, document);
                    }
                }
                thread::sleep(Duration::from_millis(500));
            }
        });
        // Stops the heartbeat thread even if the test panics.
        let _over = Over(&is_over);
        wait_for_alert(addr, "zone_outage");
        // The leases may be either overdue or expired by the time the page loads.
        let words = ["Zone eu-west-1a is down", "0 UP; 4 ", "Check the zone"];
        browse("situations.js", &json!({"situations": [situation("a zone silent", addr, &words)]}));
    });
}

struct Over<'a>(&'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "needs Chromium: tests/dashboard/run.sh"]
fn the_first_screen_names_what_is_wrong_with_nodes() {
    let disk = SmallDisk::mount();
    let mut cluster = Cluster::start_prepared(3, |specs| {
        specs.iter_mut().for_each(|spec| spec.extra_flags = STEADY.map(str::to_owned).to_vec());
        if let Some(disk) = &disk {
            specs[2].data_dir = disk.0.path().join("data");
        }
    });
    let addr = cluster.addrs()[0];
    register_services(addr);
    let look = |name: &str, words: &[&str]| {
        browse("situations.js", &json!({"situations": [situation(name, addr, words)]}));
    };
    match &disk {
        Some(disk) => {
            disk.fill();
            // The node only detects the full disk once its log outgrows the allocated space.
            for number in 1..=40 {
                let text = "x".repeat(20_000);
                let document = instance("LARGE", number).set("metadata", json!({"text": text}));
                // If that node is the leader, writes fail until a new leader is elected.
                until("a registration", || match document.register().expect(addr).status {
                    204 => Ok(()),
                    status => Err(status.to_string()),
                });
            }
            wait_for_alert(addr, "node_not_ready");
            look("a full disk", &["Node 3", "No space left on device"]);
            let mut own =
                situation("its own page", cluster.addrs()[2], &["Node 3 is not ready", "may be stale"]);
            own["notice"] = "Showing data ".into();
            browse("situations.js", &json!({"situations": [own]}));
        }
        None => println!("skipping the full-disk scenario: cannot mount tmpfs"),
    }
    cluster.nodes[2].kill();
    wait_for_alert(addr, "node_unreachable");
    look("a dead follower", &["Node 3 is unreachable", "Fault tolerance: 0", "Next step: "]);
    cluster.nodes[1].kill();
    wait_for_alert(addr, "quorum_lost");
    look("no quorum", &["Quorum lost: registry is read-only", "2 nodes unreachable: 2, 3"]);
}

/// A tmpfs mount that is unmounted on drop.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    /// Returns `None` if mounting fails, for example without privileges.
    fn mount() -> Option<Self> {
        let dir = tempfile::tempdir().expect("failed to create temp dir");
        let mount =
            Command::new("mount").args(["-t", "tmpfs", "-o", "size=64m", "tmpfs"]).arg(dir.path()).status();
        mount.is_ok_and(|status| status.success()).then(|| {
            fs::create_dir(dir.path().join("data")).expect("failed to create data directory");
            Self(dir)
        })
    }

    fn fill(&self) {
        let mut file = File::create(self.0.path().join("filler")).expect("failed to create filler file");
        while file.write_all(&[b'x'; 4096]).is_ok() {}
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily: the node may still be running if the test failed.
        let unmount = Command::new("umount").arg("--lazy").arg(self.0.path()).status();
        assert!(unmount.is_ok_and(|status| status.success()) || thread::panicking(), "umount");
    }
}
