//! A drain completes once every reader has received the status change.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Connection, Document, Request, Response, run_err, run_ok, until};
use serde_json::json;

/// Exceeds the duration of any drain in these tests.
const LIMIT: Duration = Duration::from_secs(60);

/// Describes how a client library fetches the registry.
#[derive(Clone, Copy)]
pub struct Client {
    pub agent: &'static str,
    pub path: &'static str,
    pub sends_cookies: bool,
}

/// A client that polls the registry. It sticks to one node and fails over on errors.
pub struct Reader {
    stops: Arc<AtomicBool>,
    knows: Arc<AtomicBool>,
    reads: Arc<AtomicUsize>,
    reading: Option<JoinHandle<()>>,
}

impl Reader {
    /// Starts a reader that polls the delta without cookies.
    pub fn start(addrs: &[SocketAddr], every: Duration) -> Self {
        let client = Client { agent: "a caller", path: "/eureka/apps/delta", sends_cookies: false };
        Self::start_as(client, addrs, every)
    }

    pub fn start_as(client: Client, addrs: &[SocketAddr], every: Duration) -> Self {
        let (stops, knows, reads) =
            (Arc::<AtomicBool>::default(), Arc::<AtomicBool>::default(), Arc::default());
        let (is_over, learns, counts) = (stops.clone(), knows.clone(), Arc::<AtomicUsize>::clone(&reads));
        let mut addrs = addrs.to_vec();
        let reading = thread::spawn(move || {
            let read = Request::get(client.path).accept_json().header("User-Agent", client.agent);
            let mut cookie: Option<String> = None;
            while !is_over.load(Ordering::Relaxed) {
                let next = Instant::now() + every;
                let read = match &cookie {
                    Some(cookie) => read.clone().header("Cookie", cookie),
                    None => read.clone(),
                };
                let Ok(answer) = read.send(addrs[0]) else {
                    addrs.rotate_left(1);
                    thread::sleep(Duration::from_millis(20));
                    continue;
                };
                if let Some(set) = answer.header("Set-Cookie").filter(|_| client.sends_cookies) {
                    cookie = set.split(';').next().map(str::to_owned);
                }
                learns.store(answer.text().contains("OUT_OF_SERVICE"), Ordering::Relaxed);
                counts.fetch_add(1, Ordering::Relaxed);
                while Instant::now() < next && !is_over.load(Ordering::Relaxed) {
                    thread::sleep(Duration::from_millis(20));
                }
            }
        });
        Self { stops, knows, reads, reading: Some(reading) }
    }

    /// Returns the number of responses received.
    pub fn reads(&self) -> usize {
        self.reads.load(Ordering::Relaxed)
    }

    /// Whether the last response contained an `OUT_OF_SERVICE` instance.
    pub fn knows(&self) -> bool {
        self.knows.load(Ordering::Relaxed)
    }

    pub fn stop(mut self) {
        self.end();
    }

    fn end(&mut self) {
        self.stops.store(true, Ordering::Relaxed);
        if let Some(reading) = self.reading.take() {
            reading.join().expect("reader panicked");
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.stops.store(true, Ordering::Relaxed);
    }
}

pub fn drain(document: &Document, parameters: &str) -> Request {
    let path = format!("{}/status?value=OUT_OF_SERVICE&wait=readers{parameters}", document.path());
    Request::put(&path).read_timeout(LIMIT)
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
fn a_drain_waits_for_readers_and_ends_with_the_next_registration() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let (url, old) = (format!("http://{addr}"), register(addr));

    let reader = Reader::start(&[addr], Duration::from_secs(2));
    // Give the node time to recognize the client as a reader.
    thread::sleep(Duration::from_secs(5));
    let drained = drain(&old, "&settle=0s&timeout=20s").expect(addr);
    assert_eq!((drained.status, &drained.value()["state"]), (200, &json!("drained")), "{}", drained.text());
    assert!(reader.knows());
    assert_eq!(status(&old, addr), "OUT_OF_SERVICE");
    assert_eq!(old.register().expect(addr).status, 204);
    assert_eq!(status(&old, addr), "UP", "re-registration should clear the drain");

    // The reader freezes. The response names it, and it only delays drains for a bounded time.
    reader.stop();
    let late = drain(&old, "&settle=0s&timeout=0s").expect(addr);
    assert_eq!(late.status, 504, "{}", late.text());
    assert_eq!(late.value()["behind"][0]["name"], "BILLING (127.0.0.1)", "{}", late.text());
    assert_eq!(drain(&old, "&settle=0s&timeout=50s").expect(addr).status, 200);

    for (parameters, wanted) in [("&settle=1", 400), ("&timeout=2h", 400)] {
        assert_eq!(drain(&old, parameters).expect(addr).status, wanted, "{parameters}");
    }
    assert_eq!(drain(&Document::new("ORDERS", "o-9"), "").expect(addr).status, 404);

    let drain = |more: &[&str]| -> Vec<String> {
        let words = ["drain", "--urls", &url, "--settle", "0s"];
        words.iter().chain(more).map(|word| (*word).to_owned()).collect()
    };
    let refused = run_err(&drain(&["ORDERS", "o-2"]));
    assert!(refused.contains("draining would leave ORDERS with no UP instance"), "{refused}");
    assert_eq!(status(&Document::new("ORDERS", "o-2"), addr), "UP");
    assert!(run_err(&drain(&["ORDERS", "o-9"])).contains("there is no instance o-9 of ORDERS"));
    run_ok(&drain(&["ORDERS", "o-2", "--force"]));
    assert_eq!(status(&Document::new("ORDERS", "o-2"), addr), "OUT_OF_SERVICE");
}

#[test]
fn a_drain_whose_client_has_gone_is_over() {
    let cluster = Cluster::start(1);
    let addr = cluster.nodes[0].spec.http;
    let old = register(addr);
    let reader = Reader::start(&[addr], Duration::from_secs(10));
    until("the reader is behind", || {
        assert_eq!(old.register().expect(addr).status, 204);
        let late = drain(&old, "&settle=0s&timeout=0s").expect(addr);
        if late.status == 504 { Ok(()) } else { Err(late.text()) }
    });
    assert_eq!(old.register().expect(addr).status, 204);
    assert_eq!(status(&old, addr), "UP");
    let mut connection = Connection::open(addr, LIMIT).expect("connect");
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
fn a_drain_goes_on_when_its_node_dies_and_is_refused_without_a_quorum() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let old = register(addrs[0]);
    let place = cluster.follower();
    let (read, left) = ((place + 1) % 3, (place + 2) % 3);
    let reader = Reader::start(&[addrs[read]], Duration::from_secs(3));
    thread::sleep(Duration::from_secs(7));

    let urls = format!("http://{},http://{}", addrs[place], addrs[left]);
    let draining =
        thread::spawn(move || run_ok(&["drain", "ORDERS", "o-1", "--settle", "2s", "--urls", &urls]));
    until("the instance is out of service", || {
        let status = status(&old, addrs[read]);
        if status == "OUT_OF_SERVICE" { Ok(()) } else { Err(status) }
    });
    cluster.nodes[place].kill();
    let drained = draining.join().expect("drain failed");
    assert!(drained.contains("no caller uses it any more"), "{drained}");
    assert!(reader.knows());
    reader.stop();

    cluster.nodes[read].kill();
    let refused: Response = drain(&Document::new("ORDERS", "o-2"), "").expect(addrs[left]);
    assert_eq!((refused.status, refused.header("retry-after")), (503, Some("1")));
    assert_eq!(status(&Document::new("ORDERS", "o-2"), addrs[left]), "UP");
}

#[test]
fn a_drain_takes_one_interval_of_its_callers_and_half_a_second() {
    const INTERVAL: Duration = Duration::from_secs(2);
    const PROMISED: Duration = Duration::from_millis(2500);
    // Request patterns of real Java, Python and Node.js clients.
    const CLIENTS: [Client; 5] = [
        Client { agent: "Java/17.0.15", path: "/eureka/apps/delta", sends_cookies: true },
        Client { agent: "Python-urllib/3.11", path: "/eureka/apps/", sends_cookies: false },
        Client { agent: "python-requests/2.32.3", path: "/eureka/apps/", sends_cookies: true },
        Client { agent: "node", path: "/eureka/apps", sends_cookies: false },
        Client { agent: "node", path: "/eureka/apps", sends_cookies: true },
    ];
    let cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    let old = register(addrs[0]);
    // All callers share the loopback address.
    for id in ["c-1", "c-2", "c-3"] {
        let document = Document::new("CART", id).set("ipAddr", json!("127.0.0.1"));
        assert_eq!(document.register().expect(addrs[0]).status, 204);
    }
    let start = |client: &Client| {
        // Stagger the readers.
        thread::sleep(INTERVAL / 11);
        Reader::start_as(*client, &[addrs[2]], INTERVAL)
    };
    let readers: Vec<Reader> = CLIENTS.iter().map(start).collect();
    until("every reader has polled four times", || {
        let reads: Vec<usize> = readers.iter().map(Reader::reads).collect();
        if reads.iter().all(|reads| *reads > 3) { Ok(()) } else { Err(format!("{reads:?}")) }
    });
    let mut took = Vec::new();
    for reader in &readers {
        assert_eq!(old.register().expect(addrs[0]).status, 204);
        until("all readers see the instance as UP", || {
            if readers.iter().any(Reader::knows) { Err(String::new()) } else { Ok(()) }
        });
        // Start right after a poll, so the drain has to wait a full interval.
        let reads = reader.reads();
        until("the next poll", || if reader.reads() > reads { Ok(()) } else { Err(String::new()) });
        let begin = Instant::now();
        let drained = drain(&old, "&settle=0s&timeout=20s").expect(addrs[1]);
        took.push(begin.elapsed());
        assert_eq!(drained.status, 200, "{}", drained.text());
        assert!(readers.iter().all(Reader::knows), "{took:?}");
    }
    // Check the median, to tolerate load spikes.
    took.sort_unstable();
    assert!(took[took.len() / 2] <= PROMISED && took[took.len() - 1] <= 2 * PROMISED, "{took:?}");
}
