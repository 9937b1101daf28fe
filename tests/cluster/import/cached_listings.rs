//! Overrides that are set on the cluster while Eureka's cached listing is out of date.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use rs_registry_testkit::{Cluster, Request, applications, until};
use serde_json::{Value, json};

use super::fake::{FakeImportServer, instance, raw_response, registry};
use super::follow::ImportProcess;

const OUT_OF_SERVICE: &str = "OUT_OF_SERVICE";

fn process(started_ms: i64) -> Value {
    let mut process = instance("APP", "i", 90);
    process["lastDirtyTimestamp"] = json!(started_ms.to_string());
    process
}

fn overridden(mut process: Value) -> Value {
    process["status"] = json!(OUT_OF_SERVICE);
    process["overriddenStatus"] = json!(OUT_OF_SERVICE);
    process
}

struct Migration {
    eureka: FakeImportServer,
    cluster: Cluster,
}

impl Migration {
    fn new() -> Self {
        Self { eureka: FakeImportServer::with_instances(vec![process(1)]), cluster: Cluster::start(1) }
    }

    fn start_import(&self) -> ImportProcess {
        ImportProcess::start(&self.eureka.url(), self.cluster.addrs()[0])
    }

    /// Changes Eureka's responses. If `uncached` is null, that read fails. Returns a counter of the polls since.
    fn serve(&self, listed: Value, uncached: Value) -> Arc<AtomicUsize> {
        let polls = Arc::new(AtomicUsize::new(0));
        let counter = polls.clone();
        self.eureka.set_handler(move |request| match request.line.split('?').next().unwrap() {
            "GET /eureka/apps/" => {
                counter.fetch_add(1, Ordering::Relaxed);
                raw_response(200, "", registry(std::slice::from_ref(&listed)))
            }
            "GET /eureka/apps/APP/i" if uncached.is_null() => raw_response(503, "", ""),
            "GET /eureka/apps/APP/i" => raw_response(200, "", json!({ "instance": uncached }).to_string()),
            _ => raw_response(404, "", ""),
        });
        polls
    }

    /// The status on the cluster once the import has applied these responses.
    fn status_after(&self, listed: Value, uncached: Value) -> Value {
        let polls = self.serve(listed, uncached);
        until("the import polls three times", || match polls.load(Ordering::Relaxed) {
            3.. => Ok(()),
            count => Err(format!("{count} polls")),
        });
        self.imported("status")
    }

    fn wait_until_up(&self) {
        until("the override ends", || match self.imported("status") {
            status if status == "UP" => Ok(()),
            status => Err(status.to_string()),
        });
    }

    fn imported(&self, field: &str) -> Value {
        applications(self.cluster.addrs()[0])["APP"]["i"][field].clone()
    }

    /// Returns the time of the drain.
    fn drain(&self) -> i64 {
        Request::put("/eureka/apps/APP/i/status?value=OUT_OF_SERVICE&wait=readers&settle=0s&peer_wait=0s")
            .expect_eventually(self.cluster.addrs()[0], 200);
        self.imported("lastUpdatedTimestamp").as_str().unwrap().parse().unwrap()
    }
}

#[test]
fn only_a_registration_after_a_drain_ends_it() {
    let migration = Migration::new();
    let _import = migration.start_import();
    let drained_ms = migration.drain();
    let earlier = process(drained_ms - 1);
    assert_eq!(migration.status_after(earlier.clone(), earlier), OUT_OF_SERVICE);
    let later = process(drained_ms + 1);
    migration.serve(later.clone(), later);
    migration.wait_until_up();
    // The drain and the restart now fall within one interval.
    let successor = process(migration.drain() + 1);
    migration.serve(successor.clone(), successor);
    migration.wait_until_up();
}

#[test]
fn the_echo_of_an_earlier_removal_does_not_end_a_drain() {
    let migration = Migration::new();
    let _import = migration.start_import();
    migration.drain();
    assert_eq!(migration.status_after(overridden(process(1)), overridden(process(1))), OUT_OF_SERVICE);
    Request::delete("/eureka/apps/APP/i/status?value=UP")
        .expect_eventually(migration.cluster.addrs()[0], 200);
    migration.drain();
    assert_eq!(migration.status_after(process(1), overridden(process(1))), OUT_OF_SERVICE);
    migration.serve(process(1), process(1));
    migration.wait_until_up();
}

#[test]
fn a_restarted_import_ends_a_later_override_only_if_eureka_lacks_it() {
    let migration = Migration::new();
    drop(migration.start_import());
    let earlier = process(migration.drain() - 1);
    migration.serve(earlier.clone(), overridden(earlier.clone()));
    let _import = migration.start_import();
    assert_eq!(migration.imported("lastDirtyTimestamp"), earlier["lastDirtyTimestamp"]);
    assert_eq!(migration.imported("status"), OUT_OF_SERVICE);
    migration.serve(earlier.clone(), earlier);
    migration.wait_until_up();
}

#[test]
fn a_removal_waits_for_the_uncached_read_while_the_lease_is_renewed() {
    let migration = Migration::new();
    let import = migration.start_import();
    let mut process = process(1);
    process["leaseInfo"]["durationInSecs"] = json!(12);
    assert_eq!(migration.status_after(overridden(process.clone()), Value::Null), OUT_OF_SERVICE);
    assert_eq!(migration.status_after(process.clone(), Value::Null), OUT_OF_SERVICE);
    import.wait_for_output("returned 503 Service Unavailable), so its override stays");
    let renewed = || {
        let response = Request::get("/eureka/apps/APP/i")
            .header("Accept", "application/json")
            .expect(migration.cluster.addrs()[0]);
        let body: Value = serde_json::from_slice(response.body.as_ref()).unwrap();
        body["instance"]["leaseInfo"]["lastRenewalTimestamp"].as_i64().unwrap()
    };
    let before = renewed();
    until("the lease is renewed", || if renewed() > before { Ok(()) } else { Err(before.to_string()) });
    assert_eq!(migration.imported("status"), OUT_OF_SERVICE);
    migration.serve(process.clone(), process);
    migration.wait_until_up();
}

#[test]
fn a_second_drain_outlasts_the_restart_that_ended_the_first() {
    let migration = Migration::new();
    let _import = migration.start_import();
    let successor = process(migration.drain() + 1);
    assert_eq!(migration.status_after(process(1), process(1)), OUT_OF_SERVICE);
    let drained_ms = migration.drain();
    assert_eq!(migration.status_after(successor.clone(), successor), OUT_OF_SERVICE);
    migration.serve(process(drained_ms + 1), process(drained_ms + 1));
    migration.wait_until_up();
}

#[test]
fn a_second_drain_is_sent_to_eureka() {
    let (statuses, received) = mpsc::channel();
    let peer = FakeImportServer::start(move |request| {
        let Ok(batch) = serde_json::from_slice::<Value>(&request.body) else {
            return raw_response(404, "", "");
        };
        let items = batch["replicationList"].as_array().unwrap();
        for item in items {
            statuses.send(item["status"].clone()).ok()?;
        }
        raw_response(
            200,
            "",
            json!({ "responseList": vec![json!({ "statusCode": 200 }); items.len()] }).to_string(),
        )
    });
    let migration = Migration {
        eureka: FakeImportServer::with_instances(vec![process(1)]),
        cluster: Cluster::start_with(1, &["--eureka-peer", &peer.url()]),
    };
    let _import = migration.start_import();
    for _ in 0..2 {
        migration.drain();
        let status =
            until("Eureka gets the override", || received.try_recv().map_err(|error| error.to_string()));
        assert_eq!(status, OUT_OF_SERVICE);
    }
}
