//! Self-preservation: when many of an application's leases become overdue together, they are temporarily held
//! instead of expired.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, MetricSamples, Request, StopOnDrop, applications, until};
use serde_json::Value;

const LEASE_SECS: u32 = 3;
const CLIENT_TIMEOUT: Duration = Duration::from_millis(700);

/// The clients of one application. Each can be made to stop renewing.
struct RenewingClients {
    documents: Vec<Document>,
    muted: Vec<AtomicBool>,
    stop: AtomicBool,
}

impl RenewingClients {
    fn register(app: &str, count: usize, addrs: &[SocketAddr]) -> Self {
        Self::register_for(app, count, LEASE_SECS, addrs)
    }

    fn register_for(app: &str, count: usize, lease_secs: u32, addrs: &[SocketAddr]) -> Self {
        let document = |client| Document::new(app, &format!("i-{client}")).lease_secs(lease_secs);
        let documents: Vec<Document> = (0..count).map(document).collect();
        // One after another, the commits could take longer than the first lease.
        thread::scope(|scope| {
            for (document, addr) in documents.iter().zip(addrs.iter().cycle()) {
                scope.spawn(move || {
                    assert_eq!(document.register().expect(*addr).status, 204);
                    assert_eq!(document.renew().expect(*addr).status, 200);
                });
            }
        });
        let muted = documents.iter().map(|_| AtomicBool::new(false)).collect();
        Self { documents, muted, stop: AtomicBool::new(false) }
    }

    /// Renews every unmuted instance several times per lease duration, failing over on errors. No renewal may
    /// return 404.
    fn renew_until_stopped(&self, addrs: &[SocketAddr]) {
        while !self.stop.load(Ordering::Relaxed) {
            thread::scope(|scope| {
                for (document, muted) in self.documents.iter().zip(&self.muted) {
                    if !muted.load(Ordering::Relaxed) {
                        scope.spawn(|| renew_with_failover(document, addrs));
                    }
                }
            });
            // This sleep is the clients' renewal interval, not a wait for a condition.
            thread::sleep(Duration::from_millis(300));
        }
    }

    fn set_muted(&self, clients: Range<usize>, muted: bool) {
        self.muted[clients].iter().for_each(|client| client.store(muted, Ordering::Relaxed));
    }
}

fn renew_with_failover(document: &Document, addrs: &[SocketAddr]) {
    let status = |addr: &SocketAddr| {
        let response = document.renew().read_timeout(CLIENT_TIMEOUT).send(*addr);
        response.map_or(0, |response| response.status)
    };
    let final_status = addrs.iter().map(status).find(|status| [200, 404].contains(status));
    assert_ne!(final_status, Some(404), "active lease was lost: {}", document.id);
}

fn with_clients(cluster: &mut Cluster, all: &[&RenewingClients], test: impl FnOnce(&mut Cluster)) {
    let addrs = cluster.addrs();
    thread::scope(|scope| {
        let renewing: Vec<_> =
            all.iter().map(|clients| scope.spawn(|| clients.renew_until_stopped(&addrs))).collect();
        let stop: Vec<StopOnDrop<'_>> = all.iter().map(|clients| StopOnDrop(&clients.stop)).collect();
        test(cluster);
        drop(stop);
        for clients in renewing {
            clients.join().expect("client panicked");
        }
    });
}

/// Returns the scopes in which the node reports self-preservation as active.
fn active_scopes(addr: SocketAddr) -> Vec<Value> {
    let report = Request::get("/api/cluster").expect(addr).value();
    let active_scopes = report["self_preservation"]["in_force"].as_array();
    active_scopes.unwrap_or_else(|| panic!("no scope list in {report}")).clone()
}

fn wait_until_active(addr: SocketAddr, scope: &str, held: usize) -> Value {
    until("self-preservation is holding the overdue leases", || {
        let report = active_scopes(addr);
        match report.iter().find(|report| report["scope"] == scope && report["held"] == held) {
            Some(report) => Ok(report.clone()),
            None => Err(format!("{report:?}")),
        }
    })
}

fn wait_until_inactive(addr: SocketAddr) {
    until("self-preservation is inactive", || match active_scopes(addr) {
        report if report.is_empty() => Ok(()),
        report => Err(format!("{report:?}")),
    });
}

fn metric(addr: SocketAddr, sample: &str) -> f64 {
    MetricSamples::scrape(addr).value(sample)
}

fn instance_ids(addr: SocketAddr, app: &str) -> BTreeSet<String> {
    applications(addr).remove(app).unwrap_or_default().into_keys().collect()
}

#[test]
#[ignore = "slow: .ci/full"]
fn crashed_fifth_of_application_is_held_on_request_then_expires() {
    let flags = ["--self-preservation-above-floor", "true", "--self-preservation-longest-hold-ms", "8000"];
    let mut cluster = Cluster::start_with(3, &flags);
    let addrs = cluster.addrs();
    let orders = RenewingClients::register("ORDERS", 20, &addrs);
    with_clients(&mut cluster, &[&orders], |_| {
        orders.set_muted(0..4, true);
        for addr in &addrs {
            let report = wait_until_active(*addr, "application", 4);
            assert_eq!(report["application"], "ORDERS", "{report}");
            assert_eq!((&report["silent"], &report["leases"]), (&4.into(), &20.into()), "{report}");
            assert!(report["since_ms"].as_i64().is_some_and(|since_ms| since_ms > 0), "{report}");
            let reason = report["reason"].as_str().unwrap_or_default();
            assert_eq!(reason, "4 of 20 leases of application ORDERS missed heartbeats at the same time");
            let held: Vec<&Value> = report["held_instances"].as_array().into_iter().flatten().collect();
            assert_eq!(held.iter().filter(|held| held["application"] == "ORDERS").count(), 4, "{report}");
            assert_eq!(metric(*addr, "rs_registry_self_preservation_held{application=\"ORDERS\"}"), 4.0);
        }
        let survivors: BTreeSet<String> =
            orders.documents[4..].iter().map(|client| client.id.clone()).collect();
        for addr in &addrs {
            until("only the crashed instances have expired", || match instance_ids(*addr, "ORDERS") {
                actual if actual == survivors => Ok(()),
                actual => Err(format!("{actual:?}")),
            });
            wait_until_inactive(*addr);
        }
    });
    cluster.assert_states_equal();
}

#[test]
#[ignore = "slow: .ci/full"]
fn no_lease_expires_during_client_partition_despite_failover() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let orders = RenewingClients::register("ORDERS", 8, &addrs);
    let small = RenewingClients::register("SMALL", 2, &addrs);
    cluster.wait_converged();
    let at_start: Vec<_> = addrs.iter().map(|addr| registrations(*addr)).collect();
    with_clients(&mut cluster, &[&orders, &small], |cluster| {
        orders.set_muted(0..8, true);
        small.set_muted(0..2, true);
        for addr in &addrs {
            wait_until_active(*addr, "cluster", 10);
        }
        let leader = cluster.leader();
        cluster.nodes[leader].kill();
        let successor = cluster.leader();
        // Wait longer than the leases granted by the new leader, plus the time needed to expire them.
        let lease = Duration::from_secs(u64::from(LEASE_SECS));
        thread::sleep(lease + lease);
        wait_until_active(addrs[successor], "cluster", 10);
        cluster.nodes[leader].start();
        cluster.nodes[leader].wait_ready();

        orders.set_muted(0..8, false);
        small.set_muted(0..2, false);
        for addr in &addrs {
            wait_until_inactive(*addr);
        }
    });
    // The original leases survived; none was re-created.
    let at_end: Vec<_> = addrs.iter().map(|addr| registrations(*addr)).collect();
    assert_eq!(at_end, at_start);
    cluster.assert_states_equal();
}

/// Long enough that a rolling restart ends before it does.
const RESTART_LEASE_SECS: u32 = 6;

/// Registers ten instances, of which only the first two keep renewing while `operation` runs and for two lease
/// durations afterward. Returns how many are still registered.
fn survivors_of_cut_off(cluster: &mut Cluster, operation: impl FnOnce(&mut Cluster)) -> usize {
    let addrs = cluster.addrs();
    let orders = RenewingClients::register_for("ORDERS", 10, RESTART_LEASE_SECS, &addrs);
    orders.set_muted(2..10, true);
    with_clients(cluster, &[&orders], |cluster| {
        operation(cluster);
        cluster.leader();
        // The assertion is that nothing happens in this time, or that it has happened by then.
        thread::sleep(2 * restart_lease());
    });
    instance_ids(addrs[cluster.leader()], "ORDERS").len()
}

fn restart_lease() -> Duration {
    Duration::from_secs(RESTART_LEASE_SECS.into())
}

#[test]
fn rolling_restart_does_not_evict_cut_off_instances() {
    let survivors = survivors_of_cut_off(&mut Cluster::start(3), |cluster| {
        for node in &mut cluster.nodes {
            node.terminate();
            node.start();
            node.wait_ready();
        }
    });
    assert_eq!(survivors, 10);
}

#[test]
fn brief_restart_after_a_long_total_cut_off_does_not_evict() {
    let mut cluster = Cluster::start_with(1, &["--log-filter", "info,rs_registry::lessor=debug"]);
    let addrs = cluster.addrs();
    let orders = RenewingClients::register_for("ORDERS", 10, RESTART_LEASE_SECS, &addrs);
    wait_until_active(addrs[0], "application", 10);
    cluster.nodes[0].wait_for_log("holding lease");
    thread::sleep(restart_lease() + Duration::from_secs(1));
    cluster.nodes[0].kill();
    cluster.start_nodes();
    orders.set_muted(2..10, true);
    with_clients(&mut cluster, &[&orders], |_| thread::sleep(restart_lease() + Duration::from_secs(3)));
    assert_eq!(instance_ids(addrs[0], "ORDERS").len(), 10);
}

#[test]
fn application_is_preserved_only_while_fewer_than_half_are_healthy() {
    let mut cluster = Cluster::start(1);
    let addrs = cluster.addrs();
    let orders = RenewingClients::register("ORDERS", 9, &addrs);
    with_clients(&mut cluster, &[&orders], |_| {
        orders.set_muted(0..3, true);
        until("the crashed third has expired", || match instance_ids(addrs[0], "ORDERS") {
            listed if listed.len() == 6 => Ok(()),
            listed => Err(format!("{listed:?}")),
        });
        orders.set_muted(3..7, true);
        wait_until_active(addrs[0], "application", 4);
    });
}

#[test]
fn crashed_small_application_expires() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let others = RenewingClients::register("OTHERS", 12, &addrs);
    let small = RenewingClients::register("SMALL", 5, &addrs);
    with_clients(&mut cluster, &[&others, &small], |_| {
        small.set_muted(0..5, true);
        for addr in &addrs {
            until("the crashed instances have expired", || match instance_ids(*addr, "SMALL") {
                actual if actual.is_empty() => Ok(()),
                actual => {
                    assert!(active_scopes(*addr).is_empty(), "{:?}", active_scopes(*addr));
                    Err(format!("{actual:?}"))
                }
            });
            assert_eq!(instance_ids(*addr, "OTHERS").len(), 12);
            assert_eq!(metric(*addr, "rs_registry_self_preservation_in_force{application=\"\"}"), 0.0);
        }
    });
}

#[test]
fn all_overdue_leases_expire_when_disabled() {
    let mut cluster = Cluster::start_with(3, &["--self-preservation", "false"]);
    let addrs = cluster.addrs();
    let orders = RenewingClients::register("ORDERS", 20, &addrs);
    with_clients(&mut cluster, &[&orders], |_| {
        orders.set_muted(0..20, true);
        until("all instances have expired", || match instance_ids(addrs[1], "ORDERS") {
            actual if actual.is_empty() => Ok(()),
            actual => {
                assert!(active_scopes(addrs[1]).is_empty(), "{:?}", active_scopes(addrs[1]));
                Err(format!("{actual:?}"))
            }
        });
    });
    let report = Request::get("/api/cluster").expect(addrs[0]).value();
    assert_eq!(report["self_preservation"]["enabled"], false);
}

/// Returns each instance's registration timestamp.
fn registrations(addr: SocketAddr) -> Vec<(String, String, Value)> {
    let all = applications(addr).into_iter();
    let instances = all.flat_map(|(app, instances)| {
        let registered = |(id, instance): (String, Value)| {
            (app.clone(), id, instance["leaseInfo"]["registrationTimestamp"].clone())
        };
        instances.into_iter().map(registered).collect::<Vec<_>>()
    });
    instances.collect()
}
