//! Runs the scripts of `docs/clients/releases.md` as printed, while Spring callers call the service.

use std::fs::{self, File, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, SERVER, free_addr};

use super::super::application::ClientProcess;
use super::super::client::{artifact_path, source_path};
use super::super::drivers::{BOOT_3_DEFAULT_TRANSPORT, BOOT_4_DEFAULT_TRANSPORT, java};
use super::super::load::{Caller, CallerLoad};
use super::recommended::recommended_properties;

const PAGE: &str = include_str!("../../../../docs/clients/releases.md");

/// The page's own scripts. The service is killed, so only a drain keeps calls from failing.
const STOP: &str = r#"#!/bin/sh
[ ! -e "$1.pid" ] || { kill -s KILL -- $(pgrep -P "$(cat "$1.pid")") "$(cat "$1.pid")"; rm "$1.pid"; }
"#;
const DEPLOY: &str = r#"#!/bin/sh
./stop "$1"
ip=127.0.4.${1#host}
rs-registry run --app orders --id "$1-orders" --ip "$ip" --port "$SERVICE_PORT" --check "http://$ip:$SERVICE_PORT/who" \
    --meta "version=$2" --meta "weight=${3:-10}" -- "$PYTHON" "$SERVICE" "$1-$2" "$ip" >>"$1.log" 2>&1 &
echo $! >"$1.pid"
"#;

struct Pipeline {
    dir: PathBuf,
    urls: String,
    port: u16,
}

impl Pipeline {
    fn new(dir: PathBuf, addrs: &[SocketAddr]) -> Self {
        fs::create_dir_all(&dir).unwrap();
        for (name, script) in [("stop", STOP), ("deploy", DEPLOY)] {
            fs::write(dir.join(name), script).unwrap();
            fs::set_permissions(dir.join(name), Permissions::from_mode(0o755)).unwrap();
        }
        let urls: Vec<String> = addrs.iter().map(|addr| format!("http://{addr}")).collect();
        Self { dir, urls: urls.join(","), port: free_addr().port() }
    }

    fn command(&self, script: &str) -> Command {
        let bin_dir = Path::new(&*SERVER).parent().unwrap().display();
        let mut command = Command::new("sh");
        command.args(["-c", &format!("PATH='{bin_dir}':$PATH\n{script}")]).current_dir(&self.dir);
        command.env("RS_REGISTRY_URLS", &self.urls).env("SERVICE_PORT", self.port.to_string());
        command
            .env("PYTHON", artifact_path("python/bin/python"))
            .env("SERVICE", source_path("python/service.py"));
        command
    }

    fn run(&self, script: &str) {
        let log = self.dir.join("script.log");
        let file = File::create(&log).unwrap();
        let started_at = Instant::now();
        let status = self.command(script).stdout(file.try_clone().unwrap()).stderr(file).status().unwrap();
        assert!(status.success(), "{script}\n{}", fs::read_to_string(log).unwrap());
        println!(
            "{:.0?}: {}",
            started_at.elapsed(),
            script.lines().rfind(|line| *line != ")").unwrap().trim()
        );
    }
}

impl Drop for Pipeline {
    fn drop(&mut self) {
        let _ = self.command(r#"for file in *.pid; do ./stop "${file%.pid}"; done"#).status();
    }
}

fn start_callers(cluster: &Cluster) -> CallerLoad {
    let properties = recommended_properties();
    let mut settings: Vec<&str> = properties.iter().map(String::as_str).collect();
    settings.extend([
        "-Dtest.default-intervals=true",
        "-Dspring.profiles.active=caller",
        "-Dspring.cloud.loadbalancer.configurations=weighted",
    ]);
    let lines = [
        ("boot-3", BOOT_3_DEFAULT_TRANSPORT),
        ("boot-4", BOOT_4_DEFAULT_TRANSPORT),
        ("boot-4.2", BOOT_4_DEFAULT_TRANSPORT),
    ];
    let mut urls: Vec<String> = cluster.addrs().iter().map(|addr| format!("http://{addr}/eureka/")).collect();
    let mut callers = Vec::new();
    for (name, transport) in lines {
        urls.rotate_left(1);
        let mut command = java(name, transport, &settings);
        command.args(["shop", name, "shop", &urls.join(","), "{}"]);
        let application = ClientProcess::start(&mut command, cluster.scratch(&format!("{name}.log")));
        callers.push(Caller { name, application, call: &["RestTemplate", "orders", "1"] });
    }
    CallerLoad::start(callers)
}

fn run_page(has_dead_host: bool) {
    let mut cluster = Cluster::start_on_separate_hosts(3);
    let leader = cluster.leader();
    let mut addrs = cluster.addrs();
    addrs.rotate_left(leader);
    let pipeline = Pipeline::new(cluster.scratch("pipeline"), &addrs);
    pipeline.run(
        "for host in host1 host2 host3; do ./deploy $host 1.4; done\nrs-registry wait ORDERS --healthy 3",
    );
    let load = start_callers(&cluster);
    let instances = |hosts: [u8; 3], version: &str| hosts.map(|host| format!("host{host}-{version}"));
    load.wait_until_all_call(&instances([1, 2, 3], "1.4"));
    if has_dead_host {
        cluster.nodes[leader].pause();
    }

    let scripts: Vec<&str> =
        PAGE.split("```sh\n").skip(1).map(|rest| rest.split_once("```").unwrap().0).collect();
    let [rolling, switch, rollback, canary, end_canary] = scripts[..] else { panic!("{scripts:?}") };
    for (script, serving) in [
        (rolling, instances([1, 2, 3], "1.5")),
        (switch, instances([4, 5, 6], "1.6")),
        (rollback, instances([1, 2, 3], "1.5")),
    ] {
        pipeline.run(script);
        load.wait_until_all_call_only(&serving);
    }

    pipeline.run(canary);
    load.wait_until_all_call(&["host4-1.7".to_owned()]);
    let served = || ["host4-1.7", "host1-1.5"].map(|id| load.served_by(id));
    let before = served();
    sleep(Duration::from_secs(10));
    let [by_canary, by_stable] = [0, 1].map(|index| served()[index] - before[index]);
    assert!(by_canary > 0 && by_stable > 5 * by_canary, "{by_canary} and {by_stable} calls");
    pipeline.run(end_canary);
    load.wait_until_all_call_only(&instances([1, 2, 3], "1.5"));
    load.assert_no_failure();
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn no_call_fails_on_a_healthy_cluster() {
    run_page(false);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn no_call_fails_while_the_previous_leader_never_responds() {
    run_page(true);
}
