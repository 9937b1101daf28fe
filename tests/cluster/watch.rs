//! `/api/watch` against real nodes. A watcher misses no events across disconnects, pauses, failover and full
//! cluster restarts.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Connection, Document, MetricSamples, Request, applications, until};
use serde_json::{Value, json};

/// Instance statuses, keyed by application and instance ID.
type InstanceStatuses = BTreeMap<(String, String), String>;

/// An `EventSource`-style client that tracks the last event ID and the state built from the events.
pub struct SseWatcher {
    query: &'static str,
    stream: Option<TcpStream>,
    buffer: Vec<u8>,
    last_id: Option<String>,
    first_id: Option<String>,
    statuses: InstanceStatuses,
    resets: usize,
    bookmarks: usize,
    retry: Option<u64>,
}

impl SseWatcher {
    pub fn new(query: &'static str) -> Self {
        Self {
            query,
            stream: None,
            buffer: Vec::new(),
            last_id: None,
            first_id: None,
            statuses: InstanceStatuses::new(),
            resets: 0,
            bookmarks: 0,
            retry: None,
        }
    }

    fn connect(&mut self, addr: SocketAddr) -> Result<(), String> {
        let mut stream = TcpStream::connect(addr).map_err(|error| error.to_string())?;
        stream.set_read_timeout(Some(Duration::from_millis(50))).expect("set read timeout");
        // Close the connection when the stream ends.
        let mut request = Request::get(&format!("/api/watch?{}", self.query))
            .header("Accept", "text/event-stream")
            .header("Connection", "close");
        if let Some(id) = &self.last_id {
            request = request.header("Last-Event-ID", id);
        }
        stream.write_all(&request.bytes(addr)).map_err(|error| error.to_string())?;
        self.buffer.clear();
        self.stream = Some(stream);
        Ok(())
    }

    /// Processes any available data. Returns `false` at the end of the stream.
    fn read(&mut self) -> bool {
        let Some(stream) = &mut self.stream else { return false };
        let mut chunk = [0; 64 * 1024];
        match stream.read(&mut chunk) {
            Ok(0) => self.stream = None,
            Ok(length) => self.buffer.extend_from_slice(&chunk[..length]),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(_) => self.stream = None,
        }
        // Each event is its own chunk, so chunk sizes only appear on lines between events.
        while let Some(end) = self.buffer.windows(2).position(|end| end == b"\n\n") {
            let event = self.buffer.drain(..end + 2).collect::<Vec<u8>>();
            self.handle_event(&String::from_utf8(event).expect("UTF-8"));
        }
        self.stream.is_some()
    }

    fn handle_event(&mut self, event: &str) {
        let field = |name: &str| event.lines().find_map(|line| line.strip_prefix(name)).map(str::to_owned);
        self.retry = field("retry: ").map(|ms| ms.parse().expect("milliseconds")).or(self.retry);
        if let Some(id) = field("id: ") {
            self.first_id.get_or_insert(id.clone());
            self.last_id = Some(id);
        }
        let Some(name) = field("event: ") else { return };
        let data: Value = serde_json::from_str(&field("data: ").expect("data")).expect("JSON");
        match name.as_str() {
            "snapshot" => data["instances"].as_array().expect("instances").iter().for_each(|it| self.put(it)),
            "put" => self.put(&data),
            "delete" => assert!(self.statuses.remove(&instance_key(&data)).is_some(), "{data} was never put"),
            "reset" => {
                self.resets += 1;
                self.statuses.clear();
            }
            "bookmark" => self.bookmarks += 1,
            "end" => assert_eq!(data["position"].as_str(), self.last_id.as_deref()),
            other => panic!("unknown event {other}"),
        }
    }

    fn put(&mut self, instance: &Value) {
        self.statuses.insert(instance_key(instance), instance["status"].as_str().expect("status").to_owned());
    }

    /// Reads until the watcher's state matches the node's, reconnecting as needed.
    pub fn wait_until_synced(&mut self, addr: SocketAddr, description: &str) {
        until(description, || {
            if !self.read() {
                self.connect(addr)?;
            }
            let expected = up_instances(addr);
            if self.statuses == expected {
                Ok(())
            } else {
                Err(format!("{:?} instead of {expected:?}", self.statuses))
            }
        });
    }
}

/// Extracts the log index from a watch position.
fn index(position: &str) -> Option<u64> {
    position.split(['-', '.']).next().and_then(|index| index.parse().ok())
}

fn instance_key(instance: &Value) -> (String, String) {
    let text = |name: &str| instance[name].as_str().expect(name).to_owned();
    (text("app"), text("id"))
}

fn up_instances(addr: SocketAddr) -> InstanceStatuses {
    let instances = |(app, instances): (String, BTreeMap<String, Value>)| {
        let status = |instance: &Value| instance["status"].as_str().expect("status").to_owned();
        instances.into_iter().map(move |(id, instance)| ((app.clone(), id), status(&instance)))
    };
    applications(addr).into_iter().flat_map(instances).filter(|(_, status)| status == "UP").collect()
}

pub fn register(addr: SocketAddr, app: &str, id: &str, status: &str) {
    let document = Document::new(app, id).lease_secs(3600).set("status", status.into());
    document.register().retry_until(addr, &[204]);
}

#[test]
fn reconnecting_watcher_misses_no_events() {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    register(addrs[0], "ORDERS", "a", "UP");
    register(addrs[0], "ORDERS", "b", "DOWN");
    let mut watcher = SseWatcher::new("status=up");
    watcher.wait_until_synced(addrs[0], "the initial state arrives");

    register(addrs[1], "ORDERS", "b", "UP");
    register(addrs[1], "ORDERS", "a", "DOWN");
    watcher.wait_until_synced(addrs[0], "instances enter and leave the filter");

    watcher.stream = None;
    register(addrs[2], "ORDERS", "a", "UP");
    Document::new("ORDERS", "b").cancel().expect(addrs[2]);
    watcher.wait_until_synced(addrs[1], "the watch resumes on another node");

    cluster.nodes[1].pause();
    for number in 0..50 {
        register(addrs[0], "BILLING", &format!("i-{number}"), "UP");
    }
    cluster.nodes[1].resume();
    watcher.wait_until_synced(addrs[1], "the watcher catches up after a pause");

    cluster.nodes[1].kill();
    register(addrs[0], "BILLING", "i-7", "DOWN");
    watcher.wait_until_synced(addrs[2], "the watcher catches up after failover");
    assert_eq!(watcher.resets, 0, "watch should resume without a reset");

    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start_nodes();
    register(addrs[0], "BILLING", "i-8", "DOWN");
    watcher.wait_until_synced(addrs[0], "the watcher catches up after a full restart");
    register(addrs[0], "ORDERS", "c", "UP");
    watcher.wait_until_synced(addrs[0], "new events arrive");
}

#[test]
fn disconnect_during_snapshot_resends_full_state() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    ["a", "b", "c"].iter().for_each(|id| register(addr, "ORDERS", id, "UP"));
    let mut watcher = SseWatcher::new("");
    watcher.wait_until_synced(addr, "the initial state arrives");
    let id_during_the_snapshot = watcher.first_id.take().expect("event ID before the snapshot");
    let first_instance = watcher.statuses.pop_first().expect("at least one instance");
    watcher.statuses = InstanceStatuses::from([first_instance]);
    (watcher.stream, watcher.last_id) = (None, Some(id_during_the_snapshot));
    Document::new("ORDERS", "a").cancel().expect(addr);
    watcher.wait_until_synced(addr, "the partial snapshot is replaced");
}

#[test]
fn unknown_position_triggers_reset() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    register(addr, "ORDERS", "a", "UP");
    let mut watcher = SseWatcher::new("app=orders");
    watcher.statuses.insert(("ORDERS".to_owned(), "of the former cluster".to_owned()), "UP".to_owned());
    watcher.last_id = Some("999999999-1".to_owned());
    watcher.wait_until_synced(addr, "the watch is reset");
    assert_eq!(watcher.resets, 1);
    let readers = Request::get("/api/readers").expect(addr).value();
    let index = readers["readers"][0]["index"].as_u64().expect("index");
    assert!(index < 999_999_998, "claimed position should not be trusted: {readers}");
}

#[test]
fn position_from_another_cluster_triggers_reset() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    register(addr, "ORDERS", "a", "UP");
    let with_cluster_id = until("positions include the cluster ID", || {
        let position = poll(addr, "")["position"].as_str().expect("position").to_owned();
        if position.contains('.') { Ok(position) } else { Err(position) }
    });
    let plain = with_cluster_id.split('.').next().expect("position without cluster ID");
    for (position, is_reset) in
        [(&*with_cluster_id, false), (plain, false), (&format!("{plain}.1234567"), true)]
    {
        let response = poll(addr, &format!("wait=100ms&position={position}"));
        assert_eq!(response["reset"], json!(is_reset), "{position}");
    }
}

#[test]
fn isolated_node_disconnects_watchers() {
    let mut cluster = Cluster::start(3);
    let (leader, addrs) = (cluster.leader(), cluster.addrs());
    let (survivor, addr) = ((leader + 1) % 3, addrs[(leader + 1) % 3]);
    register(addr, "ORDERS", "a", "UP");
    let mut watcher = SseWatcher::new("");
    watcher.wait_until_synced(addr, "the initial state arrives");
    (0..3)
        .filter(|node_index| *node_index != survivor)
        .for_each(|node_index| cluster.nodes[node_index].kill());

    until("the stream closes", || if watcher.read() { Err("still open".to_owned()) } else { Ok(()) });
    // This node may have the newest state available, so it serves that to new watchers.
    let mut new = SseWatcher::new("");
    new.wait_until_synced(addr, "a new watcher gets the state without a quorum");
    // It must not roll back a watcher that has seen a newer state on another node.
    let last_index = watcher.last_id.as_deref().and_then(index).expect("index");
    watcher.last_id = Some(format!("{}-1", last_index + 1000));
    watcher.connect(addr).expect("connect");
    while watcher.read() {}
    assert_eq!((watcher.resets, watcher.statuses.len()), (0, 1));
    let query = format!("/api/watch?position={}", last_index + 1000);
    assert_eq!(Request::get(&query).expect(addr).status, 503);
}

#[test]
fn shutdown_closes_streams_with_retry_hint() {
    let mut cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let mut watcher = SseWatcher::new("");
    watcher.wait_until_synced(addr, "the watch is established");
    until("the snapshot is complete", || {
        watcher.read();
        watcher.last_id.clone().ok_or_else(|| "nothing".to_owned())
    });
    assert_eq!(watcher.retry, Some(1000));
    let status = cluster.nodes[0].terminate();
    assert_eq!(status.code(), Some(0), "{status}");
    while watcher.read() {}
    assert!(watcher.retry.is_some_and(|ms| ms < 1000), "{:?}", watcher.retry);
    assert!(!cluster.nodes[0].log().contains("timed out draining"), "the node waited for the watcher");
}

#[test]
fn requests_released_by_a_shutdown_close_their_connection() {
    let mut cluster = Cluster::start(3);
    // The leader hands over before it closes connections, so it releases these requests well before that.
    let leader = cluster.leader();
    let addr = cluster.addrs()[leader];
    register(addr, "ORDERS", "a", "UP");
    let send = |request: Request| {
        let mut connection = Connection::open(addr, Duration::from_secs(60)).expect("connect");
        connection.send(&request.bytes(addr)).expect("send request");
        connection
    };
    let document = Document::new("ORDERS", "a");
    let drain = send(Request::put(&format!(
        "{}/status?value=OUT_OF_SERVICE&wait=readers&settle=10m",
        document.path()
    )));
    until("the drain has started", || match document.read().expect(addr).text() {
        text if text.contains("OUT_OF_SERVICE") => Ok(()),
        text => Err(text),
    });
    let delta = send(Request::get("/eureka/apps/delta")).receive("GET").expect("response");
    assert_eq!(delta.header("connection"), None);
    let position = poll(addr, "app=BILLING")["position"].as_str().expect("position").to_owned();
    let watch = send(Request::get(&format!("/api/watch?app=BILLING&wait=5m&position={position}")));
    let tag = delta.header("etag").expect("ETag");
    let long_poll = send(Request::get("/eureka/hold-30s/apps/delta").header("If-None-Match", tag));
    until("both polls wait", || {
        let samples = MetricSamples::scrape(addr);
        match ["rs_registry_held_requests", "rs_registry_watchers"].map(|name| samples.value(name) as u64) {
            [1, 1] => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    assert!(cluster.nodes[leader].terminate().success());
    for (name, mut connection) in [("long poll", long_poll), ("watch", watch), ("drain", drain)] {
        let response = connection.receive("GET").expect(name);
        assert_eq!(response.header("connection"), Some("close"), "{name}: {}", response.status);
    }
}

pub fn poll(addr: SocketAddr, query: &str) -> Value {
    let response = Request::get(&format!("/api/watch?{query}")).expect(addr);
    assert_eq!(response.status, 200, "{query}: {}", response.text());
    response.value()
}

#[test]
fn long_poll_wakes_only_for_its_application() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    register(addr, "ORDERS", "a", "UP");
    let first = poll(addr, "app=orders");
    assert_eq!((&first["reset"], &first["events"][0]["instance"]["id"]), (&json!(true), &json!("a")));
    let position = first["position"].as_str().expect("position").to_owned();

    let waiting = std::thread::spawn({
        let query = format!("app=ORDERS&wait=10s&position={position}");
        move || (poll(addr, &query), Instant::now())
    });
    register(addr, "BILLING", "b", "UP");
    std::thread::sleep(Duration::from_millis(300));
    assert!(!waiting.is_finished(), "long poll was woken by another application");
    let changed = Instant::now();
    Document::new("ORDERS", "a").cancel().expect(addr);
    let (response, returned_at) = waiting.join().expect("response");
    assert!(returned_at - changed < Duration::from_secs(5));
    assert_eq!(response["events"], json!([{"event": "delete", "app": "ORDERS", "id": "a"}]));
    assert_eq!(response["reset"], json!(false));

    // The position advances even without matching events, so it stays within the retained history.
    let next = response["position"].as_str().expect("position");
    register(addr, "BILLING", "c", "UP");
    let quiet = poll(addr, &format!("app=ORDERS&wait=100ms&position={next}"));
    assert_eq!(quiet["events"], json!([]));
    assert!(index(quiet["position"].as_str().expect("position")) > index(next), "{quiet} after {next}");

    let wrong = Request::get("/api/watch?application=ORDERS").expect(addr);
    assert_eq!(wrong.status, 400);
    assert!(wrong.text().contains("expected app, vip"), "{}", wrong.text());
}

#[test]
fn watcher_counts_as_reader_for_drains() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    register(addr, "ORDERS", "a", "UP");
    register(addr, "ORDERS", "b", "UP");
    let mut watcher = SseWatcher::new("app=orders");
    watcher.wait_until_synced(addr, "the watch is established");
    let readers = || Request::get("/api/readers").expect(addr).value();
    until("the watcher is listed with its position", || {
        watcher.read();
        let readers = readers();
        let reader = &readers["readers"][0];
        let has_all = reader["index"].as_u64() >= watcher.last_id.as_deref().and_then(index);
        if reader["applications"] == json!(["ORDERS"]) && has_all { Ok(()) } else { Err(readers.to_string()) }
    });
    register(addr, "BILLING", "c", "UP");
    let last = Request::get("/eureka/apps").accept_json().expect(addr);
    let index = last.header("x-registry-index").expect("index header").to_owned();
    let behind = Request::get(&format!("/api/readers?behind={index}")).expect(addr).value();
    assert_eq!(behind["total"], json!(0), "filtered changes should not count as lag: {behind}");
}
