//! Validates the responses of a running cluster against the OpenAPI document that it serves.

mod requests;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, Response};
use serde_json::{Value, json};

use super::ROOT;

/// Registers instances in enough different states to fill the optional parts of the responses.
fn populate(addr: SocketAddr) {
    let metadata = json!({"zone": "a", "version": "1", "prometheus.scrape": "true"});
    let orders = ["a", "b", "c"].map(|id| Document::new("ORDERS", id).set("metadata", metadata.clone()));
    let down = Document::new("BILLING", "a").set("status", json!("DOWN"));
    for instance in orders.iter().chain([&Document::new("BILLING", "a"), &down]) {
        assert_eq!(instance.register().expect(addr).status, 204);
    }
    let out_of_service = format!("{}/status?value=OUT_OF_SERVICE", orders[0].path());
    assert_eq!(Request::put(&out_of_service).expect(addr).status, 200);
    assert_eq!(orders[1].renew().expect(addr).status, 200);
    assert_eq!(orders[2].cancel().expect(addr).status, 200);
}

/// The document lets later versions add fields. This forbids undocumented ones wherever a schema is used as a
/// whole, and not as one part of an `allOf`.
fn forbid_unknown_fields(value: &mut Value, is_part: bool) {
    let Value::Object(fields) = value else { return };
    for (key, child) in fields.iter_mut() {
        match child {
            Value::Array(items) => items.iter_mut().for_each(|it| forbid_unknown_fields(it, key == "allOf")),
            Value::Object(named) if key == "schemas" => {
                named.values_mut().for_each(|it| forbid_unknown_fields(it, true))
            }
            child => forbid_unknown_fields(child, false),
        }
    }
    if !is_part && ["$ref", "allOf", "properties"].iter().any(|key| fields.contains_key(*key)) {
        fields.insert("unevaluatedProperties".to_owned(), json!(false));
    }
}

struct Validator {
    addr: SocketAddr,
    document: Value,
}

impl Validator {
    fn new(addr: SocketAddr) -> Self {
        Self { addr, document: serde_json::from_str(&committed_document()).unwrap() }
    }

    fn validate(&self, schema: &Value, body: &Value) -> Result<(), String> {
        assert!(schema.is_object(), "no schema for {body}");
        let mut root = json!({"components": self.document["components"], "oneOf": [schema]});
        forbid_unknown_fields(&mut root, true);
        let (mut compiler, mut schemas) = (boon::Compiler::new(), boon::Schemas::new());
        compiler.add_resource("urn:response", root).unwrap();
        let index =
            compiler.compile("urn:response", &mut schemas).unwrap_or_else(|error| panic!("{error:#}"));
        schemas.validate(body, index).map_err(|error| format!("{error:#}\n{body}"))
    }

    /// Sends a request to `route`, and checks its status and its body.
    fn check(&self, route: &str, request: Request, status: u16) -> Value {
        let method = request.method().to_owned();
        let response = request.accept_json().expect(self.addr);
        assert_eq!(response.status, status, "{route}: {}", response.text());
        self.check_response(&method, route, &response)
    }

    /// Checks that the status, the media type and the body are documented. Returns the last JSON value of the body,
    /// or null if it has no schema.
    fn check_response(&self, method: &str, route: &str, response: &Response) -> Value {
        let name = format!("{method} {route}: {}", response.status);
        let responses = &self.document["paths"][route][method.to_lowercase()]["responses"];
        let documented = &responses[response.status.to_string()];
        assert!(documented.is_object(), "{name} is not documented");
        let Some(media_type) = response.media_type() else {
            let expects_json = documented["content"]["application/json"]["schema"].is_object();
            assert!(!expects_json, "{name} is empty, but generated clients parse it as JSON");
            return Value::Null;
        };
        let media = &documented["content"][&media_type];
        assert!(media.is_object(), "{name} is not documented as {media_type}");
        let mut body = Value::Null;
        if media_type.ends_with("json") && media["schema"].is_object() {
            for value in serde_json::Deserializer::from_str(&response.text()).into_iter() {
                body = value.unwrap_or_else(|error| panic!("{name}: {error}"));
                self.validate(&media["schema"], &body).unwrap_or_else(|error| panic!("{name}: {error}"));
            }
        }
        body
    }

    /// Waits for each of these server-sent events in turn, and checks its data against the named schema.
    fn check_events(&self, path: &str, schemas: &[(&str, &str)]) {
        let mut stream = TcpStream::connect(self.addr).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(15))).unwrap();
        stream.write_all(&Request::get(path).header("Accept", "text/event-stream").bytes(self.addr)).unwrap();
        let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
        for (event, name) in schemas {
            lines.find(|line| line.strip_prefix("event: ") == Some(event)).unwrap();
            let data =
                lines.find_map(|line| serde_json::from_str(line.strip_prefix("data: ")?).ok()).unwrap();
            self.validate(&component(name), &data).unwrap_or_else(|error| panic!("{event}: {error}"));
        }
    }
}

fn committed_document() -> String {
    fs::read_to_string(format!("{ROOT}/crates/api/openapi.json")).unwrap()
}

fn component(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

#[test]
fn responses_match_the_openapi_document() {
    let cluster = Cluster::start(3);
    let addr = cluster.addrs()[0];
    let validator = Validator::new(addr);
    let post = |path: &str, body: Value, status| {
        validator.check(path, Request::post(path).json(body.to_string()), status)
    };
    let position = validator.check("/api/watch", Request::get("/api/watch"), 200)["position"].clone();
    populate(addr);
    let in_lane =
        Request::post("/eureka/lane-a/apps/ORDERS").json(Document::new("ORDERS", "l").register().content());
    assert_eq!(in_lane.expect(addr).status, 204);
    // A client that reads the delta counts as a caller, and this one never reads again.
    assert_eq!(Request::get("/eureka/apps/delta").header("User-Agent", "caller").expect(addr).status, 200);
    let drain =
        json!({"instances": [{"app": "ORDERS", "id": "b"}, {"app": "ORDERS", "id": "x"}], "timeout": "0s"});
    assert_eq!(post("/api/drains", drain, 200)["state"], "timed_out");
    let set_status = |query: &str, status| {
        let request = Request::put(&format!("/eureka/apps/ORDERS/b/status?value=OUT_OF_SERVICE{query}"));
        validator.check("/eureka/apps/{app}/{id}/status", request, status)
    };
    assert_eq!(set_status("&wait=readers&timeout=0s", 504)["state"], "timed_out");
    set_status("", 200);
    post("/api/alerts/acknowledge", json!({"key": "application BILLING", "who": "Ann"}), 204);
    post(
        "/api/alerts/silence",
        json!({"key": "application BILLING", "duration": "1h", "reason": "test"}),
        204,
    );
    post("/api/alerts/unsilence", json!({"key": "unknown"}), 404);
    post("/api/cluster/members", json!({"node_id": 4, "peer_addr": "no port"}), 400);

    let stale = json!({"appName": "ORDERS", "id": "b", "action": "Heartbeat", "lastDirtyTimestamp": 1});
    let results = post("/eureka/peerreplication/batch", json!({"replicationList": [stale]}), 200);
    assert_eq!(results["responseList"][0]["responseEntity"]["instanceId"], "b");

    // Every GET route that documents a JSON schema.
    let mut checked = 0;
    for (route, operations) in validator.document["paths"].as_object().unwrap() {
        if operations["get"]["responses"]["200"]["content"]["application/json"]["schema"].is_object() {
            let path = route.replace("{app}", "ORDERS").replace("{id}", "b").replace("{name}", "orders");
            for format in ["full", "compact"] {
                let body = validator.check(route, Request::get(&path).header("X-Eureka-Accept", format), 200);
                assert!(!body.is_null(), "{route} did not respond with JSON");
            }
            checked += 1;
        }
    }
    assert!(checked >= 30, "checked only {checked} routes");
    validator.check("/api/instances/{app}/{id}", Request::get("/api/instances/ORDERS/c"), 404);
    let changes = format!("/api/watch?position={}", position.as_str().unwrap());
    validator.check("/api/watch", Request::get(&changes), 200);
    validator.check_events("/api/watch", &[("snapshot", "WatchSnapshot"), ("end", "WatchPosition")]);
    validator.check_events(&changes, &[("put", "InstanceDetail"), ("delete", "InstanceRef")]);
    validator.check_events("/api/dashboard/events", &[("hello", "Hello"), ("tick", "Tick")]);

    // The leader and the followers report different fields.
    for addr in cluster.addrs() {
        let mut status = Request::get("/api/cluster?ask=members").expect(addr).value();
        validator.validate(&component("ClusterStatus"), &status).unwrap_or_else(|error| panic!("{error}"));
        status["nodes"]["1"]["undocumented"] = json!(1);
        assert!(validator.validate(&component("ClusterStatus"), &status).is_err());
    }
    assert!(
        Request::get("/api/openapi.json").expect(addr).text() == committed_document(),
        "the node serves another document"
    );
}
