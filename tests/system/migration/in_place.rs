//! Runs the guide's commands for a trial, a switch, a rollback, a deployment and a second switch. No caller is restarted.

use std::fs;
use std::process::Command;
use std::sync::Arc;

use rs_registry_testkit::{Cluster, Document, Request, TestDir, applications, free_addr, run_ok};
use serde_json::json;

use super::caller::{self, Caller, SpringBoot};
use super::environment::poll_slowly_until;
use super::eureka_server::EurekaServer;
use super::event_log::{EventLog, PrintOnFailure, report};
use super::listing::wait_for_up_instances;
use super::operator::clear_retired_server;
use super::phased_services::{HEARTBEAT_INTERVAL, PhasedInstances, SERVICES, document};

const GUIDE: &str = include_str!("../../../docs/install/migrate-in-place.md");

/// The lines of the first code block in this language after a heading.
fn code_block(heading: &str, language: &str) -> impl Iterator<Item = &'static str> {
    let (_, section) = GUIDE.split_once(&format!("# {heading}\n")).expect("a heading");
    let (_, block) = section.split_once(&format!("```{language}\n")).expect("a code block");
    block.lines().map(str::trim).take_while(|line| *line != "```")
}

/// Runs a section's commands in the test's directory. The harness stands in for systemd.
fn follow_guide(heading: &str, eureka: &mut EurekaServer, cluster: &mut Cluster, events: &EventLog) {
    let script = code_block(heading, "sh").collect::<Vec<_>>().join("\n");
    for line in script.split(" &&\n") {
        events.record(line);
        match line.trim_start_matches("sudo ") {
            "systemctl disable --now eureka" => eureka.terminate(),
            "systemctl enable --now eureka" => eureka.start(),
            "systemctl disable --now rs-registry" => assert!(cluster.nodes[0].terminate().success()),
            "systemctl enable --now rs-registry" => cluster.start_nodes(),
            command if command.starts_with("rs-registry config check ") => {
                let mut spec = cluster.nodes[0].spec.clone();
                spec.http.set_port(0);
                run_ok(&[&["config".to_owned(), "check".to_owned()], &spec.arguments()[1..]].concat());
            }
            command => {
                let command = command
                    .replace("localhost:8761", &eureka.addr.to_string())
                    .replace("/var/lib/rs-registry/node", cluster.nodes[0].spec.data_dir.to_str().unwrap())
                    .replace("/etc/rs-registry/", "etc/")
                    .replace("-g rs-registry", "");
                let output = Command::new("sh")
                    .args(["-c", &command])
                    .current_dir(cluster.scratch(""))
                    .output()
                    .unwrap();
                assert!(output.status.success(), "{command}: {output:?}");
            }
        }
    }
}

#[test]
#[ignore = "needs a Eureka server and clients: tests/system/migration/run.sh"]
fn replacing_the_only_eureka_server_fails_no_call() {
    let events = Arc::new(EventLog::new());
    let _print = PrintOnFailure(events.clone());
    let mut cluster = Cluster::configure_in(TestDir::named("migration", "in-place"), 1, |_| {});
    let addr = free_addr();
    let mut eureka = EurekaServer::standalone(addr, cluster.scratch("eureka.log"));
    eureka.start();
    let instances = PhasedInstances::start("1", addr);
    wait_for_up_instances(addr, SERVICES.len());
    let callers = [("shop-1", SpringBoot::V3), ("shop-2", SpringBoot::V4)]
        .map(|(id, version)| Caller::start(id, version, &[addr], &cluster.scratch(""), &events));
    let observe = |instances: &PhasedInstances| {
        instances.wait_for_heartbeats(addr);
        for caller in &callers {
            caller.wait_for_fetch();
            caller.wait_for_instances(caller::SERVICE, &["shop-1", "shop-2"]);
        }
        wait_for_up_instances(addr, SERVICES.len() + callers.len());
        events.assert_no_violations();
    };
    observe(&instances);
    eureka.wait_for_own_registration();

    events.record("a trial on another port");
    cluster.start_nodes();
    cluster.nodes[0].terminate();
    fs::create_dir(cluster.scratch("etc")).unwrap();
    cluster.nodes[0].spec.http = addr;
    cluster.nodes[0].spec.extra_flags =
        vec![format!("--initial-registry={}", cluster.scratch("etc/apps.json").display())];

    // Eureka's cached response does not have this override yet.
    let standby = document("standby", "1", addr);
    standby.register().expect_eventually(addr, 204);
    Request::put(&format!("{}/status?value=OUT_OF_SERVICE", standby.path())).expect_eventually(addr, 200);
    follow_guide("Switch", &mut eureka, &mut cluster, &events);
    assert_eq!(applications(addr)["STANDBY"]["standby:1"]["status"], "OUT_OF_SERVICE");
    standby.cancel().expect_eventually(addr, 200);
    observe(&instances);
    clear_retired_server(addr);

    let wait_ms = (HEARTBEAT_INTERVAL * 5).as_millis().to_string();
    let properties = code_block("Roll back in place", "properties");
    eureka.extra_args.extend(properties.map(|line| format!("--{}", line.replace("90000", &wait_ms))));
    follow_guide("Roll back in place", &mut eureka, &mut cluster, &events);
    observe(&instances);
    assert_evicts(&eureka, document("dead", "1", addr));

    events.record("a deployment");
    let deployed = PhasedInstances::start("2", addr);
    callers.iter().for_each(|caller| caller.wait_for_phased_instances(&["1", "2"]));
    let backend = instances.deregister();
    callers.iter().for_each(|caller| caller.wait_for_phased_instances(&["2"]));
    drop(backend);

    follow_guide("Switch", &mut eureka, &mut cluster, &events);
    observe(&deployed);
    let [first, second] = callers;
    let calls = first.hand_over_to(&second) + second.finish();
    events.assert_no_violations();
    report("in place", &events.text(), &format!("{calls} calls without a failure"));
}

fn assert_evicts(eureka: &EurekaServer, dead: Document) {
    let dead = dead.set("leaseInfo", json!({"durationInSecs": 1}));
    dead.register().expect_eventually(eureka.addr, 204);
    poll_slowly_until("Eureka evicts a dead instance", || match dead.read().expect(eureka.addr).status {
        404 => Ok(()),
        status => Err(status.to_string()),
    });
}
