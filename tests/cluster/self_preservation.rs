//! Self-preservation: when many of an application's leases become overdue together, they are temporarily held
//! instead of expired.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, Samples, applications, until};
use serde_json::Value;

use super::clients::StopOnDrop;

const LEASE_SECS: u32 = 3;
const CLIENT_TIMEOUT: Duration = Duration::from_millis(700);

/// The clients of one application. Each can be made to stop renewing.
struct Clients {
    documents: Vec<Document>,
    silent: Vec<AtomicBool>,
    stop: AtomicBool,
}

impl Clients {
    fn register(app: &str, count: usize, addrs: &[SocketAddr]) -> Self {
        let document = |client| Document::new(app, &format!("i-{client}")).lease_secs(LEASE_SECS);
        let documents: Vec<Document> = (0..count).map(document).collect();
        for (client, document) in documents.iter().enumerate() {
            assert_eq!(document.register().expect(addrs[client % addrs.len()]).status, 204);
        }
        let silent = documents.iter().map(|_| AtomicBool::new(false)).collect();
        Self { documents, silent, stop: AtomicBool::new(false) }
    }

    /// Renews every unmuted instance several times per lease duration, failing over on errors. No renewal may
    /// return 404.
    fn renew_until_stopped(&self, addrs: &[SocketAddr]) {
        while !self.stop.load(Ordering::Relaxed) {
            for (document, silent) in self.documents.iter().zip(&self.silent) {
                if silent.load(Ordering::Relaxed) {
                    continue;
                }
                let status = |addr: &SocketAddr| {
                    let response = document.renew().read_timeout(CLIENT_TIMEOUT).send(*addr);
                    response.map_or(0, |response| response.status)
                };
                let answered = addrs.iter().map(status).find(|status| [200, 404].contains(status));
                assert_ne!(answered, Some(404), "active lease was lost: {}", document.id);
            }
            // This sleep is the clients' renewal interval, not a wait for a condition.
            thread::sleep(Duration::from_millis(300));
        }
    }

    fn silence(&self, clients: Range<usize>, silent: bool) {
        self.silent[clients].iter().for_each(|client| client.store(silent, Ordering::Relaxed));
    }
}

fn with_clients(cluster: &mut Cluster, all: &[&Clients], test: impl FnOnce(&mut Cluster)) {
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
fn in_force(addr: SocketAddr) -> Vec<Value> {
    let scope_in_force = Request::get("/api/cluster").expect(addr).value();
    let in_force = scope_in_force["self_preservation"]["in_force"].as_array();
    in_force.unwrap_or_else(|| panic!("no scope list in {scope_in_force}")).clone()
}

fn until_in_force(addr: SocketAddr, scope: &str, held: usize) -> Value {
    until("self-preservation is holding the overdue leases", || {
        let scope_in_force = in_force(addr);
        match scope_in_force
            .iter()
            .find(|scope_in_force| scope_in_force["scope"] == scope && scope_in_force["held"] == held)
        {
            Some(scope_in_force) => Ok(scope_in_force.clone()),
            None => Err(format!("{scope_in_force:?}")),
        }
    })
}

fn until_nothing_in_force(addr: SocketAddr) {
    until("self-preservation is inactive", || match in_force(addr) {
        scope_in_force if scope_in_force.is_empty() => Ok(()),
        scope_in_force => Err(format!("{scope_in_force:?}")),
    });
}

fn metric(addr: SocketAddr, sample: &str) -> f64 {
    Samples::scrape(addr).value(sample)
}

fn ids(addr: SocketAddr, app: &str) -> BTreeSet<String> {
    applications(addr).remove(app).unwrap_or_default().into_keys().collect()
}

#[test]
#[ignore = "takes long: .ci/full"]
fn a_crashed_fifth_of_an_application_is_kept_for_a_while_and_then_expires() {
    let mut cluster = Cluster::start_with(3, &["--self-preservation-longest-hold-ms", "8000"]);
    let addrs = cluster.addrs();
    let orders = Clients::register("ORDERS", 20, &addrs);
    with_clients(&mut cluster, &[&orders], |_| {
        orders.silence(0..4, true);
        for addr in &addrs {
            let scope_in_force = until_in_force(*addr, "application", 4);
            assert_eq!(scope_in_force["application"], "ORDERS", "{scope_in_force}");
            assert_eq!(
                (&scope_in_force["silent"], &scope_in_force["leases"]),
                (&4.into(), &20.into()),
                "{scope_in_force}"
            );
            assert!(
                scope_in_force["since_ms"].as_i64().is_some_and(|since_ms| since_ms > 0),
                "{scope_in_force}"
            );
            let reason = scope_in_force["reason"].as_str().unwrap_or_default();
            assert_eq!(reason, "4 of 20 leases of application ORDERS missed heartbeats at the same time");
            let held: Vec<&Value> =
                scope_in_force["held_instances"].as_array().into_iter().flatten().collect();
            assert_eq!(
                held.iter().filter(|held| held["application"] == "ORDERS").count(),
                4,
                "{scope_in_force}"
            );
            assert_eq!(metric(*addr, "rs_registry_self_preservation_held{application=\"ORDERS\"}"), 4.0);
        }
        let left: BTreeSet<String> = orders.documents[4..].iter().map(|client| client.id.clone()).collect();
        for addr in &addrs {
            until("only the crashed instances have expired", || match ids(*addr, "ORDERS") {
                found if found == left => Ok(()),
                found => Err(format!("{found:?}")),
            });
            until_nothing_in_force(*addr);
        }
    });
    cluster.assert_states_equal();
}

#[test]
#[ignore = "takes long: .ci/full"]
fn no_lease_expires_while_all_clients_are_cut_off_even_if_the_leader_dies() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let orders = Clients::register("ORDERS", 8, &addrs);
    let small = Clients::register("SMALL", 2, &addrs);
    cluster.settled();
    let at_start: Vec<_> = addrs.iter().map(|addr| registrations(*addr)).collect();
    with_clients(&mut cluster, &[&orders, &small], |cluster| {
        orders.silence(0..8, true);
        small.silence(0..2, true);
        for addr in &addrs {
            until_in_force(*addr, "cluster", 10);
        }
        let leader = cluster.leader();
        cluster.nodes[leader].kill();
        let successor = cluster.leader();
        // Wait longer than the leases granted by the new leader, plus the time needed to expire them.
        let lease = Duration::from_secs(u64::from(LEASE_SECS));
        thread::sleep(lease + lease);
        until_in_force(addrs[successor], "cluster", 10);
        cluster.nodes[leader].start();
        cluster.nodes[leader].wait_ready();

        orders.silence(0..8, false);
        small.silence(0..2, false);
        for addr in &addrs {
            until_nothing_in_force(*addr);
        }
    });
    // The original leases survived; none was re-created.
    let at_end: Vec<_> = addrs.iter().map(|addr| registrations(*addr)).collect();
    assert_eq!(at_end, at_start);
    cluster.assert_states_equal();
}

#[test]
fn a_small_application_that_crashes_expires() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let others = Clients::register("OTHERS", 12, &addrs);
    let small = Clients::register("SMALL", 5, &addrs);
    with_clients(&mut cluster, &[&others, &small], |_| {
        small.silence(0..5, true);
        for addr in &addrs {
            until("the crashed instances have expired", || match ids(*addr, "SMALL") {
                found if found.is_empty() => Ok(()),
                found => {
                    assert!(in_force(*addr).is_empty(), "{:?}", in_force(*addr));
                    Err(format!("{found:?}"))
                }
            });
            assert_eq!(ids(*addr, "OTHERS").len(), 12);
            assert_eq!(metric(*addr, "rs_registry_self_preservation_in_force{application=\"\"}"), 0.0);
        }
    });
}

#[test]
fn all_silent_leases_expire_when_it_is_switched_off() {
    let mut cluster = Cluster::start_with(3, &["--self-preservation", "false"]);
    let addrs = cluster.addrs();
    let orders = Clients::register("ORDERS", 20, &addrs);
    with_clients(&mut cluster, &[&orders], |_| {
        orders.silence(0..20, true);
        until("all instances have expired", || match ids(addrs[1], "ORDERS") {
            found if found.is_empty() => Ok(()),
            found => {
                assert!(in_force(addrs[1]).is_empty(), "{:?}", in_force(addrs[1]));
                Err(format!("{found:?}"))
            }
        });
    });
    let scope_in_force = Request::get("/api/cluster").expect(addrs[0]).value();
    assert_eq!(scope_in_force["self_preservation"]["enabled"], false);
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
