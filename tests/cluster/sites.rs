//! Two clusters replicate to each other as lanes. Callers fail over to the remote site while no local
//! instance is up.

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, TestDir, until};
use serde_json::Value;

/// Configures a cluster without starting its nodes.
fn configure_cluster(size: u64) -> Cluster {
    Cluster::configure_in(TestDir::temporary(), size, |_| {})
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
    let body = Request::get(&format!("{base}/apps")).accept_json().expect(addr).value();
    let applications = body["applications"]["application"].as_array().expect("applications").clone();
    let orders = applications.into_iter().find(|application| application["name"] == "ORDERS");
    let instances = orders.map(|orders| orders["instance"].clone()).unwrap_or_default();
    let up = |instance: &Value| {
        (instance["status"] == "UP").then(|| instance["instanceId"].as_str().expect("ID").to_owned())
    };
    instances.as_array().into_iter().flatten().filter_map(up).collect()
}

fn wait_for_orders(addr: SocketAddr, base: &str, expected: &[&str]) {
    until(&format!("ORDERS is {expected:?} at {base}"), || match orders(addr, base) {
        actual if actual == expected => Ok(()),
        actual => Err(format!("{actual:?}")),
    });
}

/// A caller that asserts that at least one instance is always available.
struct FailoverCaller {
    stop_flag: Arc<AtomicBool>,
    calls: Arc<AtomicUsize>,
    handle: JoinHandle<()>,
}

impl FailoverCaller {
    fn start(addr: SocketAddr) -> Self {
        let (stop_flag, calls) = (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
        let (stopped, call_count) = (stop_flag.clone(), calls.clone());
        let handle = thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                assert!(!orders(addr, "/eureka/else-us").is_empty(), "no instance available");
                call_count.fetch_add(1, Ordering::Relaxed);
                thread::sleep(Duration::from_millis(20));
            }
        });
        Self { stop_flag, calls, handle }
    }

    /// Returns once a whole call has seen the current state, however quickly the test proceeds.
    fn wait_for_call(&self) {
        let in_flight = self.calls.load(Ordering::Relaxed) + 1;
        until("the caller completes another call", || {
            assert!(!self.handle.is_finished(), "caller panicked");
            let calls = self.calls.load(Ordering::Relaxed);
            if calls > in_flight { Ok(()) } else { Err(format!("{calls} calls")) }
        });
    }

    fn stop(self) {
        self.wait_for_call();
        self.stop_flag.store(true, Ordering::Relaxed);
        self.handle.join().expect("caller panicked");
    }
}

#[test]
fn callers_fail_over_and_back_despite_node_and_site_loss() {
    let (mut eu, mut us) = (configure_cluster(1), configure_cluster(3));
    replicate(&mut eu, &us, "eu");
    replicate(&mut us, &eu, "us");
    eu.start_nodes();
    us.start_nodes();
    let (eu_addr, us_addrs) = (eu.addrs()[0], us.addrs());
    let document = |id: &str, ip: &str| Document::new("ORDERS", id).set("ipAddr", ip.into());
    let (local, remote) = (document("home", "10.1.0.1"), document("away", "10.2.0.1"));
    assert_eq!(local.register().expect(eu_addr).status, 204);
    assert_eq!(remote.register().expect(us_addrs[0]).status, 204);
    wait_for_orders(eu_addr, "/eureka/lane-us", &["away"]);
    wait_for_orders(us_addrs[0], "/eureka/lane-eu", &["home"]);
    assert_eq!(orders(eu_addr, "/eureka/else-us"), ["home"]);
    let caller = FailoverCaller::start(eu_addr);

    assert_eq!(local.cancel().expect(eu_addr).status, 200);
    wait_for_orders(eu_addr, "/eureka/else-us", &["away"]);
    wait_for_orders(us_addrs[1], "/eureka/else-eu", &["away"]);
    caller.wait_for_call();
    assert_eq!(local.register().expect(eu_addr).status, 204);
    wait_for_orders(eu_addr, "/eureka/else-us", &["home"]);

    // The first URL is now unreachable, so replication fails over to the next one.
    us.nodes[0].kill();
    let second = document("second", "10.1.0.2");
    assert_eq!(second.register().expect(eu_addr).status, 204);
    wait_for_orders(us_addrs[1], "/eureka/lane-eu", &["home", "second"]);
    caller.wait_for_call();

    us.nodes.iter_mut().skip(1).for_each(|node| node.kill());
    assert_eq!(second.cancel().expect(eu_addr).status, 200);
    assert_eq!(orders(eu_addr, "/eureka/else-us"), ["home"]);
    assert_eq!(orders(eu_addr, "/eureka/lane-us"), ["away"], "site loss should look like a partition");
    caller.wait_for_call();
    us.start_nodes();
    wait_for_orders(us_addrs[2], "/eureka/lane-eu", &["home"]);
    caller.stop();

    // Neither site replicates the other's instances back.
    for addr in [eu_addr, us_addrs[0]] {
        let all = Request::get("/eureka/with-lanes/apps").accept_json().expect(addr).text();
        assert!(!all.contains("-LANE-EU-LANE-") && !all.contains("-LANE-US-LANE-"), "{all}");
    }
}
