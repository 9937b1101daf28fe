//! What a health check sends, and to whom. The simulation tests what follows from its results.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::thread;

use rs_registry_support::tls::crypto_provider;
use rs_registry_testkit::test_ca::TestCa;
use rs_registry_testkit::{Cluster, Document, run_ok, until};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;

const ADDRESS: &str = "127.79.0.1";

/// Serves one connection at a time until its client closes it, and records the heads of the requests.
struct WebServer {
    port: u16,
    requests: Arc<Mutex<Vec<String>>>,
}

impl WebServer {
    fn start(address: &str, head: String, tls: Option<Arc<ServerConfig>>) -> Self {
        let listener = TcpListener::bind((address, 0)).expect("bind");
        let server =
            Self { port: listener.local_addr().expect("an address").port(), requests: Arc::default() };
        let requests = server.requests.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                match &tls {
                    Some(tls) => {
                        let session = ServerConnection::new(tls.clone()).expect("a session");
                        serve(StreamOwned::new(session, stream), &head, &requests);
                    }
                    None => serve(stream, &head, &requests),
                }
            }
        });
        server
    }

    fn plain(address: &str) -> Self {
        Self::start(address, "200 OK".to_owned(), None)
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }

    fn document(&self, id: &str, url: &str) -> Document {
        Document::new("ORDERS", id)
            .set("ipAddr", json!(ADDRESS))
            .set("port", json!({"$": self.port, "@enabled": "true"}))
            .set("healthCheckUrl", json!(url))
            .set("metadata", json!({"probe": "http"}))
            .lease_secs(3600)
    }
}

fn serve(stream: impl Read + Write, head: &str, requests: &Mutex<Vec<String>>) {
    let mut stream = BufReader::new(stream);
    let lines = stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let request = lines.collect::<Vec<_>>().join("\n");
    if request.is_empty() {
        return;
    }
    requests.lock().unwrap().push(request);
    let response = format!("HTTP/1.1 {head}\r\ncontent-length: 6\r\n\r\nsecret");
    drop(stream.get_mut().write_all(response.as_bytes()));
    drop(stream.read_to_end(&mut Vec::new()));
}

fn wait_for_description(id: &str, addr: SocketAddr, expected: &str) {
    until(expected, || {
        let text = run_ok(&["describe", "ORDERS", id, &format!("--urls=http://{addr}")]);
        assert!(!text.contains("secret"), "{text}");
        let line = text.lines().find(|line| line.starts_with("Health check:"));
        if line.is_some_and(|line| line.contains(expected)) { Ok(()) } else { Err(text) }
    });
}

#[test]
fn request_goes_only_to_a_health_path_at_the_source_of_the_heartbeats() {
    let cluster = Cluster::start_with(1, &["--probe-networks", "127.0.0.0/8"]);
    let addr = cluster.addrs()[0];
    let bystander = WebServer::plain(ADDRESS);
    let bystander_url = format!("http://{ADDRESS}:{}", bystander.port);
    let health_url = format!("{bystander_url}/health");
    let redirecting = WebServer::start(ADDRESS, format!("302 Found\r\nlocation: {health_url}"), None);
    let own = WebServer::plain(ADDRESS);
    for request in [
        bystander.document("not-asking", &health_url).set("metadata", json!({})).register(),
        bystander.document("proxied", &health_url).register().header("x-forwarded-for", ADDRESS),
        bystander
            .document("replicated", &health_url)
            .register()
            .header("x-netflix-discovery-replication", "true"),
        bystander.document("admin", &format!("{bystander_url}/actuator/shutdown?/health")).register(),
        redirecting.document("login", &format!("http://host:{}/health", redirecting.port)).register(),
        own.document("own", &format!("http://user:password@127.79.0.2:{}/q/health/ready?token=1", own.port))
            .register(),
    ] {
        request.expect_eventually(addr, 204);
    }

    wait_for_description(
        "own",
        addr,
        &format!("from node 1 to http://{ADDRESS}:{}/q/health/ready", own.port),
    );
    wait_for_description("login", addr, "the URL needs a login or redirects");
    wait_for_description("proxied", addr, "not checked: its heartbeats do not come directly from its ipAddr");
    wait_for_description("replicated", addr, "not checked: its lease is renewed by a Eureka peer");
    wait_for_description("admin", addr, "not checked: the path of its healthCheckUrl must end in health");
    // The second one needs the first connection to be closed.
    until("a second check", || if own.requests().len() > 1 { Ok(()) } else { Err("one".to_owned()) });
    let version = env!("CARGO_PKG_VERSION");
    let expected = format!(
        "GET /q/health/ready HTTP/1.1\nuser-agent: rs-registry/{version}\nconnection: close\nhost: {ADDRESS}:{}",
        own.port
    );
    assert_eq!(own.requests()[0], expected);
    assert_eq!(bystander.requests(), [""; 0]);
}

#[test]
fn whichever_url_works_is_used_and_no_certificate_is_verified() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let issued = TestCa::new().issue("elsewhere.example");
    let chain = vec![CertificateDer::from_pem_slice(issued.cert.as_bytes()).expect("a certificate")];
    let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).expect("a key");
    let builder = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
    let builder = builder.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
    let tls = Arc::new(builder.with_single_cert(chain, key).expect("a configuration"));

    for (scheme, tls) in [("https", Some(tls)), ("http", None)] {
        let server = WebServer::start(ADDRESS, "200 OK".to_owned(), tls);
        let document = server.document(scheme, &format!("http://host:{}/health", server.port));
        let secure_url = json!(format!("https://host:{}/health", server.port));
        document.set("secureHealthCheckUrl", secure_url).register().expect_eventually(addr, 204);
        wait_for_description(scheme, addr, "status 200, ");
        wait_for_description(scheme, addr, &format!("to {scheme}://{ADDRESS}:{}/health", server.port));
    }
}
