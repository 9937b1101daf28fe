//! Overrides that are set on the cluster while Eureka's cached listing is out of date.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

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

    /// Changes Eureka's responses. Returns a counter of the polls since.
    fn serve(&self, listed: Value, uncached: Value) -> Arc<AtomicUsize> {
        let polls = Arc::new(AtomicUsize::new(0));
        let counter = polls.clone();
        self.eureka.set_handler(move |request| match request.line.split('?').next().unwrap() {
            "GET /eureka/apps/" => {
                counter.fetch_add(1, Ordering::Relaxed);
                raw_response(200, "", registry(std::slice::from_ref(&listed)))
            }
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

    fn imported(&self, field: &str) -> Value {
        applications(self.cluster.addrs()[0])["APP"]["i"][field].clone()
    }

    /// Returns the time of the drain.
    fn drain(&self) -> i64 {
        Request::put("/eureka/apps/APP/i/status?value=OUT_OF_SERVICE&wait=readers&settle=0s")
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
    assert_eq!(migration.status_after(later.clone(), later), "UP");
    // The drain and the restart now fall within one interval.
    let successor = process(migration.drain() + 1);
    assert_eq!(migration.status_after(successor.clone(), successor), "UP");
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
    assert_eq!(migration.status_after(process(1), process(1)), "UP");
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
    until("the override ends", || match migration.imported("status") {
        status if status == "UP" => Ok(()),
        status => Err(status.to_string()),
    });
}
