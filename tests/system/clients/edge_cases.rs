//! Edge-case instances that every client must be able to parse alongside the ones it needs.

use std::net::SocketAddr;

use rs_registry_testkit::Document;
use serde_json::{Value, json};

/// The application of the edge-case instances. It is registered in lowercase.
pub const APP: &str = "ODD";

/// One of several VIPs of one instance. Every instance with lease info also has the app name as a VIP.
pub const VIP: &str = "odd-alternative";

const OTHER_STATUSES: [&str; 4] = ["DOWN", "OUT_OF_SERVICE", "STARTING", "UNKNOWN"];

/// A lease that outlasts every test.
const LEASE_SECS: u32 = 3_600;

/// Registers all edge-case instances with a node.
pub fn register(addr: SocketAddr) {
    for document in all() {
        let response = document.register().expect_available(addr);
        assert_eq!(response.status, 204, "{}: {response:?}", document.json());
    }
}

/// Returns the sorted IDs of the `UP` instances.
pub fn up_ids() -> Vec<String> {
    let mut ids: Vec<String> = up().into_iter().map(|document| document.id).collect();
    ids.sort();
    ids
}

/// Returns the sorted `host:port` of every instance, regardless of status.
pub fn addresses() -> Vec<String> {
    let address = |document: Document| {
        let document: Value = serde_json::from_str(&document.json()).expect("valid JSON");
        let (ip, port) = (&document["instance"]["ipAddr"], &document["instance"]["port"]["$"]);
        format!("{ip}:{port}").replace('"', "")
    };
    let mut addresses: Vec<String> = all().into_iter().map(address).collect();
    addresses.sort();
    addresses
}

/// Renews the instance that has no lease duration. The default lease is shorter than a test run.
pub fn renew(addr: SocketAddr) {
    assert_eq!(
        without_lease().renew().expect(addr).status,
        200,
        "renewing the instance that has no lease duration"
    );
}

fn all() -> Vec<Document> {
    let others = OTHER_STATUSES
        .map(|status| odd(&format!("odd-{}", status.to_lowercase())).set("status", json!(status)));
    let with_unique_host = |(number, document): (usize, Document)| {
        let ip = format!("10.2.4.{number}");
        document.set("hostName", json!(format!("odd-{number}.local"))).set("ipAddr", json!(ip))
    };
    up().into_iter().chain(others).enumerate().map(with_unique_host).collect()
}

fn up() -> Vec<Document> {
    vec![
        odd("10.2.2.2:odd:8080"),
        odd("odd#1.[3.?]! 50%/x&y=z;a+b"),
        odd("żółw-☃"),
        odd("odd-metadata").set("metadata", odd_metadata()),
        odd("odd-empty-metadata").set("metadata", json!({"@class": "java.util.Collections$EmptyMap"})),
        odd("odd-null-metadata").set("metadata", Value::Null),
        odd("i-odd-amazon").set("dataCenterInfo", amazon()),
        odd("odd-ports-disabled")
            .set("port", json!({"$": 0, "@enabled": "false"}))
            .set("securePort", json!({"$": 0, "@enabled": "false"})),
        odd("odd-ports-as-text")
            .set("port", json!({"$": "8080", "@enabled": "true"}))
            .set("securePort", json!({"$": "8443", "@enabled": "true"})),
        odd("odd-vips")
            .set("vipAddress", json!(format!("odd,{VIP},http://odd:8080/")))
            .set("secureVipAddress", json!(format!("{VIP},odd-secure"))),
        odd("odd-urls")
            .set("homePageUrl", json!("http://10.2.2.2:8080/?a=1&b=<2>"))
            .set("statusPageUrl", json!("http://10.2.2.2:8080/\"quoted\"/it's")),
        without_lease(),
    ]
}

fn odd(id: &str) -> Document {
    let app = APP.to_lowercase();
    Document::new(&app, id).set("vipAddress", json!(app)).lease_secs(LEASE_SECS)
}

fn without_lease() -> Document {
    Document::new(&APP.to_lowercase(), "odd-no-lease-info")
}

fn odd_metadata() -> Value {
    json!({
        "a:b": "colon",
        "key with space": "a\tb\nc",
        "9lives": "",
        "under_score": "<a href=\"x\">&amp;</a>",
        "$dollar": "it's 100 %",
        "żółw ☃": "😀",
        "xml": "xmlns:a",
        "number": 12,
        "yes": true,
        "nothing": null,
    })
}

fn amazon() -> Value {
    json!({
        "@class": "com.netflix.appinfo.AmazonInfo",
        "name": "Amazon",
        "metadata": {
            "instance-id": "i-odd-amazon",
            "availability-zone": "us-east-1c",
            "public-hostname": "ec2-1.example.org",
            "local-ipv4": "10.2.2.2",
        },
    })
}
