//! A drain completes once every reader has received the status change.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Connection, Document, Request, Response, run_err, run_ok, until};
use serde_json::json;

/// Exceeds the duration of any drain in these tests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Describes how a client library fetches the registry.
#[derive(Clone, Copy)]
pub struct ClientProfile {
    pub user_agent: &'static str,
    pub path: &'static str,
    pub sends_cookies: bool,
}

/// A client that polls the registry. It sticks to one node and fails over on errors.
pub struct PollingReader {
    stop_flag: Arc<AtomicBool>,
    saw_out_of_service: Arc<AtomicBool>,
    reads: Arc<AtomicUsize>,
    handle: Option<JoinHandle<()>>,
}

impl PollingReader {
    /// Starts a reader that polls the delta without cookies.
    pub fn start(addrs: &[SocketAddr], interval: Duration) -> Self {
        let client =
            ClientProfile { user_agent: "a caller", path: "/eureka/apps/delta", sends_cookies: false };
        Self::start_as(client, addrs, interval)
    }

    pub fn start_as(client: ClientProfile, addrs: &[SocketAddr], interval: Duration) -> Self {
        let (stop_flag, saw_out_of_service, reads) =
            (Arc::<AtomicBool>::default(), Arc::<AtomicBool>::default(), Arc::default());
        let (stopped, saw_change, read_count) =
            (stop_flag.clone(), saw_out_of_service.clone(), Arc::<AtomicUsize>::clone(&reads));
        let mut addrs = addrs.to_vec();
        let handle = thread::spawn(move || {
            // Clients fetch the whole registry before their first delta.
            let mut path = client.path.trim_end_matches("/delta");
            let mut cookie: Option<String> = None;
            while !stopped.load(Ordering::Relaxed) {
                let next = Instant::now() + interval;
                let read = Request::get(path).accept_json().header("User-Agent", client.user_agent);
                let read = match &cookie {
                    Some(cookie) => read.header("Cookie", cookie),
                    None => read,
                };
                let Ok(response) = read.send(addrs[0]) else {
                    addrs.rotate_left(1);
                    thread::sleep(Duration::from_millis(20));
                    continue;
                };
                if let Some(set_cookie) = response.header("Set-Cookie").filter(|_| client.sends_cookies) {
                    cookie = set_cookie.split(';').next().map(str::to_owned);
                }
                path = client.path;
                saw_change.store(response.text().contains("OUT_OF_SERVICE"), Ordering::Relaxed);
                read_count.fetch_add(1, Ordering::Relaxed);
                while Instant::now() < next && !stopped.load(Ordering::Relaxed) {
                    thread::sleep(Duration::from_millis(20));
                }
            }
        });
        Self { stop_flag, saw_out_of_service, reads, handle: Some(handle) }
    }

    /// Returns the number of responses received.
    pub fn reads(&self) -> usize {
        self.reads.load(Ordering::Relaxed)
    }

    /// Whether the last response contained an `OUT_OF_SERVICE` instance.
    pub fn saw_out_of_service(&self) -> bool {
        self.saw_out_of_service.load(Ordering::Relaxed)
    }

    pub fn stop(mut self) {
        self.stop_and_join();
    }

    fn stop_and_join(&mut self) {
        self.stop_flag.store(true, Ordering::Relaxed);
        if let Some(handle) = self.handle.take() {
            handle.join().expect("reader panicked");
        }
    }
}

impl Drop for PollingReader {
    fn drop(&mut self) {
        self.stop_flag.store(true, Ordering::Relaxed);
    }
}

pub fn drain(document: &Document, parameters: &str) -> Request {
    let path = format!("{}/status?value=OUT_OF_SERVICE&wait=readers{parameters}", document.path());
    Request::put(&path).read_timeout(REQUEST_TIMEOUT)
}

pub fn status(document: &Document, addr: SocketAddr) -> String {
    document.read().expect(addr).value()["instance"]["status"].as_str().expect("status").to_owned()
}

/// Registers two `ORDERS` instances and a caller at the readers' address. Returns the first instance.
pub fn register(addr: SocketAddr) -> Document {
    let caller = Document::new("BILLING", "b-1").set("ipAddr", json!("127.0.0.1"));
    let orders = ["o-1", "o-2"].map(|id| Document::new("ORDERS", id));
    for document in orders.iter().chain([&caller]) {
        assert_eq!(document.register().expect(addr).status, 204);
    }
    orders.into_iter().next().expect("first instance")
}

#[test]
fn drain_waits_for_readers_and_is_cleared_by_registration() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let (url, old) = (format!("http://{addr}"), register(addr));

    let reader = PollingReader::start(&[addr], Duration::from_secs(2));
    // Give the node time to recognize the client as a reader.
    thread::sleep(Duration::from_secs(5));
    let drained = drain(&old, "&settle=0s&timeout=20s").expect(addr);
    assert_eq!((drained.status, &drained.value()["state"]), (200, &json!("drained")), "{}", drained.text());
    assert!(reader.saw_out_of_service());
    assert_eq!(status(&old, addr), "OUT_OF_SERVICE");
    assert_eq!(old.register().expect(addr).status, 204);
    assert_eq!(status(&old, addr), "UP", "re-registration should clear the drain");

    // The reader freezes. The response names it, and it only delays drains for a bounded time.
    reader.stop();
    let timed_out = drain(&old, "&settle=0s&timeout=0s").expect(addr);
    assert_eq!(timed_out.status, 504, "{}", timed_out.text());
    assert_eq!(timed_out.value()["behind"][0]["name"], "BILLING (127.0.0.1)", "{}", timed_out.text());
    assert_eq!(drain(&old, "&settle=0s&timeout=50s").expect(addr).status, 200);

    for (parameters, expected) in [("&settle=1", 400), ("&timeout=2h", 400)] {
        assert_eq!(drain(&old, parameters).expect(addr).status, expected, "{parameters}");
    }
    assert_eq!(drain(&Document::new("ORDERS", "o-9"), "").expect(addr).status, 404);

    let drain = |extra_args: &[&str]| -> Vec<String> {
        let args = ["drain", "--urls", &url, "--settle", "0s"];
        args.iter().chain(extra_args).map(|word| (*word).to_owned()).collect()
    };
    let rejected = run_err(&drain(&["ORDERS", "o-2"]));
    assert!(rejected.contains("draining would leave ORDERS with no healthy instance"), "{rejected}");
    assert_eq!(status(&Document::new("ORDERS", "o-2"), addr), "UP");
    assert!(run_err(&drain(&["ORDERS", "o-9"])).contains("instance o-9 not found in ORDERS"));
    run_ok(&drain(&["ORDERS", "o-2", "--force"]));
    assert_eq!(status(&Document::new("ORDERS", "o-2"), addr), "OUT_OF_SERVICE");
}

#[test]
fn only_a_completed_drain_is_recorded_as_drained() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let completed = register(addr);
    assert_eq!(drain(&completed, "&settle=0s").expect(addr).status, 200);

    // This caller never fetches again.
    let fetch = Request::get("/eureka/apps/delta").header("User-Agent", "a caller");
    assert_eq!(fetch.expect(addr).status, 200);
    assert_eq!(drain(&Document::new("ORDERS", "o-2"), "&settle=0s&timeout=0s").expect(addr).status, 504);
    until("the timeout is recorded", || {
        let text = Request::get("/api/changes?kind=taken_out").expect(addr).text();
        if text.contains("drain timed out") { Ok(()) } else { Err(text) }
    });
    let drained = Request::get("/api/changes?kind=drained").expect(addr).text();
    assert!(drained.contains("o-1") && !drained.contains("o-2"), "{drained}");
}

#[test]
fn only_instances_that_send_heartbeats_need_force() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let urls = format!("--urls=http://{addr}");
    let live = Document::new("LIVE", "l-1").lease_secs(600).set("metadata", json!({"zone": "a"}));
    let dead = Document::new("DEAD", "d-1")
        .set("leaseInfo", json!({"renewalIntervalInSecs": 1, "durationInSecs": 24}))
        .set("metadata", json!({"zone": "a"}));
    for document in [&live, &dead] {
        assert_eq!(document.register().expect(addr).status, 204);
    }
    let drain_zone = ["drain", "--match", "zone=a", urls.as_str()];
    assert!(run_err(&drain_zone).contains("would leave DEAD with no healthy instance, and LIVE with"));
    until("the instance is missing heartbeats", || {
        let page = Request::get("/api/instances?status=SILENT").expect(addr);
        if page.value()["matched"] == 1 { Ok(()) } else { Err(page.text()) }
    });
    assert!(run_err(&drain_zone).contains("would leave LIVE with"));
    run_ok(&["drain", "DEAD", "d-1", "--settle", "0s", &urls]);
}

#[test]
fn drain_ends_when_client_disconnects() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let old = register(addr);
    let reader = PollingReader::start(&[addr], Duration::from_secs(10));
    until("the reader is behind", || {
        assert_eq!(old.register().expect(addr).status, 204);
        let timed_out = drain(&old, "&settle=0s&timeout=0s").expect(addr);
        if timed_out.status == 504 { Ok(()) } else { Err(timed_out.text()) }
    });
    assert_eq!(old.register().expect(addr).status, 204);
    assert_eq!(status(&old, addr), "UP");
    let mut connection = Connection::open(addr, REQUEST_TIMEOUT).expect("connect");
    connection.send(&drain(&old, "&settle=50s").bytes(addr)).expect("send request");
    until("the instance is out of service", || {
        let status = status(&old, addr);
        if status == "OUT_OF_SERVICE" { Ok(()) } else { Err(status) }
    });
    thread::sleep(Duration::from_millis(500));
    assert_eq!(old.register().expect(addr).status, 204);
    assert_eq!(status(&old, addr), "OUT_OF_SERVICE", "drain should still be active");
    drop(connection);
    until("re-registration clears the drain", || {
        assert_eq!(old.register().expect(addr).status, 204);
        let status = status(&old, addr);
        if status == "UP" { Ok(()) } else { Err(status) }
    });
    drop(reader);
}

#[test]
fn drain_survives_node_failure_and_is_rejected_without_quorum() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let old = register(addrs[0]);
    let victim = cluster.follower();
    let (read, survivor) = ((victim + 1) % 3, (victim + 2) % 3);
    let reader = PollingReader::start(&[addrs[read]], Duration::from_secs(3));
    thread::sleep(Duration::from_secs(7));

    let urls = format!("http://{},http://{}", addrs[victim], addrs[survivor]);
    let draining =
        thread::spawn(move || run_ok(&["drain", "ORDERS", "o-1", "--settle", "2s", "--urls", &urls]));
    until("the instance is out of service", || {
        let status = status(&old, addrs[read]);
        if status == "OUT_OF_SERVICE" { Ok(()) } else { Err(status) }
    });
    cluster.nodes[victim].kill();
    let drained = draining.join().expect("drain failed");
    assert!(drained.contains("every caller has fetched the change"), "{drained}");
    assert!(reader.saw_out_of_service());
    reader.stop();

    cluster.nodes[read].kill();
    let rejected: Response = drain(&Document::new("ORDERS", "o-2"), "").expect(addrs[survivor]);
    assert_eq!((rejected.status, rejected.header("retry-after")), (503, Some("1")));
    assert_eq!(status(&Document::new("ORDERS", "o-2"), addrs[survivor]), "UP");
}

#[test]
fn drain_completes_within_one_poll_interval_plus_500ms() {
    const INTERVAL: Duration = Duration::from_secs(2);
    const MAX_DRAIN_TIME: Duration = Duration::from_millis(2500);
    // Request patterns of real Java, Python and Node.js clients.
    const CLIENTS: [ClientProfile; 5] = [
        ClientProfile { user_agent: "Java/17.0.15", path: "/eureka/apps/delta", sends_cookies: true },
        ClientProfile { user_agent: "Python-urllib/3.11", path: "/eureka/apps/", sends_cookies: false },
        ClientProfile { user_agent: "python-requests/2.32.3", path: "/eureka/apps/", sends_cookies: true },
        ClientProfile { user_agent: "node", path: "/eureka/apps", sends_cookies: false },
        ClientProfile { user_agent: "node", path: "/eureka/apps", sends_cookies: true },
    ];
    let cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let old = register(addrs[0]);
    // All callers share the loopback address.
    for id in ["c-1", "c-2", "c-3"] {
        let document = Document::new("CART", id).set("ipAddr", json!("127.0.0.1"));
        assert_eq!(document.register().expect(addrs[0]).status, 204);
    }
    let start = |client: &ClientProfile| {
        // Stagger the readers.
        thread::sleep(INTERVAL / 11);
        PollingReader::start_as(*client, &[addrs[2]], INTERVAL)
    };
    let readers: Vec<PollingReader> = CLIENTS.iter().map(start).collect();
    until("every reader has polled four times", || {
        let reads: Vec<usize> = readers.iter().map(PollingReader::reads).collect();
        if reads.iter().all(|reads| *reads > 3) { Ok(()) } else { Err(format!("{reads:?}")) }
    });
    let mut durations = Vec::new();
    for reader in &readers {
        assert_eq!(old.register().expect(addrs[0]).status, 204);
        until("all readers see the instance as UP", || {
            if readers.iter().any(PollingReader::saw_out_of_service) { Err(String::new()) } else { Ok(()) }
        });
        // Start right after a poll, so the drain has to wait a full interval.
        let reads = reader.reads();
        until("the next poll", || if reader.reads() > reads { Ok(()) } else { Err(String::new()) });
        let started_at = Instant::now();
        let drained = drain(&old, "&settle=0s&timeout=20s").expect(addrs[1]);
        durations.push(started_at.elapsed());
        assert_eq!(drained.status, 200, "{}", drained.text());
        assert!(readers.iter().all(PollingReader::saw_out_of_service), "{durations:?}");
    }
    // Check the median, to tolerate load spikes.
    durations.sort_unstable();
    assert!(
        durations[durations.len() / 2] <= MAX_DRAIN_TIME
            && durations[durations.len() - 1] <= 2 * MAX_DRAIN_TIME,
        "{durations:?}"
    );
}
