//! Two clusters replicate to each other as lanes. Callers fail over to the remote site while no local
//! instance is up.

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rs_registry_testkit::{Cluster, Directory, Document, Request, until};
use serde_json::Value;

/// Configures a cluster without starting its nodes.
fn founded(size: u64) -> Cluster {
    Cluster::founded_in(Directory::temporary(), size, |_| {})
}

/// Configures `from` to replicate into the lane `lane` of `to`.
fn replicate(from: &mut Cluster, to: &Cluster, lane: &str) {
    let urls: Vec<String> =
        to.addrs().iter().map(|addr| format!("\"http://{addr}/eureka/lane-{lane}/\"")).collect();
    let config = from.scratch("config.toml");
    fs::write(&config, format!("[[eureka_peer]]\nurls = [{}]\n", urls.join(", "))).expect("write config");
    for node in &mut from.nodes {
        node.spec.extra_flags = vec!["--config".to_owned(), config.display().to_string()];
    }
}

/// Returns the IDs of the `ORDERS` instances that a client with this base URL sees as `UP`.
fn orders(addr: SocketAddr, base: &str) -> Vec<String> {
    let answer = Request::get(&format!("{base}/apps")).accept_json().expect(addr).value();
    let applications = answer["applications"]["application"].as_array().expect("applications").clone();
    let orders = applications.into_iter().find(|application| application["name"] == "ORDERS");
    let instances = orders.map(|orders| orders["instance"].clone()).unwrap_or_default();
    let up = |instance: &Value| {
        (instance["status"] == "UP").then(|| instance["instanceId"].as_str().expect("ID").to_owned())
    };
    instances.as_array().into_iter().flatten().filter_map(up).collect()
}

fn until_orders(addr: SocketAddr, base: &str, wanted: &[&str]) {
    until(&format!("ORDERS is {wanted:?} at {base}"), || match orders(addr, base) {
        found if found == wanted => Ok(()),
        found => Err(format!("{found:?}")),
    });
}

/// A caller that asserts that at least one instance is always available.
struct Caller {
    is_over: Arc<AtomicBool>,
    calls: Arc<AtomicUsize>,
    calling: JoinHandle<()>,
}

impl Caller {
    fn start(addr: SocketAddr) -> Self {
        let (is_over, calls) = (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
        let (ends, counts) = (is_over.clone(), calls.clone());
        let calling = thread::spawn(move || {
            while !ends.load(Ordering::Relaxed) {
                assert!(!orders(addr, "/eureka/else-us").is_empty(), "no instance available");
                counts.fetch_add(1, Ordering::Relaxed);
                thread::sleep(Duration::from_millis(20));
            }
        });
        Self { is_over, calls, calling }
    }

    fn stop(self) {
        self.is_over.store(true, Ordering::Relaxed);
        self.calling.join().expect("caller panicked");
        assert!(self.calls.load(Ordering::Relaxed) > 10);
    }
}

#[test]
fn callers_change_sides_and_come_back_while_nodes_and_a_whole_site_are_lost() {
    let (mut eu, mut us) = (founded(1), founded(3));
    replicate(&mut eu, &us, "eu");
    replicate(&mut us, &eu, "us");
    eu.start_nodes();
    us.start_nodes();
    let (here, there) = (eu.addrs()[0], us.addrs());
    let document = |id: &str, ip: &str| Document::new("ORDERS", id).set("ipAddr", ip.into());
    let (home, away) = (document("home", "10.1.0.1"), document("away", "10.2.0.1"));
    assert_eq!(home.register().expect(here).status, 204);
    assert_eq!(away.register().expect(there[0]).status, 204);
    until_orders(here, "/eureka/lane-us", &["away"]);
    until_orders(there[0], "/eureka/lane-eu", &["home"]);
    assert_eq!(orders(here, "/eureka/else-us"), ["home"]);
    let caller = Caller::start(here);

    assert_eq!(home.cancel().expect(here).status, 200);
    until_orders(here, "/eureka/else-us", &["away"]);
    until_orders(there[1], "/eureka/else-eu", &["away"]);
    assert_eq!(home.register().expect(here).status, 204);
    until_orders(here, "/eureka/else-us", &["home"]);

    // The first URL is now unreachable, so replication fails over to the next one.
    us.nodes[0].kill();
    let second = document("second", "10.1.0.2");
    assert_eq!(second.register().expect(here).status, 204);
    until_orders(there[1], "/eureka/lane-eu", &["home", "second"]);

    us.nodes.iter_mut().skip(1).for_each(|node| node.kill());
    assert_eq!(second.cancel().expect(here).status, 200);
    assert_eq!(orders(here, "/eureka/else-us"), ["home"]);
    assert_eq!(orders(here, "/eureka/lane-us"), ["away"], "site loss should look like a partition");
    us.start_nodes();
    until_orders(there[2], "/eureka/lane-eu", &["home"]);
    caller.stop();

    // Neither site replicates the other's instances back.
    for addr in [here, there[0]] {
        let all = Request::get("/eureka/with-lanes/apps").accept_json().expect(addr).text();
        assert!(!all.contains("-LANE-EU-LANE-") && !all.contains("-LANE-US-LANE-"), "{all}");
    }
}
