//! `rs-registry run` registers, drains and deregisters its child, even if the child or the registry fails.

use std::env;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::process::parent_id;
use std::path::PathBuf;
use std::process::{self, Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document, Request, SERVER, free_addr, is_free, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// Environment variable holding the path of the file through which a test controls the service.
pub const CONTROL_FILE_ENV: &str = "TEST_SERVICE_CONTROL";

/// The service that these tests wrap. It responds to every request with the status in its control file, or
/// exits if the file contains `exit CODE`.
#[test]
#[ignore = "the other tests run it as their command"]
fn service_entry_point() {
    let (Some(control), Ok(port)) = (env::var_os(CONTROL_FILE_ENV), env::var("PORT")) else { return };
    let parent = parent_id();
    thread::spawn(move || {
        // Exit with the parent, so a failing test does not leak this process.
        while parent_id() == parent {
            thread::sleep(Duration::from_millis(100));
        }
        process::exit(1);
    });
    let listener = TcpListener::bind(format!("127.0.0.1:{port}")).expect("bind service port");
    for stream in listener.incoming() {
        let directive = fs::read_to_string(&control).expect("read control file");
        if let Some(code) = directive.strip_prefix("exit ") {
            process::exit(code.parse().expect("valid exit code"));
        }
        let mut stream = stream.expect("accept");
        // The health checker may already have disconnected.
        let _ = stream.read(&mut [0; 1024]);
        let _ = stream.write_all(format!("HTTP/1.1 {directive}\r\ncontent-length: 0\r\n\r\n").as_bytes());
    }
}

/// A running `rs-registry run` process.
pub struct RunProcess {
    id: String,
    port: u16,
    child: Child,
    control: PathBuf,
    log: PathBuf,
}

impl RunProcess {
    pub fn start(cluster: &Cluster, id: &str, flags: &[&str]) -> Self {
        Self::start_at(cluster, id, free_addr().port(), flags)
    }

    fn start_at(cluster: &Cluster, id: &str, port: u16, flags: &[&str]) -> Self {
        let command = service();
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        Self::start_command(cluster, id, port, flags, &command)
    }

    fn start_command(cluster: &Cluster, id: &str, port: u16, flags: &[&str], command: &[&str]) -> Self {
        Self::start_with_url_path("", cluster, id, port, flags, command)
    }

    /// `path` is appended to each node's URL.
    fn start_with_url_path(
        path: &str,
        cluster: &Cluster,
        id: &str,
        port: u16,
        flags: &[&str],
        command: &[&str],
    ) -> Self {
        static STARTED: AtomicUsize = AtomicUsize::new(0);
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        let (control, log) =
            (cluster.scratch(&format!("{number}.control")), cluster.scratch(&format!("{number}.log")));
        fs::write(&control, "200 OK").expect("write control file");
        // The first URL is unreachable, to exercise failover.
        let nodes = ["127.0.0.1:1".parse().expect("valid address")].into_iter().chain(cluster.addrs());
        let urls: Vec<String> = nodes.map(|addr: SocketAddr| format!("http://{addr}{path}")).collect();
        let mut run = Command::new(&*SERVER);
        run.args(["run", "--app", "orders", "--id", id, "--port", &port.to_string()])
            .args(["--urls", &urls.join(",")])
            .args(flags)
            .arg("--")
            .args(command)
            .env(CONTROL_FILE_ENV, &control)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log).expect("create log file"));
        Self { id: id.to_owned(), port, child: run.spawn().expect("spawn run"), control, log }
    }

    fn control(&self, directive: &str) {
        fs::write(&self.control, directive).expect("write control file");
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("send signal");
    }

    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub fn wait_for_line(&self, text: &str) {
        until(&format!("run logs: {text}"), || match self.log() {
            log if log.contains(text) => Ok(()),
            log => Err(log),
        });
    }

    fn exit_code(&mut self) -> Option<i32> {
        until("run exits", || {
            let exit_status = self.child.try_wait().expect("wait for run");
            exit_status.map(|status| status.code()).ok_or_else(|| self.log())
        })
    }
}

impl Drop for RunProcess {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("--- run {}\n{}", self.id, self.log());
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the command line that runs [`service_entry_point`].
pub fn service() -> Vec<String> {
    let service = env::current_exe().expect("test executable path");
    let service = service.to_str().expect("UTF-8 path");
    [service, "--exact", "run::service_entry_point", "--ignored", "--nocapture"].map(str::to_owned).into()
}

fn instance(cluster: &Cluster, id: &str) -> Option<Value> {
    let response = Document::new("ORDERS", id).read().expect(cluster.nodes[0].spec.http);
    (response.status == 200).then(|| response.value()["instance"].clone())
}

fn wait_for_status(cluster: &Cluster, run: &RunProcess, status: &str) {
    until(&format!("{} is {status}", run.id), || match instance(cluster, &run.id) {
        Some(instance) if instance["status"] == status => Ok(()),
        other => Err(format!("{other:?}\n{}", run.log())),
    });
}

#[test]
fn service_is_registered_and_drained_before_shutdown() {
    let cluster = Cluster::start(1);
    let flags = ["--zone", "eu-1a", "--settle", "500ms", "--drain-timeout", "1s"];
    let mut run = RunProcess::start(&cluster, "i-1", &flags);
    wait_for_status(&cluster, &run, "UP");
    let registered = instance(&cluster, "i-1").expect("instance is registered");
    assert_eq!((&registered["ipAddr"], &registered["vipAddress"]), (&"127.0.0.1".into(), &"orders".into()));
    assert_eq!(registered["metadata"]["zone"], "eu-1a");

    run.signal(Signal::TERM);
    let start = Instant::now();
    wait_for_status(&cluster, &run, "OUT_OF_SERVICE");
    // 143: the service does not handle SIGTERM.
    assert_eq!(run.exit_code(), Some(143));
    assert!(start.elapsed() > Duration::from_millis(500), "{}", run.log());
    assert_eq!(instance(&cluster, "i-1"), None);
}

#[test]
fn service_registers_in_lane_from_urls() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let shared = Document::new("ORDERS", "i-1");
    assert_eq!(shared.register().expect(addr).status, 204);
    let command = service();
    let command: Vec<&str> = command.iter().map(String::as_str).collect();
    let port = free_addr().port();
    let mut run =
        RunProcess::start_with_url_path("/eureka/lane-a/", &cluster, "i-1", port, &["--no-drain"], &command);
    let in_lane = Document::new("ORDERS-LANE-A", "i-1");
    until("the instance is registered in the lane", || match in_lane.read().expect(addr) {
        response if response.status == 200 => Ok(()),
        _ => Err(run.log()),
    });
    run.signal(Signal::TERM);
    assert_eq!(run.exit_code(), Some(143));
    assert_eq!([in_lane, shared].map(|document| document.read().expect(addr).status), [404, 200]);
}

/// Calls the `ORDERS` instances continuously and refreshes its registry cache every second.
struct ServiceCaller {
    stop: Arc<AtomicBool>,
    /// Yields the number of successful and failed calls.
    handle: JoinHandle<(usize, usize)>,
}

impl ServiceCaller {
    fn start(registry: SocketAddr) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let handle = thread::spawn(move || {
            let (mut succeeded, mut failed) = (0, 0);
            while !stopped.load(Ordering::Relaxed) {
                let cached = addresses(registry);
                let read = Instant::now();
                while read.elapsed() < Duration::from_secs(1) {
                    for address in &cached {
                        let response = Request::get("/").send(*address);
                        let count = if response.is_ok_and(|response| response.status == 200) {
                            &mut succeeded
                        } else {
                            &mut failed
                        };
                        *count += 1;
                    }
                    thread::sleep(Duration::from_millis(5));
                }
            }
            (succeeded, failed)
        });
        Self { stop, handle }
    }

    fn stop(self) -> (usize, usize) {
        self.stop.store(true, Ordering::Relaxed);
        self.handle.join().expect("caller panicked")
    }
}

/// Returns the addresses of the `ORDERS` instances that are `UP`.
fn addresses(registry: SocketAddr) -> Vec<SocketAddr> {
    let read =
        Request::get("/eureka/apps").accept_json().header("User-Agent", "caller").expect(registry).value();
    let applications = read["applications"]["application"].as_array().into_iter().flatten();
    let instances =
        applications.flat_map(|application| application["instance"].as_array().into_iter().flatten());
    let up = instances.filter(|instance| instance["status"] == "UP");
    let port = |instance: &Value| instance["port"]["$"].as_u64().and_then(|port| u16::try_from(port).ok());
    up.map(|instance| SocketAddr::from(([127, 0, 0, 1], port(instance).expect("port")))).collect()
}

#[test]
fn service_is_replaced_without_failed_calls() {
    let cluster = Cluster::start(1);
    // The settle time is shorter than the caller's poll interval.
    let flags = ["--settle", "300ms", "--drain-timeout", "60s"];
    let mut old = RunProcess::start(&cluster, "i-1", &flags);
    wait_for_status(&cluster, &old, "UP");
    let caller = ServiceCaller::start(cluster.nodes[0].spec.http);
    thread::sleep(Duration::from_millis(2500));
    let new = RunProcess::start(&cluster, "i-2", &flags);
    wait_for_status(&cluster, &new, "UP");
    // A client without a cookie or an instance counts only after three evenly spaced fetches.
    until("the caller counts as a reader", || {
        let readers = Request::get("/api/readers").expect(cluster.nodes[0].spec.http).text();
        if readers.contains("\"caller\"") { Ok(()) } else { Err(readers) }
    });
    old.signal(Signal::TERM);
    assert_eq!(old.exit_code(), Some(143));
    thread::sleep(Duration::from_millis(1500));
    let (succeeded, failed) = caller.stop();
    assert!(succeeded > 100 && failed == 0, "{failed} calls failed, {succeeded} succeeded:\n{}", old.log());
}

#[test]
fn service_starts_without_registry_and_is_deregistered_on_crash() {
    let mut cluster = Cluster::start(1);
    cluster.nodes[0].kill();
    let mut run = RunProcess::start(&cluster, "i-1", &["--check", "/health", "--check-interval", "100ms"]);
    run.wait_for_line("retrying");
    cluster.start_nodes();
    wait_for_status(&cluster, &run, "UP");
    run.control("503 Busy");
    wait_for_status(&cluster, &run, "DOWN");
    run.control("200 OK");
    wait_for_status(&cluster, &run, "UP");

    run.control("exit 3");
    assert_eq!(run.exit_code(), Some(3));
    assert_eq!(instance(&cluster, "i-1"), None);
}

/// Returns the registered instance with its renewal timestamp cleared.
fn registration(cluster: &Cluster, id: &str) -> Value {
    let mut instance = instance(cluster, id).expect("instance is registered");
    instance["leaseInfo"]["lastRenewalTimestamp"] = Value::Null;
    instance
}

#[test]
fn duplicate_start_does_not_deregister_original() {
    let cluster = Cluster::start(1);
    let first = RunProcess::start(&cluster, "i-1", &[]);
    wait_for_status(&cluster, &first, "UP");
    let registered = registration(&cluster, "i-1");
    for check in [&[][..], &["--check", "/health"]] {
        let mut second = RunProcess::start_at(&cluster, "i-1", first.port, check);
        // The second service panics because the port is in use.
        assert_eq!(second.exit_code(), Some(101));
        let log = second.log();
        let owner = if cfg!(target_os = "linux") { "process " } else { "another process" };
        assert!(log.contains(&format!("port {} is taken by {owner}", first.port)), "{log}");
        assert!(!log.contains("registered as"), "{log}");
        assert_eq!(registration(&cluster, "i-1"), registered);
    }
}

#[test]
fn port_already_in_use_is_not_registered() {
    let cluster = Cluster::start(1);
    let holder = TcpListener::bind("127.0.0.1:0").expect("bind");
    let port = holder.local_addr().expect("local address").port();
    let mut run = RunProcess::start_at(&cluster, "i-1", port, &[]);
    assert_eq!(run.exit_code(), Some(101));
    let log = run.log();
    let owner =
        if cfg!(target_os = "linux") { &format!("process {} ", process::id()) } else { "another process" };
    assert!(log.contains(&format!("port {port} is taken by {owner}")), "{log}");
    assert!(!log.contains("registered as"), "{log}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux reports the owner of a port")]
fn health_check_served_by_other_process_does_not_register() {
    let cluster = Cluster::start(1);
    // The port is free when the slow service starts, but the fast one binds it first.
    let port = free_addr().port();
    let check = format!("http://127.0.0.1:{port}/health");
    let slow = RunProcess::start_command(&cluster, "i-slow", port, &[], &["sleep", "300"]);
    let other_port = free_addr().port();
    let wrong_check =
        RunProcess::start_command(&cluster, "i-misled", other_port, &["--check", &check], &["sleep", "300"]);
    for run in [&slow, &wrong_check] {
        run.wait_for_line("started sleep");
    }
    let fast = RunProcess::start_at(&cluster, "i-fast", port, &[]);
    wait_for_status(&cluster, &fast, "UP");
    for run in [&slow, &wrong_check] {
        run.wait_for_line(&format!("port {port} is taken by process "));
        assert_eq!(instance(&cluster, &run.id), None, "{}", run.log());
    }
}

#[test]
fn latest_service_with_duplicate_id_keeps_the_lease() {
    let cluster = Cluster::start(1);
    let flags =
        ["--check", "/health", "--check-interval", "100ms", "--settle", "0s", "--drain-timeout", "0s"];
    let [mut unaware, mut notified] = [(); 2].map(|()| {
        let run = RunProcess::start(&cluster, "i-1", &flags);
        until("the instance is registered", || match instance(&cluster, "i-1") {
            Some(instance) if instance["port"]["$"] == run.port => Ok(()),
            other => Err(format!("{other:?}\n{}", run.log())),
        });
        run
    });
    let last = RunProcess::start(&cluster, "i-1", &flags);
    last.wait_for_line("registered as UP");
    let registered = registration(&cluster, "i-1");
    assert_eq!(registered["port"]["$"], last.port);

    notified.control("503 Busy");
    notified.wait_for_line(&format!("127.0.0.1:{} has registered with the same id", last.port));
    // The other process has not renewed since, so it only detects the conflict when it drains.
    for run in [&mut notified, &mut unaware] {
        run.signal(Signal::TERM);
        assert_eq!(run.exit_code(), Some(143), "{}", run.log());
        assert_eq!(registration(&cluster, "i-1"), registered);
    }
}

#[test]
fn restarted_service_takes_over_lease_after_crash() {
    let cluster = Cluster::start(1);
    let mut run = RunProcess::start(&cluster, "i-1", &[]);
    wait_for_status(&cluster, &run, "UP");
    let path = format!("{}/status?value=OUT_OF_SERVICE", Document::new("ORDERS", "i-1").path());
    for port in [run.port, free_addr().port()] {
        // This override applies to the process that is about to crash, not to its successor.
        assert_eq!(Request::put(&path).expect(cluster.nodes[0].spec.http).status, 200);
        run.signal(Signal::KILL);
        until("the orphaned service has exited", || {
            is_free(([127, 0, 0, 1], run.port).into()).then_some(()).ok_or_else(|| "port in use".to_owned())
        });
        run = RunProcess::start_at(&cluster, "i-1", port, &[]);
        until("the instance is registered again", || match instance(&cluster, "i-1") {
            Some(instance) if instance["status"] == "UP" && instance["port"]["$"] == port => Ok(()),
            other => Err(format!("{other:?}\n{}", run.log())),
        });
    }
}

#[test]
fn spawn_failure_uses_shell_exit_codes() {
    for (command, code) in [("/no/such/program", 127), ("/", 126)] {
        let args = ["run", "--app", "orders", "--port", "0", "--urls", "http://127.0.0.1:1", "--", command];
        let output = rs_registry_testkit::run(&args);
        assert_eq!(output.status.code(), Some(code), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
#[ignore = "needs permission to create user and PID namespaces"]
fn reaps_orphans_as_pid_1() {
    // The subshell orphans its sleep, which PID 1 inherits.
    let script = "(sleep 0.2 &); sleep 1; grep -l '^State:.Z' /proc/[0-9]*/status | wc -l";
    let output = Command::new("unshare")
        .args(["--user", "--map-root-user", "--pid", "--fork", "--mount-proc", "--kill-child"])
        .arg(&*SERVER)
        .args([
            "run",
            "--app",
            "orders",
            "--port",
            "0",
            "--urls",
            "http://127.0.0.1:1",
            "--",
            "sh",
            "-c",
            script,
        ])
        .stdin(Stdio::null())
        .output()
        .expect("this test needs unshare");
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("started sh"), "{output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), "0");
}

#[test]
fn service_keeps_running_while_eureka_peer_clients_may_call_it() {
    let (cluster, _peer) = super::drain_faults::with_peer("/eureka");
    let mut run = RunProcess::start(&cluster, "o-1", &["--settle", "0s", "--drain-timeout", "3s"]);
    run.wait_for_line("registered as UP");
    let start = Instant::now();
    run.signal(Signal::TERM);
    assert_eq!(run.exit_code(), Some(143));
    assert!(start.elapsed() >= Duration::from_secs(3), "{}", run.log());
    assert!(run.log().contains("are not covered"), "{}", run.log());
}

#[test]
fn running_service_is_registered_without_a_command_and_outlives_run() {
    let cluster = Cluster::start(1);
    let owner = RunProcess::start(&cluster, "owner", &[]);
    wait_for_status(&cluster, &owner, "UP");
    for (id, host_flag, host_name) in
        [("local", None, "127.0.0.1"), ("named", Some("--host=localhost"), "localhost")]
    {
        let mut flags =
            vec!["--check=/health", "--check-interval=100ms", "--settle=100ms", "--drain-timeout=1s"];
        flags.extend(host_flag);
        owner.control("503 Busy");
        let mut sidecar = RunProcess::start_command(&cluster, id, owner.port, &flags, &[]);
        sidecar.wait_for_line("will be registered once it passes");
        assert_eq!(instance(&cluster, id), None);
        for (response, status) in [("200 OK", "UP"), ("503 Busy", "DOWN"), ("200 OK", "UP")] {
            owner.control(response);
            wait_for_status(&cluster, &sidecar, status);
        }
        let registered = instance(&cluster, id).expect("instance is registered");
        assert_eq!(registered["hostName"], host_name);
        assert_eq!(registered["ipAddr"], "127.0.0.1");

        sidecar.signal(Signal::TERM);
        assert_eq!(sidecar.exit_code(), Some(0));
        sidecar.wait_for_line("out of service");
        assert_eq!(instance(&cluster, id), None);
        std::net::TcpStream::connect(("127.0.0.1", owner.port)).expect("the service still listens");
    }
}

// Other systems have only one IPv4 loopback address.
#[cfg(target_os = "linux")]
#[test]
fn remote_service_is_checked_at_and_named_after_its_host() {
    let cluster = Cluster::start(1);
    let port = free_addr().port();
    let listener = TcpListener::bind(("127.0.0.2", port)).expect("bind service port");
    let log = cluster.scratch("remote.log");
    let mut command = Command::new(&*SERVER);
    command
        .args(["run", "--app=orders", "--host=127.0.0.2", "--check-interval=500ms"])
        .args([format!("--port={port}"), format!("--urls=http://{}", cluster.nodes[0].spec.http)])
        .stderr(File::create(&log).expect("create log file"));
    let id = format!("127.0.0.2:orders:{port}");
    let run =
        RunProcess { id, port, child: command.spawn().expect("spawn run"), control: PathBuf::new(), log };
    wait_for_status(&cluster, &run, "UP");
    assert_eq!(instance(&cluster, &run.id).expect("instance is registered")["ipAddr"], "127.0.0.2");
    drop(listener);
    wait_for_status(&cluster, &run, "DOWN");
}

#[test]
fn port_zero_needs_a_command() {
    let cluster = Cluster::start(1);
    let mut run = RunProcess::start_command(&cluster, "i-1", 0, &[], &[]);
    assert_eq!(run.exit_code(), Some(1));
    run.wait_for_line("port 0 needs a command");
}
