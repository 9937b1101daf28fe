//! Replication is idempotent: a Eureka batch delivered several times to every node takes effect only once.

use std::sync::Arc;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, TestDir, free_addr_at, until};
use serde_json::json;

use super::duplicator::BatchDuplicator;
use super::environment::EUREKA_HOSTS;
use super::eureka_server::{EurekaServer, service_url};
use super::event_log::{EventLog, report};
use super::listing::{difference, listing, wait_for_up_instances};

/// Longer than Eureka's delay before it retries a batch.
const QUIET_PERIOD: Duration = Duration::from_millis(1_500);

/// The renewal interval outlasts the test, because Eureka retries a batch until the next renewal is due.
const LEASE_SECS: u32 = 3_600;
const RENEWAL_SECS: u32 = 30;

struct IdempotencyScenario {
    eureka: EurekaServer,
    cluster: Cluster,
    duplicator: Arc<BatchDuplicator>,
    events: EventLog,
    changes: usize,
}

#[test]
#[ignore = "needs a Eureka server and clients: tests/system/migration/run.sh"]
fn duplicate_replication_batches_are_idempotent() {
    let runtime = rs_registry_testkit::client_runtime();
    let cluster = Cluster::start_in(TestDir::named("migration", "retried"), 3, |_| {});
    let duplicator = BatchDuplicator::new();
    let peers = cluster.addrs().into_iter().map(|addr| {
        let repeater = duplicator.open(runtime.handle(), addr);
        format!("http://{repeater}/eureka/")
    });
    let mut eureka =
        EurekaServer::new(free_addr_at(EUREKA_HOSTS[0]), peers.collect(), cluster.scratch("eureka.log"));
    // Disable self-registration, which would count as an extra change.
    eureka.extra_args.push("--eureka.client.register-with-eureka=false".to_owned());
    eureka.start();
    let mut run = IdempotencyScenario { eureka, cluster, duplicator, events: EventLog::new(), changes: 0 };

    let lease = json!({"renewalIntervalInSecs": RENEWAL_SECS, "durationInSecs": LEASE_SECS});
    let client = Document::new("ORDERS", "127.0.0.1:orders:1").set("leaseInfo", lease.clone());
    let client = client.set("metadata", json!({"zone": "a", "odd key_$": "ż <&>"}));
    // Use a different IP address so that this instance does not displace the first.
    let other = Document::new("STOCK", "127.0.0.1:stock:1").set("ipAddr", json!("10.2.2.3"));
    let other = other.set("leaseInfo", lease).set("status", json!("DOWN"));
    let subpath = |path: &str| format!("{}{path}", client.path());
    run.apply_and_verify(&client.register(), 204, "Register", &client, 1);
    run.apply_and_verify(&other.register(), 204, "Register", &other, 1);
    run.apply_and_verify(&client.renew(), 200, "Heartbeat", &client, 0);
    run.apply_and_verify(
        &Request::put(&subpath("/status?value=OUT_OF_SERVICE")),
        200,
        "StatusUpdate",
        &client,
        1,
    );
    run.apply_and_verify(&Request::put(&subpath("/metadata?zone=b")), 200, "Register", &client, 1);
    run.apply_and_verify(
        &Request::delete(&subpath("/status?value=UP")),
        200,
        "DeleteStatusOverride",
        &client,
        1,
    );
    run.apply_and_verify(&client.cancel(), 200, "Cancel", &client, 1);
    run.cluster.assert_states_equal();
    report("idempotency", &run.events.text(), &format!("{} changes, each shown once", run.changes));
}

#[test]
#[ignore = "needs a Eureka server and clients: tests/system/migration/run.sh"]
fn instances_that_stop_just_after_a_heartbeat_stay_removed() {
    let cluster = Cluster::start_in(TestDir::named("migration", "stopped"), 3, |_| {});
    let addrs = cluster.addrs();
    let peers = addrs.iter().copied().map(service_url).collect();
    let log_file = cluster.scratch("eureka.log");
    let mut eureka = EurekaServer::new(free_addr_at(EUREKA_HOSTS[0]), peers, log_file.clone());
    eureka.extra_args.push("--eureka.client.register-with-eureka=false".to_owned());
    eureka.start();

    let lease = json!({"renewalIntervalInSecs": RENEWAL_SECS, "durationInSecs": LEASE_SECS});
    let clients: Vec<Document> = (0..20)
        .map(|number| {
            Document::new("ORDERS", &format!("orders-{number}"))
                .set("ipAddr", json!(format!("10.2.3.{number}")))
                .set("leaseInfo", lease.clone())
        })
        .collect();
    for client in &clients {
        assert_eq!(client.register().expect(eureka.addr).status, 204);
    }
    wait_for_up_instances(addrs[0], clients.len());
    // A retried registration could otherwise follow its cancellation.
    std::thread::sleep(2 * QUIET_PERIOD);

    for client in &clients {
        assert_eq!(client.renew().expect(eureka.addr).status, 200);
        // Spreads the instances over several batches.
        std::thread::sleep(Duration::from_millis(100));
        assert_eq!(client.cancel().expect(eureka.addr).status, 200);
    }
    std::thread::sleep(2 * QUIET_PERIOD);
    let log = std::fs::read_to_string(log_file).expect("Eureka's log");
    assert!(log.contains("hence replicating the instance"), "no heartbeat got a 404");
    let listed = clients.iter().filter(|client| client.read().expect(addrs[0]).status != 404);
    assert_eq!(listed.count(), 0, "stopped instances are listed");
}

impl IdempotencyScenario {
    /// Sends a write to Eureka and asserts that clients of the nodes observe exactly `changes` changes.
    fn apply_and_verify(
        &mut self,
        request: &Request,
        status: u16,
        action: &str,
        client: &Document,
        changes: usize,
    ) {
        self.events.record(&format!("{action} of {}", client.id));
        self.duplicator.clear_deliveries();
        let before = self.duplicator.versions();
        let response = request.expect(self.eureka.addr);
        assert_eq!(response.status, status, "{request:?} to the Eureka server");
        until(&format!("{action} of {} has reached all nodes and retries stop", client.id), || {
            match self.duplicator.reached(action, &client.id) {
                (3, Some(last)) if last.elapsed() > QUIET_PERIOD => Ok(()),
                reached => Err(format!("{reached:?}")),
            }
        });
        let visible = self.duplicator.versions() - before;
        assert_eq!(visible, changes, "visible changes after {action} of {}", client.id);
        self.changes += visible;
        let eureka = listing(self.eureka.addr).unwrap_or_else(|error| panic!("{error}"));
        for addr in self.cluster.addrs() {
            let cluster = listing(addr).unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(difference(&eureka, &cluster), None, "Eureka and {addr} differ after {action}");
        }
    }
}
