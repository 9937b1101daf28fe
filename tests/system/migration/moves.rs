//! Draws moves in both directions, kills, clean stops, drains, overrides on either side, and restarts of the cluster and
//! of `import --follow`.
//! After each round, both sides must list every live instance as intended, and no dead one.
//!
//! `SEED` and `MIGRATION_ROUNDS` select the run.

use std::net::SocketAddr;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_testkit::{
    ChildProcess, Cluster, Document, Request, SERVER, TestDir, env_value, free_addr, run, run_ok,
};
use serde_json::{Value, json};

use super::eureka_server::{EurekaServer, service_url};
use super::phased_services::document;

const INSTANCES: usize = 12;
const EUREKA: usize = 0;
const CLUSTER: usize = 1;
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// Longer than Eureka's cache and two passes of the import.
const STABLE_PERIOD: Duration = Duration::from_secs(5);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Debug, Clone, Copy)]
struct Process {
    side: usize,
    started_ms: u128,
    is_overridden: bool,
}

struct World {
    sides: [SocketAddr; 2],
    processes: [Option<Process>; INSTANCES],
    rng: StdRng,
}

impl World {
    fn document(&self, slot: usize) -> Document {
        document("orders", &slot.to_string(), self.sides[EUREKA])
            .set("leaseInfo", json!({"renewalIntervalInSecs": 1, "durationInSecs": 6}))
            .set(
                "lastDirtyTimestamp",
                json!(self.processes[slot].map(|process| process.started_ms.to_string())),
            )
    }

    fn start(&mut self, slot: usize, side: usize, is_overridden: bool) {
        let started_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
        self.processes[slot] = Some(Process { side, started_ms, is_overridden });
        self.document(slot).register().expect_eventually(self.sides[side], 204);
    }

    fn set_override(&mut self, slot: usize, side: usize, is_overridden: bool) {
        let path = self.document(slot).path();
        let request = if is_overridden {
            Request::put(&format!("{path}/status?value=OUT_OF_SERVICE"))
        } else {
            Request::delete(&format!("{path}/status?value=UP"))
        };
        request.expect_eventually(self.sides[side], 200);
        self.processes[slot].as_mut().unwrap().is_overridden = is_overridden;
    }

    /// Does not wait for readers. A drain that times out still ends with the next registration.
    fn drain(&self, slot: usize) {
        let path = self.document(slot).path();
        let request =
            Request::put(&format!("{path}/status?value=OUT_OF_SERVICE&wait=readers&settle=0s&timeout=0s"));
        let response = request.expect(self.sides[CLUSTER]);
        assert_eq!(response.value()["ends_with_registration"], true, "{}", response.text());
    }

    fn act(&mut self, slot: usize) {
        let side = self.rng.random_range(EUREKA..=CLUSTER);
        let action = self.rng.random_range(0..7);
        let is_killed = self.rng.random_bool(0.5);
        println!("slot {slot}, {:?}: action {action}, side {side}, killed {is_killed}", self.processes[slot]);
        let Some(old) = self.processes[slot] else { return self.start(slot, side, false) };
        if action < 2 {
            return self.set_override(slot, side, !old.is_overridden);
        }
        let is_drained = action > 4;
        if is_drained {
            self.drain(slot);
        }
        if !is_killed {
            self.document(slot).cancel().expect_eventually(self.sides[old.side], 200);
        }
        self.processes[slot] = None;
        if action != 4 {
            // Eureka keeps an override until a deregistration, and so does a cluster for its own clients.
            let keeps_override = is_killed && !is_drained && (old.side, side) != (EUREKA, CLUSTER);
            // No process starts faster than its predecessor's deregistration is replicated.
            self.renew_for(HEARTBEAT_INTERVAL);
            self.start(slot, side, old.is_overridden && keeps_override);
        }
    }

    fn renew_for(&self, duration: Duration) {
        for (slot, process) in self.processes.iter().enumerate() {
            let Some(Process { side, started_ms, .. }) = *process else { continue };
            let path = format!("{}?status=UP&lastDirtyTimestamp={started_ms}", self.document(slot).path());
            if Request::put(&path).expect(self.sides[side]).status == 404 {
                self.document(slot).register().expect_eventually(self.sides[side], 204);
            }
        }
        sleep(duration);
    }

    fn wrong_slots(&self) -> Vec<usize> {
        let is_right = |slot: usize, side: SocketAddr| {
            let response = self.document(slot).read().accept_json().expect(side);
            let Some(process) = self.processes[slot] else { return response.status == 404 };
            let status = if process.is_overridden { "OUT_OF_SERVICE" } else { "UP" };
            response.status == 200
                && response.value()["instance"]["status"] == status
                && response.text().contains(&process.started_ms.to_string())
        };
        (0..INSTANCES).filter(|slot| !self.sides.iter().all(|side| is_right(*slot, *side))).collect()
    }

    /// Returns the slots that are still wrong at the timeout.
    fn settle(&self) -> Vec<usize> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        let mut right_since = Instant::now();
        while right_since.elapsed() < STABLE_PERIOD {
            self.renew_for(HEARTBEAT_INTERVAL);
            let wrong = self.wrong_slots();
            if !wrong.is_empty() {
                right_since = Instant::now();
                if right_since > deadline {
                    return wrong;
                }
            }
        }
        Vec::new()
    }
}

#[test]
#[ignore = "needs a Eureka server: tests/system/migration/run.sh"]
fn both_sides_list_every_live_instance_or_report_it() {
    let eureka_addr = free_addr();
    let mut cluster = Cluster::start_in(TestDir::named("migration", "moves"), 1, |specs| {
        specs[0].extra_flags = vec![
            format!("--eureka-peer={}", service_url(eureka_addr)),
            "--self-preservation=false".to_owned(),
        ];
    });
    let mut eureka = EurekaServer::standalone(eureka_addr, cluster.scratch("eureka.log"));
    eureka.start();
    let from = format!("--from={}", service_url(eureka_addr));
    let urls = format!("--urls=http://{}", cluster.addrs()[0]);
    let import_log = cluster.scratch("import.log");
    let start_import = || {
        let mut command = Command::new(&*SERVER);
        command.args(["import", "--follow", "--interval=1s", &from, &urls]);
        ChildProcess::spawn(&mut command, import_log.clone()).unwrap()
    };
    let rng = StdRng::seed_from_u64(env_value("SEED").unwrap_or(1));
    let mut world = World { sides: [eureka_addr, cluster.addrs()[0]], processes: [None; INSTANCES], rng };
    let mut import = None;
    for round in 0..env_value("MIGRATION_ROUNDS").unwrap_or(10) {
        let restarts_import = world.rng.random_bool(0.25);
        println!("round {round}; the import restarts: {restarts_import}");
        import.take_if(|_| restarts_import);
        (0..INSTANCES).for_each(|slot| world.act(slot));
        import.get_or_insert_with(start_import);
        let wrong = world.settle();
        if !wrong.is_empty() {
            // A restarted import cannot know which side has changed.
            let report: Value =
                serde_json::from_slice(&run(&["import", "--compare", "-o", "json", &from, &urls]).stdout)
                    .unwrap();
            assert!(restarts_import, "{wrong:?} of {:?}: {report}", world.processes);
            for slot in wrong {
                let id = format!("orders:{slot}");
                assert!(
                    report["differences"].to_string().contains(&format!("put-status 'ORDERS' '{id}'")),
                    "{id}: {report}"
                );
                for status in ["out-of-service", "remove"] {
                    run_ok(&["put-status", "ORDERS", &id, status, &urls]);
                }
                world.processes[slot].as_mut().unwrap().is_overridden = false;
            }
            assert_eq!(world.settle(), [0; 0], "the advice must settle it");
        }
        if world.rng.random_bool(0.5) {
            println!("the cluster restarts");
            cluster.nodes[0].restart();
            // Check before any heartbeat can repair a repeated deregistration.
            sleep(HEARTBEAT_INTERVAL);
            assert_eq!(world.wrong_slots(), [0; 0], "{:?}", world.processes);
            assert_eq!(world.settle(), [0; 0], "{:?}", world.processes);
        }
        let report: Value =
            serde_json::from_str(&run_ok(&["import", "--compare", "-o", "json", &from, &urls])).unwrap();
        let on_eureka = world.processes.iter().flatten().filter(|process| process.side == EUREKA).count();
        assert_eq!(report["renewing_on_eureka"]["ORDERS"].as_u64().unwrap_or(0), on_eureka as u64);
    }
}
