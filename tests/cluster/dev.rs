//! Runs `rs-registry dev` and the example commands that it prints.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

use rs_registry_testkit::dev::DevCluster;
use rs_registry_testkit::{Document, Request, SERVER, free_addr, run_ok, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

const QUICK_START: &str = include_str!("../../docs/quick-start.md");

/// The drains in `docs/quick-start.md` take one second. Allow another second of overhead under load.
const MAX_DRAIN_TIME: Duration = Duration::from_secs(2);
const BROWSER_USER_AGENT: &str = "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0";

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
        dev.wait_converged();
        for read in reads {
            assert!(shell(read).contains("\"UP\""), "{read}");
        }
        let start = Instant::now();
        run_ok(&["drain", "DEMO", "demo-1", "--settle", "1s", "--force", "--urls", &url]);
        let elapsed = start.elapsed();
        assert!(elapsed >= Duration::from_secs(1) && elapsed < MAX_DRAIN_TIME, "{elapsed:?}");
    }
    let detail =
        Request::get("/api/instances/DEMO/demo-1").expect(dev.addrs().last().expect("a node")).value();
    assert!(detail["lease"]["overdue_after_ms"].as_u64() > Some(12 * 3_600_000), "{detail}");
}

#[test]
fn the_demo_fleet_renews_fetches_and_deploys_without_alerts() {
    let dev = DevCluster::start("--demo");
    let urls = format!("--urls=http://127.0.0.1:{}", dev.first_port);
    for (resource, format, expected) in
        [("readers", "json", "demo-gateway"), ("changes", "text", "deregistered")]
    {
        until(expected, || {
            let text = run_ok(&["get", resource, "-o", format, &urls]);
            if text.contains(expected) { Ok(()) } else { Err(text) }
        });
    }
    run_ok(&["get", "alerts", "--exit-code", &urls]);
    run_ok(&["drain", "DEMO-ORDERS", "orders-1", "--settle", "1s", &urls]);

    let output: Vec<String> = dev.output.try_iter().filter(|line| !line.contains("WARN")).collect();
    // A busy machine may cause an election, which the supervisor reports.
    let last = output.iter().rfind(|line| !line.contains("is now the leader"));
    assert_eq!(last, None, "the dashboard's URL should be the last line: {output:#?}");
}

/// A background command of the quick start.
struct BackgroundJob(Child);

impl Drop for BackgroundJob {
    /// Repeated signals make `run` skip its drain. SIGKILL could orphan its command.
    fn drop(&mut self) {
        while matches!(self.0.try_wait(), Ok(None)) {
            let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
            thread::sleep(Duration::from_millis(200));
        }
    }
}

/// A reader who follows both the banner of `dev --demo` and the quick start.
struct Tour {
    /// Dropped before the cluster.
    jobs: Vec<BackgroundJob>,
    dev: DevCluster,
    /// The quick start, with this test's ports.
    page: String,
}

type TourStep = fn(&mut Tour);

const TOUR_STEPS: [TourStep; 4] = [Tour::crash, Tour::drain, Tour::kill_leader, Tour::run_services];
const TOUR_HEADINGS: [&str; 4] =
    ["Crash an instance", "Drain an instance", "Kill the leader", "Register a service"];

impl Tour {
    fn take(steps: impl IntoIterator<Item = TourStep>) {
        assert!(TOUR_HEADINGS.map(|heading| QUICK_START.find(heading).expect(heading)).is_sorted());
        let dev = DevCluster::start("--demo");
        assert_eq!(dev.commands.len(), 4, "{:#?}", dev.commands);
        let mut page = QUICK_START.to_owned();
        for (port, addr) in [8761, 8762, 8763].into_iter().zip(dev.addrs()) {
            page = page.replace(&format!("127.0.0.1:{port}"), &addr.to_string());
        }
        for port in [" 8001", " 8002"] {
            page = page.replace(port, &format!(" {}", free_addr().port()));
        }
        let mut tour = Self { jobs: Vec::new(), dev, page };
        for step in steps {
            step(&mut tour);
        }
        // A Spring application registers under the name of its machine. The samples must not be blamed for that.
        let addr = tour.dev.addrs().next().expect("a node");
        let spring = Document::new("SPRING", "s-1").lease_secs(600).set("hostName", json!("laptop"));
        spring.set("ipAddr", json!("192.0.2.1")).register().expect_eventually(addr, 204);
        // Outlasts the cached scan.
        thread::sleep(Duration::from_secs(1));
        tour.until_prints("rs-registry get alerts --exit-code", "");
    }

    /// The shell blocks of a section, which must have exactly `N`.
    fn blocks<const N: usize>(&self, heading: &str) -> [String; N] {
        let section = self.page.split("\n## ").find(|section| section.starts_with(heading)).expect(heading);
        let blocks = section.split("```").filter_map(|block| block.strip_prefix("sh\n"));
        blocks.map(str::to_owned).collect::<Vec<_>>().try_into().expect(heading)
    }

    fn command(&self, script: &str) -> Command {
        let [exports] = self.blocks::<1>("Set up the CLI");
        let directory = Path::new(SERVER.as_str()).parent().expect("a directory");
        let mut command = Command::new("sh");
        command.env_clear().env("PATH", env::var_os("PATH").unwrap_or_default()).env("BUILD", directory);
        command.arg("-c").arg(exports.replace("$PWD/target/debug", "$BUILD") + script).stdin(Stdio::null());
        command
    }

    fn prints(&self, script: &str, expected: &str) -> Result<(), String> {
        let output = self.command(script).output().expect("run sh");
        if output.status.success() && String::from_utf8_lossy(&output.stdout).contains(expected) {
            return Ok(());
        }
        Err(format!("{script}: expected {expected:?} in {output:?}"))
    }

    /// For commands that a reader would repeat if the machine is slow.
    fn until_prints(&self, script: &str, expected: &str) {
        until("the command succeeds", || self.prints(script, expected));
    }

    fn crash(&mut self) {
        // A node that is short of CPU postpones its baselines.
        for addr in self.dev.addrs() {
            for number in 1..=9 {
                let path = format!("/api/instances/DEMO-SEARCH/search-{number}");
                until("the instance has a baseline", || {
                    let detail = Request::get(&path).expect(addr).text();
                    if detail.contains("\"has_baseline\":true") { Ok(()) } else { Err(detail) }
                });
            }
        }
        self.prints(&self.dev.commands[0], "crashed").unwrap();
        let [describe] = self.blocks::<1>(TOUR_HEADINGS[0]);
        for command in [&self.dev.commands[1], &describe] {
            self.until_prints(command, "probe: connection refused");
        }
    }

    fn drain(&mut self) {
        let [drain] = self.blocks::<1>(TOUR_HEADINGS[1]);
        for command in [&self.dev.commands[2], &drain] {
            self.prints(command, "every caller has fetched the change").unwrap();
        }
    }

    fn kill_leader(&mut self) {
        self.prints(&self.dev.commands[3], "").unwrap();
        let [status] = self.blocks::<1>(TOUR_HEADINGS[2]);
        self.until_prints(&status, "is the leader");
        until("the node has restarted", || {
            let is_ready = self.dev.output.try_iter().any(|line| line.contains("is ready again"));
            if is_ready { Ok(()) } else { Err("not ready".to_owned()) }
        });
    }

    fn run_services(&mut self) {
        let [services, read] = self.blocks::<2>(TOUR_HEADINGS[3]);
        for line in services.lines() {
            let script = format!("exec {}", line.strip_suffix(" &").expect("a background command"));
            let job = BackgroundJob(self.command(&script).stdout(Stdio::null()).spawn().expect("run sh"));
            self.jobs.push(job);
        }
        for expected in ["orders-1  UP", "orders-2  UP"] {
            self.until_prints(&read, expected);
        }
    }
}

#[test]
fn the_banner_and_the_quick_start_end_without_a_warning() {
    Tour::take(TOUR_STEPS);
}

/// The drain follows the failover here, and so waits up to 35 s for the restarted node.
#[test]
fn the_banner_and_the_quick_start_work_in_reverse() {
    Tour::take(TOUR_STEPS.into_iter().rev());
}
