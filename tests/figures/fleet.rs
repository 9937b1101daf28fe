//! Creates and registers many instances.

use std::net::SocketAddr;

use rs_registry_testkit::Document;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::client::{Client, RequestTemplate};

const INSTANCES_PER_APP: usize = 100;
const CONNECTIONS: usize = 32;

/// Creates minimal instance documents, 100 per application.
pub fn documents(name: &str, count: usize, lease_secs: u32) -> Vec<Document> {
    let document = |number: usize| {
        let app = format!("{name}-{}", number / INSTANCES_PER_APP);
        Document::new(&app, &format!("i-{number}")).lease_secs(lease_secs)
    };
    (0..count).map(document).collect()
}

/// Like [`documents`], with the fields that Spring Cloud clients send (about 1 KB each).
pub fn spring_documents(name: &str, count: usize, lease_secs: u32) -> Vec<Document> {
    documents(name, count, lease_secs).into_iter().enumerate().map(with_spring_fields).collect()
}

fn with_spring_fields((number, document): (usize, Document)) -> Document {
    let address = [10, 2 + number / 62_500, number / 250 % 250, number % 250].map(|part| part.to_string());
    let host = format!("{}.pods.example.internal", address.join("-"));
    let (home, vip) = (format!("http://{host}:8080/"), document.app.to_lowercase());
    let string_fields = [
        ("hostName", host.clone()),
        ("ipAddr", address.join(".")),
        ("statusPageUrl", format!("{home}actuator/info")),
        ("healthCheckUrl", format!("{home}actuator/health")),
        ("homePageUrl", home),
        ("vipAddress", vip.clone()),
        ("secureVipAddress", vip),
    ];
    let document =
        string_fields.into_iter().fold(document, |document, (name, text)| document.set(name, text.into()));
    document.set("securePort", json!({"$": 443, "@enabled": "false"})).set("countryId", 1.into()).set(
        "metadata",
        json!({"management.port": "8080", "zone": format!("zone-{}", number % 3), "version": "2.31.0"}),
    )
}

/// Registers all documents concurrently across all nodes. Panics unless every response is 204.
pub fn register(runtime: &Runtime, addrs: &[SocketAddr], documents: &[Document]) {
    let mut connections = JoinSet::new();
    for (index, chunk) in documents.chunks(documents.len().div_ceil(CONNECTIONS).max(1)).enumerate() {
        let calls: Vec<RequestTemplate> = chunk.iter().map(RequestTemplate::register).collect();
        let mut client = Client::new(addrs[index % addrs.len()]);
        let task = async move {
            for call in &calls {
                let response = client.send(call).await.unwrap_or_else(|error| panic!("{call:?}: {error}"));
                assert_eq!(response.status, 204, "{call:?}");
            }
        };
        connections.spawn_on(task, runtime.handle());
    }
    runtime.block_on(async {
        while let Some(result) = connections.join_next().await {
            result.unwrap_or_else(|error| panic!("registration task failed: {error}"));
        }
    });
}
