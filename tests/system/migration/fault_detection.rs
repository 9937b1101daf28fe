//! Verifies that the prober and the recording proxies detect injected faults.

use std::sync::Arc;

use rs_registry_testkit::{Cluster, Document, Request, until};

use super::event_log::EventLog;
use super::fleet::LivenessLedger;
use super::prober::Prober;
use super::traffic_monitor::{RecordingProxy, TrafficMonitor};

/// A single node and a client that the ledger records as alive.
struct FaultFixture {
    node: Cluster,
    client: Document,
    events: Arc<EventLog>,
    ledger: Arc<LivenessLedger>,
}

impl FaultFixture {
    fn new() -> Self {
        let fixture = Self {
            node: Cluster::start(1),
            client: Document::new("ORDERS", "127.0.0.1:orders:1"),
            events: Arc::new(EventLog::new()),
            ledger: Arc::new(LivenessLedger::default()),
        };
        fixture.register(&fixture.client);
        fixture
    }

    fn register(&self, client: &Document) {
        assert_eq!(client.register().expect(self.node.addrs()[0]).status, 204);
        self.ledger.record_start(&client.app, &client.id);
    }

    fn deregister_externally(&self) {
        assert_eq!(self.client.cancel().expect(self.node.addrs()[0]).status, 200);
    }

    fn wait_for_violation(&self, expected: &str) {
        until(&format!("a violation containing \"{expected}\" is reported"), || {
            let violations = self.events.violations().join("\n");
            if violations.contains(expected) { Ok(()) } else { Err(violations) }
        });
    }

    /// Starts a prober and waits until it has seen every service.
    fn start_prober(&self) -> Prober {
        let mut prober = Prober::new(&self.events, &self.ledger);
        prober.add_target("node 1".to_owned(), self.node.addrs()[0]).mark_running();
        // Once the second lookup is counted, the results of the first have been recorded.
        until("the prober has completed a lookup", || match prober.lookups() {
            0 | 1 => Err("not yet".to_owned()),
            _ => Ok(()),
        });
        prober
    }
}

#[test]
fn detects_service_without_live_instances() {
    let fixture = FaultFixture::new();
    let _prober = fixture.start_prober();
    fixture.events.assert_no_violations();
    fixture.deregister_externally();
    fixture.wait_for_violation("lists no live UP instance of ORDERS");
}

#[test]
fn detects_lost_instance_while_another_remains() {
    let fixture = FaultFixture::new();
    fixture.register(&Document::new("ORDERS", "127.0.0.1:orders:2"));
    let _prober = fixture.start_prober();
    fixture.events.assert_no_violations();
    fixture.deregister_externally();
    fixture.wait_for_violation("no longer lists ORDERS/127.0.0.1:orders:1");
    assert!(!fixture.events.text().contains("lists no live UP instance"), "{}", fixture.events.text());
}

#[test]
fn detects_crashed_server() {
    let mut fixture = FaultFixture::new();
    let _prober = fixture.start_prober();
    fixture.node.nodes[0].kill();
    fixture.wait_for_violation("did not respond");
}

#[test]
fn detects_404_for_live_client_renewal() {
    let fixture = FaultFixture::new();
    let runtime = rs_registry_testkit::client_runtime();
    let traffic = Arc::new(TrafficMonitor::new(&fixture.events, &fixture.ledger));
    let recording_proxy = RecordingProxy::open(runtime.handle(), &traffic, &fixture.node.addrs());
    assert_eq!(fixture.client.renew().expect(recording_proxy.addr()).status, 200);
    fixture.events.assert_no_violations();
    fixture.deregister_externally();
    assert_eq!(fixture.client.renew().expect(recording_proxy.addr()).status, 404);
    fixture.wait_for_violation("returned 404 for a renewal of ORDERS/127.0.0.1:orders:1");
    assert_eq!(traffic.renewals(), 2);
}

#[test]
fn ignores_404_for_stopping_client() {
    let fixture = FaultFixture::new();
    let runtime = rs_registry_testkit::client_runtime();
    let traffic = Arc::new(TrafficMonitor::new(&fixture.events, &fixture.ledger));
    let recording_proxy = RecordingProxy::open(runtime.handle(), &traffic, &fixture.node.addrs());
    fixture.ledger.record_stop(&fixture.client.app, &fixture.client.id);
    fixture.deregister_externally();
    assert_eq!(fixture.client.renew().expect(recording_proxy.addr()).status, 404);
    fixture.events.assert_no_violations();
}

#[test]
fn proxy_without_upstreams_closes_connections() {
    let fixture = FaultFixture::new();
    let runtime = rs_registry_testkit::client_runtime();
    let traffic = Arc::new(TrafficMonitor::new(&fixture.events, &fixture.ledger));
    let recording_proxy = RecordingProxy::open(runtime.handle(), &traffic, &fixture.node.addrs());
    recording_proxy.set_upstreams(&[]);
    assert!(Request::get("/eureka/apps").send(recording_proxy.addr()).is_err());
    recording_proxy.set_upstreams(&fixture.node.addrs());
    assert_eq!(Request::get("/eureka/apps").expect(recording_proxy.addr()).status, 200);
}
