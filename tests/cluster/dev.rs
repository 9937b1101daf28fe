//! Runs `rs-registry dev` and the example commands that it prints.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{SERVER, free_addr, run_ok};
use rustix::process::{Pid, Signal, kill_process};

const NODES: u16 = 3;
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The drains in `docs/quick-start.md` take one second. Allow another second of overhead under load.
const MAX_DRAIN_TIME: Duration = Duration::from_secs(2);
const BROWSER_USER_AGENT: &str = "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0";

struct DevCluster {
    process: Child,
    first_port: u16,
    /// The example commands printed at startup.
    commands: Vec<String>,
}

impl DevCluster {
    fn start(mode: &str) -> Self {
        let first_port = free_ports(2 * NODES);
        let ports = [first_port, first_port + NODES].map(|port| port.to_string());
        let mut process = Command::new(&*SERVER)
            .args(["dev", mode, "--http-port", &ports[0], "--peer-port", &ports[1]])
            .stdout(Stdio::piped())
            .spawn()
            .expect("spawn dev");
        let output = BufReader::new(process.stdout.take().expect("piped stdout"));
        let (send, lines) = mpsc::channel();
        // Drain stdout until EOF so the nodes never block on a full pipe.
        thread::spawn(move || output.lines().map_while(Result::ok).for_each(|line| drop(send.send(line))));
        let deadline = Instant::now() + START_TIMEOUT;
        let next = || lines.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        let banner =
            std::iter::from_fn(|| next().ok()).take_while(|line| !line.contains("# kill the leader"));
        let commands: Vec<String> = banner.filter(|line| line.starts_with("curl ")).collect();
        assert_eq!(commands.len(), 2, "example commands: {commands:?}");
        Self { process, first_port, commands }
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.process), Signal::INT);
        let _ = self.process.wait();
    }
}

/// Returns the first of `count` consecutive free ports.
fn free_ports(count: u16) -> u16 {
    let mut consecutive: Vec<u16> = Vec::new();
    while consecutive.len() < count.into() {
        let port = free_addr().port();
        if consecutive.last().is_some_and(|last| last + 1 != port) {
            consecutive.clear();
        }
        consecutive.push(port);
    }
    consecutive[0]
}

fn shell(command: &str) -> String {
    let output = Command::new("sh").args(["-c", command]).output().expect("run sh");
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8")
}

#[test]
fn documented_steps_drain_in_about_one_second() {
    let dev = DevCluster::start("--ephemeral");
    let url = format!("http://127.0.0.1:{}", dev.first_port);
    let [register, read] = [&dev.commands[0], &dev.commands[1]];
    let browser_read = read.replace("curl ", &format!("curl -A '{BROWSER_USER_AGENT}' "));
    for reads in [vec![read], vec![&browser_read], vec![read, &browser_read, read]] {
        assert!(shell(register).contains(" 204 "), "{register}");
        for read in reads {
            assert!(shell(read).contains("\"UP\""), "{read}");
        }
        let start = Instant::now();
        run_ok(&["drain", "DEMO", "demo-1", "--settle", "1s", "--force", "--urls", &url]);
        let elapsed = start.elapsed();
        assert!(elapsed >= Duration::from_secs(1) && elapsed < MAX_DRAIN_TIME, "{elapsed:?}");
    }
}

#[test]
fn the_demo_fleet_renews_fetches_and_deploys_without_alerts() {
    let dev = DevCluster::start("--demo");
    let urls = format!("--urls=http://127.0.0.1:{}", dev.first_port);
    for (resource, expected) in [("readers", "demo-gateway"), ("changes", "deregistered")] {
        rs_registry_testkit::until(expected, || {
            let text = run_ok(&["get", resource, &urls]);
            if text.contains(expected) { Ok(()) } else { Err(text) }
        });
    }
    run_ok(&["get", "alerts", "--exit-code", &urls]);
    run_ok(&["drain", "DEMO-ORDERS", "orders-1", "--settle", "1s", &urls]);
}
