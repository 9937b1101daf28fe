//! Spring drops its cookie when a session ends. Drains wait for such callers, but not for their old readers.

use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document, Request, run_ok, until};
use serde_json::json;

use super::super::application::ClientProcess;
use super::super::drivers::{BOOT_3_DEFAULT_TRANSPORT, java};

const CALLERS: usize = 4;
const DRAINS: usize = 10;
const FETCH_INTERVAL: Duration = Duration::from_secs(4);
/// The minimum settle time, the drain's poll interval and the command's exit.
const MAX_OVERHEAD: Duration = Duration::from_millis(1500);

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn drains_follow_callers_with_short_sessions() {
    let cluster = Cluster::start(3);
    let addr = cluster.addrs()[0];
    let ids: Vec<String> = (0..DRAINS).map(|number| format!("stock-{number}")).collect();
    for id in &ids {
        let document = Document::new("STOCK", id).set("vipAddress", json!("stock")).lease_secs(3600);
        document.register().expect_eventually(addr, 204);
    }
    let mut callers: Vec<ClientProcess> = (0..CALLERS).map(|number| start(&cluster, number)).collect();
    until("a caller has lost its cookie, and left a reader behind", || {
        let readers = Request::get("/api/readers").expect(addr).value();
        let listed = readers["readers"].as_array().unwrap();
        let polling = listed.iter().filter(|reader| !reader["interval_ms"].is_null()).count();
        if listed.len() > CALLERS && polling >= CALLERS { Ok(()) } else { Err(readers.to_string()) }
    });

    for id in &ids {
        let urls = format!("--urls=http://{addr}");
        let mut seen_until = Instant::now();
        thread::scope(|scope| {
            let drain = scope.spawn(|| run_ok(&["drain", "STOCK", id, "--force", "--settle=0s", &urls]));
            while !drain.is_finished() {
                if is_seen(&mut callers, id) {
                    seen_until = Instant::now();
                }
                thread::sleep(Duration::from_millis(20));
            }
        });
        let delay = seen_until.elapsed();
        assert!(!is_seen(&mut callers, id), "the drain of {id} ended before a caller had fetched");
        println!("{id}: the drain ended {delay:.1?} after the last fetch");
        assert!(delay < FETCH_INTERVAL + MAX_OVERHEAD, "{delay:?}");
    }
}

fn start(cluster: &Cluster, number: usize) -> ClientProcess {
    let id = format!("shop-{number}");
    let urls: Vec<String> = cluster.addrs().iter().map(|addr| format!("http://{addr}/eureka/")).collect();
    let short_sessions = "-Deureka.client.transport.sessioned-client-reconnect-interval-seconds=14";
    let mut command = java("boot-3", BOOT_3_DEFAULT_TRANSPORT, &[short_sessions]);
    command.env("FETCH_SECS", FETCH_INTERVAL.as_secs().to_string()).env("LEASE_SECS", "90");
    command.args(["shop", &id, "shop", &urls.join(","), "{}"]);
    ClientProcess::start(&mut command, cluster.scratch(&format!("{id}.log")))
}

fn is_seen(callers: &mut [ClientProcess], id: &str) -> bool {
    callers.iter_mut().any(|caller| {
        let seen: Vec<String> = caller.query("see", &["STOCK"]).unwrap();
        seen.iter().any(|seen| seen == id)
    })
}
