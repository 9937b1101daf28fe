//! Emulates the Steeltoe .NET client: the requests of its `EurekaClient` and `InstanceInfo.ToJson`, and in
//! [`registry`] its response parsing. Based on the Steeltoe sources as of August 2026.

mod registry;

use std::net::SocketAddr;

use registry::{ApplicationsEnvelope, Status, SteeltoeRegistry};
use rs_registry_testkit::{Cluster, Document, Request, Response, until};
use serde_json::{Value, json};

/// The first attempt plus `EurekaServerOptions.RetryCount`.
const MAX_ATTEMPTS: usize = 3;

const APP: &str = "FOOBAR";
/// In paths, the ID is encoded by `WebUtility.UrlEncode`: `:` is escaped, and a space would become `+`.
const ID: &str = "host.local:foobar:5000";
const ID_IN_PATH: &str = "host.local%3Afoobar%3A5000";

/// A client that fails over to the next URL and sticks with the one that works.
struct SteeltoeClient {
    urls: Vec<SocketAddr>,
    /// The base path of the service URLs.
    base: &'static str,
    current_url: usize,
    registry: SteeltoeRegistry,
    full_fetches: usize,
    dirty_ms: i64,
}

impl SteeltoeClient {
    fn new(urls: Vec<SocketAddr>) -> Self {
        Self::with_path(urls, "/eureka")
    }

    fn with_path(urls: Vec<SocketAddr>, base: &'static str) -> Self {
        let dirty_ms = 1_708_427_732_823;
        Self { urls, base, current_url: 0, registry: SteeltoeRegistry::default(), full_fetches: 0, dirty_ms }
    }

    /// Sends a request like `ExecuteRequestAsync` and returns the first 2xx response.
    fn execute(&mut self, request: &Request) -> Option<Response> {
        let request = request.clone().accept_json().header("X-Discovery-AllowRedirect", "false");
        for _ in 0..MAX_ATTEMPTS {
            match request.send(self.urls[self.current_url]) {
                Ok(response) if (200..300).contains(&response.status) => return Some(response),
                _ => self.current_url = (self.current_url + 1) % self.urls.len(),
            }
        }
        None
    }

    fn register(&mut self, status: &str, metadata: &Value) {
        let body = instance(status, metadata, self.dirty_ms).to_string();
        let request = Request::post(&format!("{}/apps/{APP}", self.base));
        let request = request.header("Content-Type", "application/json; charset=utf-8").body(body);
        until("Steeltoe registers", || self.execute(&request).ok_or_else(|| "all nodes failed".to_owned()));
    }

    /// Renews, and re-registers if the server does not know the instance.
    fn renew(&mut self, status: &str, metadata: &Value) {
        let path = format!("{}/apps/{APP}/{ID_IN_PATH}?lastDirtyTimestamp={}", self.base, self.dirty_ms);
        if self.execute(&Request::put(&path).body("")).is_none() {
            self.register(status, metadata);
        }
    }

    fn fetch_full(&mut self) {
        self.full_fetches += 1;
        let root: ApplicationsEnvelope = self.read("apps");
        let hashcode = root.applications.hash.clone();
        self.registry = SteeltoeRegistry::from_applications(root.applications);
        assert_eq!(Some(self.registry.hash()), hashcode, "hash mismatch after a full fetch");
    }

    fn fetch_delta(&mut self) {
        let root: ApplicationsEnvelope = self.read("apps/delta");
        let hashcode = root.applications.hash.clone();
        self.registry.merge(root.applications);
        if Some(self.registry.hash()) != hashcode {
            self.fetch_full();
        }
    }

    fn read(&mut self, path: &str) -> ApplicationsEnvelope {
        let path = format!("{}/{path}", self.base);
        let response = until("Steeltoe reads", || {
            self.execute(&Request::get(&path)).ok_or_else(|| format!("{path} failed on all nodes"))
        });
        assert_eq!(response.header("content-type"), Some("application/json"));
        let text = response.text();
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{path}: {error} in {text}"))
    }

    /// Fetches deltas until the client's own instance has this status, or is absent (`None`).
    fn wait_for_status(&mut self, expected: Option<Status>) {
        until(&format!("Steeltoe sees {expected:?}"), || {
            self.fetch_delta();
            match self.registry.get(APP, ID).and_then(|instance| instance.status) {
                status if status == expected => Ok(()),
                status => Err(format!("{status:?}")),
            }
        });
    }
}

/// Mirrors `InstanceInfo.ToJson`: no nulls, the legacy spelling of the override, timestamps as strings, and
/// always the default data center class.
fn instance(status: &str, metadata: &Value, dirty_ms: i64) -> Value {
    json!({"instance": {
        "instanceId": ID,
        "app": APP,
        "ipAddr": "10.2.2.2",
        "port": {"@enabled": "true", "$": 5000},
        "securePort": {"@enabled": "false", "$": 0},
        "homePageUrl": "http://host.local:5000/",
        "statusPageUrl": "http://host.local:5000/info",
        "healthCheckUrl": "http://host.local:5000/health",
        "vipAddress": "foobar",
        "secureVipAddress": "foobar",
        "countryId": 1,
        "dataCenterInfo": {
            "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo",
            "name": "Amazon",
        },
        "hostName": "host.local",
        "status": status,
        "overriddenstatus": "UNKNOWN",
        "leaseInfo": {
            "renewalIntervalInSecs": 30,
            "durationInSecs": 90,
            "registrationTimestamp": "0",
            "renewalTimestamp": "0",
            "evictionTimestamp": "0",
            "serviceUpTimestamp": "0",
        },
        "isCoordinatingDiscoveryServer": "false",
        "metadata": metadata,
        "lastUpdatedTimestamp": dirty_ms.to_string(),
        "lastDirtyTimestamp": dirty_ms.to_string(),
    }})
}

#[test]
fn steeltoe_survives_node_failure() {
    let mut cluster = Cluster::start(3);
    let other = Document::new("OTHER", "other-1");
    assert_eq!(other.register().expect(cluster.addrs()[2]).status, 204);
    let mut client = SteeltoeClient::new(cluster.addrs());
    let empty = json!({"@class": "java.util.Collections$EmptyMap"});
    client.register("STARTING", &empty);
    client.fetch_full();
    client.wait_for_status(Some(Status::Starting));

    let metadata = json!({"zone": "a", "odd key_$": "ż \"<&>\"", "none": null});
    client.dirty_ms += 1_000;
    client.renew("UP", &metadata);
    client.wait_for_status(Some(Status::Up));

    let node = client.current_url;
    cluster.nodes[node].kill();
    client.renew("UP", &metadata);
    assert_ne!(client.current_url, node);
    client.dirty_ms += 1_000;
    client.renew("DOWN", &metadata);
    client.wait_for_status(Some(Status::Down));
    let seen =
        client.registry.get(APP, ID).and_then(|instance| instance.metadata.clone()).unwrap_or_default();
    for key in ["zone", "odd key_$"] {
        assert_eq!(seen[key].as_deref(), metadata[key].as_str(), "{key}");
    }
    let by_vip: ApplicationsEnvelope = client.read("vips/foobar");
    assert!(SteeltoeRegistry::from_applications(by_vip.applications).get(APP, ID).is_some());

    let deregister = Request::delete(&format!("/eureka/apps/{APP}/{ID_IN_PATH}"));
    assert_eq!(client.execute(&deregister).map(|response| response.status), Some(200));
    client.wait_for_status(None);
    assert_eq!(client.full_fetches, 1, "a delta caused a hash mismatch");
}

#[test]
fn steeltoe_instance_is_visible_only_in_its_lane() {
    let cluster = Cluster::start(1);
    let shared = Document::new(APP, "everybodys");
    assert_eq!(shared.register().expect(cluster.addrs()[0]).status, 204);
    let mut baseline = SteeltoeClient::new(cluster.addrs());
    let mut client = SteeltoeClient::with_path(cluster.addrs(), "/eureka/lane-a");
    let sees = |client: &SteeltoeClient| [ID, "everybodys"].map(|id| client.registry.get(APP, id).is_some());
    baseline.fetch_full();
    client.fetch_full();
    assert_eq!(sees(&client), [false, true]);
    client.register("UP", &json!({}));
    client.wait_for_status(Some(Status::Up));
    assert_eq!(sees(&client), [true, false]);
    client.dirty_ms += 1_000;
    client.renew("DOWN", &json!({}));
    client.wait_for_status(Some(Status::Down));
    assert_eq!(sees(&client), [true, true]);
    baseline.fetch_delta();
    assert_eq!(sees(&baseline), [false, true]);
    assert_eq!((client.full_fetches, baseline.full_fetches), (1, 1));
}

#[test]
fn no_registration_can_make_the_registry_unreadable_for_steeltoe() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let mut client = SteeltoeClient::new(cluster.addrs());
    let extremes = [i64::MIN, -62_135_596_800_001, -62_135_596_800_000, 253_402_300_799_999, i64::MAX];
    for time in extremes {
        let document = Document::new("TIMES", "times-1").set("lastDirtyTimestamp", json!(time.to_string()));
        let status = document.register().expect(addr).status;
        assert!(matches!(status, 204 | 400), "{time}: {status}");
        let path = document.path();
        for method in ["PUT", "DELETE"] {
            let path = format!("{path}/status?value=DOWN&lastDirtyTimestamp={time}");
            let status = Request::new(method, &path).expect(addr).status;
            assert!(matches!(status, 200 | 400 | 404), "{method} {path}: {status}");
        }
        client.fetch_full();
    }
}
