//! A fake Eureka server with scripted responses.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::{Value, json};

/// Returns a raw HTTP response, or `None` to close the connection.
type RequestHandler = Box<dyn FnMut(&ReceivedRequest) -> Option<Vec<u8>> + Send>;

pub struct ReceivedRequest {
    /// The request method and path.
    pub line: String,
    /// The header lines, lowercased.
    pub headers: String,
    pub body: Vec<u8>,
}

/// Runs until dropped.
pub struct FakeImportServer {
    addr: SocketAddr,
    handler: Arc<Mutex<RequestHandler>>,
    stopped: Arc<AtomicBool>,
}

impl FakeImportServer {
    pub fn start(handler: impl FnMut(&ReceivedRequest) -> Option<Vec<u8>> + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
        let addr = listener.local_addr().expect("local address");
        let handler: Arc<Mutex<RequestHandler>> = Arc::new(Mutex::new(Box::new(handler)));
        let stopped = Arc::new(AtomicBool::new(false));
        let fake = Self { addr, handler: handler.clone(), stopped: stopped.clone() };
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                if stopped.load(Ordering::Relaxed) {
                    return;
                }
                let handler = handler.clone();
                // An error means that the client closed the connection early.
                thread::spawn(move || drop(serve(stream, &handler)));
            }
        });
        fake
    }

    /// Starts a server that lists these instances and does not support deltas.
    pub fn with_instances(instances: Vec<Value>) -> Self {
        Self::start(registry_handler(instances))
    }

    pub fn set_handler(&self, handler: impl FnMut(&ReceivedRequest) -> Option<Vec<u8>> + Send + 'static) {
        *self.handler.lock().expect("lock poisoned") = Box::new(handler);
    }

    pub fn url(&self) -> String {
        format!("http://{}/eureka/", self.addr)
    }
}

impl Drop for FakeImportServer {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
        // Unblock the accept loop so that it sees the flag.
        drop(TcpStream::connect(self.addr));
    }
}

fn serve(stream: TcpStream, handler: &Mutex<RequestHandler>) -> io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut head = String::new();
    while reader.read_line(&mut head)? > 2 {}
    // A killed import may have connected without sending a request.
    let (line, headers) = head.split_once("\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    let headers = headers.to_lowercase();
    let length = headers.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let line = line.trim_end_matches(" HTTP/1.1").to_owned();
    let response = handler.lock().expect("lock poisoned")(&ReceivedRequest { line, headers, body });
    let mut stream = stream;
    match response {
        Some(response) => stream.write_all(&response),
        None => Ok(()),
    }
}

/// Builds a raw HTTP response.
pub fn raw_response(status: u16, headers: &str, body: impl AsRef<[u8]>) -> Option<Vec<u8>> {
    let head = format!("HTTP/1.1 {status} Some\r\nconnection: close\r\n{headers}\r\n");
    Some([head.as_bytes(), body.as_ref()].concat())
}

pub fn registry_handler(
    instances: Vec<Value>,
) -> impl FnMut(&ReceivedRequest) -> Option<Vec<u8>> + Send + 'static {
    move |request| match request.line.split('?').next().unwrap() {
        "GET /eureka/apps/" => raw_response(200, "", registry(&instances)),
        line if line.starts_with("GET /eureka/apps/") => raw_response(404, "", ""),
        line => panic!("{line}"),
    }
}

/// Serializes a full registry response, including its `apps__hashcode`.
pub fn registry(instances: &[Value]) -> String {
    let applications: Vec<Value> =
        instances.iter().map(|instance| json!({"name": instance["app"], "instance": instance})).collect();
    let hash = if instances.is_empty() { String::new() } else { format!("UP_{}_", instances.len()) };
    json!({"applications": {"versions__delta": "1", "apps__hashcode": hash, "application": applications}})
        .to_string()
}

/// Builds the JSON for a registered instance.
pub fn instance(app: &str, id: &str, lease_secs: u32) -> Value {
    json!({
        "instanceId": id,
        "hostName": "host.local",
        "app": app,
        "ipAddr": "10.2.2.2",
        "status": "UP",
        "overriddenStatus": "UNKNOWN",
        "port": {"$": 8080, "@enabled": "true"},
        "dataCenterInfo": {
            "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo",
            "name": "MyOwn",
        },
        "leaseInfo": {"renewalIntervalInSecs": 1, "durationInSecs": lease_secs, "lastRenewalTimestamp": 5},
        "lastDirtyTimestamp": "1700000000000",
        "actionType": "ADDED",
    })
}
