//! A sample instance. It listens on loopback, and `POST /crash` makes it look like a killed process: its port and its
//! registry connection close, and it does not deregister. It asks for health checks over HTTP.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use hyper::{Method, StatusCode};
use rs_registry_support::http_client::{ClientRequest, ServerUrl};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::INTERVAL;
use super::client::StickyClient;
use crate::cli::dev::LOCALHOST;
use crate::cli::instances::instance_path;

const ZONES: [&str; 3] = ["zone-a", "zone-b", "zone-c"];
const LEASE_SECS: u32 = 30;
/// Requests are served one at a time, so an idle connection must not block the next one for long.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_REQUEST_BYTES: u64 = 16 * 1024;

pub(super) struct SampleInstance {
    pub app: String,
    pub id: String,
    pub address: SocketAddr,
    zone: &'static str,
    /// The status that the registry has acknowledged.
    registered_status: Option<&'static str>,
    /// `None` after a crash.
    client: Arc<Mutex<Option<StickyClient>>>,
    is_erroring: Arc<AtomicBool>,
    /// Dropping it closes the port.
    _server: JoinSet<()>,
}

impl SampleInstance {
    pub(super) async fn start(name: &str, number: u32, nodes: &[ServerUrl]) -> anyhow::Result<Self> {
        let listener =
            TcpListener::bind((LOCALHOST, 0)).await.context("cannot open a port for a sample instance")?;
        let address = listener.local_addr()?;
        let client = Arc::new(Mutex::new(Some(StickyClient::new(nodes)?)));
        let crashing_client = Arc::clone(&client);
        let mut server = JoinSet::new();
        let is_erroring = Arc::new(AtomicBool::new(false));
        let server_is_erroring = Arc::clone(&is_erroring);
        server.spawn(async move {
            serve_until_crash(listener, &server_is_erroring).await;
            *crashing_client.lock().await = None;
        });
        Ok(Self {
            app: format!("DEMO-{}", name.to_uppercase()),
            id: format!("{name}-{}", number + 1),
            address,
            zone: ZONES[number as usize % ZONES.len()],
            registered_status: None,
            client,
            is_erroring,
            _server: server,
        })
    }

    /// While this is set, every response has the status 500.
    pub(super) fn set_erroring(&self, is_erroring: bool) {
        self.is_erroring.store(is_erroring, Ordering::Relaxed);
    }

    /// Renews or registers. Returns whether the registry has the status, or the instance has crashed.
    pub(super) async fn report(&mut self, status: &'static str, minor_version: u32) -> bool {
        let mut client = self.client.lock().await;
        let Some(client) = client.as_mut() else { return true };
        if self.registered_status == Some(status) {
            let path = instance_path(&self.app, &self.id);
            let response = client.send(|node| ClientRequest::new(Method::PUT, node, path.clone())).await;
            if response.is_none_or(|response| response.status != StatusCode::NOT_FOUND) {
                return true;
            }
        }
        let path = format!("/eureka/apps/{}", self.app);
        let document = self.document(status, minor_version);
        let response = client
            .send(|node| {
                ClientRequest::new(Method::POST, node, path.clone())
                    .body("application/json", document.clone())
            })
            .await;
        let is_registered = response.is_some_and(|response| response.status == StatusCode::NO_CONTENT);
        self.registered_status = is_registered.then_some(status);
        is_registered
    }

    /// Returns whether it is no longer registered, or has crashed.
    pub(super) async fn deregister(&self) -> bool {
        let mut client = self.client.lock().await;
        let Some(client) = client.as_mut() else { return true };
        let path = instance_path(&self.app, &self.id);
        let response = client.send(|node| ClientRequest::new(Method::DELETE, node, path.clone())).await;
        response.is_some_and(|response| matches!(response.status, StatusCode::OK | StatusCode::NOT_FOUND))
    }

    fn document(&self, status: &str, minor_version: u32) -> String {
        let ip = self.address.ip().to_string();
        let document = json!({"instance": {
            "app": self.app,
            "instanceId": self.id,
            "hostName": ip,
            "ipAddr": ip,
            "port": {"$": self.address.port(), "@enabled": "true"},
            "vipAddress": self.app.to_lowercase(),
            "status": status,
            "dataCenterInfo": {"name": "MyOwn"},
            "leaseInfo": {"renewalIntervalInSecs": INTERVAL.as_secs(), "durationInSecs": LEASE_SECS},
            "healthCheckUrl": format!("http://{}/health", self.address),
            "metadata": {"probe": "http", "zone": self.zone, "version": format!("1.{minor_version}.0")},
        }});
        document.to_string()
    }
}

async fn serve_until_crash(listener: TcpListener, is_erroring: &AtomicBool) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(INTERVAL).await;
            continue;
        };
        if matches!(
            timeout(REQUEST_TIMEOUT, respond(stream, is_erroring.load(Ordering::Relaxed))).await,
            Ok(Ok(true))
        ) {
            return;
        }
    }
}

/// Returns whether the client requested a crash.
async fn respond(mut stream: TcpStream, is_erroring: bool) -> io::Result<bool> {
    let (reader, mut writer) = stream.split();
    let mut lines = BufReader::new(reader.take(MAX_REQUEST_BYTES)).lines();
    // A probe of the port sends nothing.
    let Some(request_line) = lines.next_line().await? else { return Ok(false) };
    // Closing with unread headers would reset the connection.
    while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    let is_crash = request_line.starts_with("POST /crash ");
    let body = if is_crash { "crashed\n" } else { "This is a sample instance. POST /crash crashes it.\n" };
    let status = if is_erroring { "500 Internal Server Error" } else { "200 OK" };
    let response = format!(
        "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-type: text/plain\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    writer.write_all(response.as_bytes()).await?;
    Ok(is_crash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_post_crashes_an_instance() {
        let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async { serve_until_crash(listener, &AtomicBool::new(false)).await });
        drop(TcpStream::connect(address).await.unwrap());
        for (method, is_crash) in [("GET", false), ("POST", true)] {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(format!("{method} /crash HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            assert_eq!(response.ends_with("crashed\n"), is_crash, "{response}");
        }
        server.await.unwrap();
    }
}
