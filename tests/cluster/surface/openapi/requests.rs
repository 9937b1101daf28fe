//! Derives valid and invalid requests from every operation of the document, and compares what a node accepts and
//! rejects with what the document declares. A new route is covered without a change here, unless it has a body.

use std::collections::BTreeSet;

use rs_registry_testkit::users::{self, PASSWORD};
use rs_registry_testkit::{Cluster, Request, TestDir, until};
use serde_json::{Value, json};

use super::Validator;

/// A valid application name, instance ID and node ID that does not exist, so that no request waits for anything.
const ABSENT: &str = "9";
/// Its response never ends.
const ENDLESS_ROUTE: &str = "/api/dashboard/events";
/// Durations, times and positions. The server restricts them, but JSON Schema has no type for them.
const FORMATTED_STRINGS: [&str; 7] = ["peer_wait", "position", "settle", "since", "timeout", "until", "wait"];

struct Operation<'a> {
    method: String,
    route: &'a str,
    definition: &'a Value,
}

impl Operation<'_> {
    fn id(&self) -> &str {
        self.definition["operationId"].as_str().unwrap()
    }

    fn query_parameters(&self) -> impl Iterator<Item = (&str, &Value)> {
        let in_query =
            self.definition["parameters"].as_array().unwrap().iter().filter(|it| it["in"] == "query");
        in_query.map(|parameter| (parameter["name"].as_str().unwrap(), parameter))
    }

    fn body_schema(&self) -> Option<&Value> {
        self.definition.pointer("/requestBody/content/application~1json/schema")
    }

    /// A request with `segment` for each path parameter, and exactly this query.
    fn request_with(&self, segment: &str, query: &str) -> Request {
        let segments = self.route.split('/').map(|it| if it.starts_with('{') { segment } else { it });
        Request::new(&self.method, &format!("{}?{query}", segments.collect::<Vec<_>>().join("/")))
    }

    /// Adds the required parameters after `query`, which takes precedence.
    fn request(&self, segment: &str, query: &str) -> Request {
        let required = self.query_parameters().filter(|(_, parameter)| parameter["required"] == true);
        let required: Vec<_> = required.map(|(name, _)| format!("&{name}=OUT_OF_SERVICE")).collect();
        self.request_with(segment, &format!("{query}{}", required.concat()))
    }
}

/// A single node with authentication.
struct Server {
    validator: Validator,
    cluster: Cluster,
    _auth_dir: TestDir,
}

impl Server {
    fn start() -> Self {
        let auth_dir = TestDir::temporary();
        let cluster = users::start_node_with_auth(&auth_dir.path().join("auth.toml"), &[]);
        Self { validator: Validator::new(cluster.addrs()[0]), cluster, _auth_dir: auth_dir }
    }

    fn operations(&self) -> impl Iterator<Item = Operation<'_>> {
        self.validator.document["paths"].as_object().unwrap().iter().flat_map(|(route, item)| {
            let methods = item.as_object().unwrap().iter();
            methods.map(|(method, definition)| Operation { method: method.to_uppercase(), route, definition })
        })
    }

    fn resolve<'a>(&'a self, schema: &'a Value) -> &'a Value {
        schema["$ref"]
            .as_str()
            .map_or(schema, |target| self.validator.document.pointer(&target[1..]).unwrap())
    }

    /// Checks that the response is documented, and returns its status.
    fn send_as(&self, user: &str, operation: &Operation<'_>, request: Request) -> u16 {
        let request = request.with(&users::basic(user, PASSWORD));
        until(operation.id(), || {
            let response = request.expect(self.validator.addr);
            self.validator.check_response(&operation.method, operation.route, &response);
            // For example, the previous backup has not released its permit yet.
            if response.status == 503 { Err("status 503".to_owned()) } else { Ok(response.status) }
        })
    }

    fn send(&self, operation: &Operation<'_>, request: Request) -> u16 {
        self.send_as("admin", operation, request)
    }

    /// The JSON pointers of the fields that `schema` requires, including those of required objects.
    fn required_fields(&self, schema: &Value) -> Vec<String> {
        let schema = self.resolve(schema);
        let mut pointers = Vec::new();
        for name in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            let nested = self.required_fields(&schema["properties"][name]);
            pointers.push(format!("/{name}"));
            pointers.extend(nested.iter().map(|pointer| format!("/{name}{pointer}")));
        }
        pointers
    }
}

#[test]
fn documented_rejections_are_those_that_occur() {
    let server = Server::start();
    for operation in server.operations().filter(|it| it.route != ENDLESS_ROUTE) {
        let plain = || operation.request(ABSENT, "");
        let mut requests = vec![
            operation.request_with(ABSENT, ""),
            operation.request("%FF", "").json("{}"),
            operation.request("%00", "").json("{}"),
            operation.request(ABSENT, "unknown=1"),
            plain().header("Accept", "text/csv"),
            plain().json("{"),
            plain().json(r#"{"instance": {"app": "9"}}"#).accept_json(),
            plain().xml("<instance"),
            plain().header("Content-Type", "text/csv").body("a,b"),
            plain().json("{}").header("Content-Encoding", "br"),
        ];
        if operation.body_schema().is_some() {
            requests.push(plain().json("").header("Content-Length", "100000000"));
        }
        let invalid_values = operation.query_parameters().map(|(name, _)| format!("{name}=%00"));
        requests.extend(invalid_values.map(|query| operation.request(ABSENT, &query)));

        let statuses: BTreeSet<_> = requests.into_iter().map(|it| server.send(&operation, it)).collect();
        for status in [400, 406, 415] {
            let is_documented = operation.definition["responses"][status.to_string()].is_object();
            assert_eq!(statuses.contains(&status), is_documented, "{status} of {}", operation.id());
        }
    }
}

#[test]
fn denied_requests_are_documented() {
    let server = Server::start();
    for operation in server.operations().filter(|it| it.definition["x-required-role"] != "none") {
        let anonymous = operation.request(ABSENT, "").expect(server.validator.addr);
        assert_eq!(anonymous.status, 401, "{}", operation.id());
        server.validator.check_response(&operation.method, operation.route, &anonymous);
        if operation.definition["x-required-role"] != "read" {
            let status = server.send_as("reader", &operation, operation.request(ABSENT, ""));
            assert_eq!(status, 403, "{}", operation.id());
        }
    }
}

#[test]
fn parameter_types_match_what_the_server_accepts() {
    let server = Server::start();
    // `setAsgStatus` always responds with 400.
    for operation in server.operations().filter(|it| it.id() != "setAsgStatus" && it.route != ENDLESS_ROUTE) {
        let is_accepted = |request: Request| {
            let body = operation
                .body_schema()
                .map(|_| encode(operation.id(), minimal_body(&server, operation.id())));
            server.send(&operation, body.into_iter().fold(request, Request::json)) != 400
        };
        let has_required = operation.query_parameters().any(|(_, parameter)| parameter["required"] == true);
        assert_eq!(is_accepted(operation.request_with(ABSENT, "")), !has_required, "{}", operation.id());

        for (name, parameter) in operation.query_parameters() {
            let schema = server.resolve(parameter["schema"].get("items").unwrap_or(&parameter["schema"]));
            let mut cases = Vec::new();
            if let Some(values) = schema["enum"].as_array() {
                cases.extend(values.iter().map(|value| (value.as_str().unwrap().to_owned(), true)));
            } else if schema["type"] == "integer" {
                cases.extend([("1".to_owned(), true), ("x".to_owned(), false)]);
                for (bound, step) in [("minimum", -1), ("maximum", 1)] {
                    let Some(limit) = schema[bound].as_i64() else { continue };
                    cases.extend([(limit.to_string(), true), ((limit + step).to_string(), false)]);
                }
            } else if schema["type"] == "string" && !FORMATTED_STRINGS.contains(&name) {
                cases.push(("x".to_owned(), true));
            }
            for (value, is_valid) in cases {
                let query = format!("{name}={value}");
                assert_eq!(
                    is_accepted(operation.request(ABSENT, &query)),
                    is_valid,
                    "{}: {query}",
                    operation.id()
                );
            }
        }
    }
}

/// The smallest body that the server accepts.
fn minimal_body(server: &Server, operation_id: &str) -> Value {
    let peer_addr = server.cluster.nodes[0].spec.peer;
    match operation_id {
        "promoteMember" | "transferLeader" => json!({}),
        "addMember" => json!({"node_id": 1, "peer_addr": peer_addr}),
        "setMemberAddress" => json!({"peer_addr": peer_addr}),
        "acknowledgeAlert" | "unacknowledgeAlert" | "unsilenceAlert" | "acknowledgeLegacyAlert" => {
            json!({"key": "unknown"})
        }
        "silenceAlert" => json!({"key": "unknown", "duration": "1h", "reason": "test"}),
        "drainInstances" | "setStatusOverrides" => json!({"instances": []}),
        "replicateBatch" => json!({"replicationList": []}),
        "registerInstance" => json!({
            "instance": {"app": ABSENT, "hostName": "a", "ipAddr": "10.0.0.1", "dataCenterInfo": {"name": "MyOwn"}},
        }),
        _ => panic!("add a minimal body for {operation_id}"),
    }
}

/// Even a drain of no instances settles for 40 s by default.
fn encode(operation_id: &str, mut body: Value) -> String {
    if operation_id == "drainInstances" {
        body["settle"] = json!("0s");
    }
    body.to_string()
}

#[test]
fn required_fields_are_those_that_the_server_requires() {
    let server = Server::start();
    for operation in server.operations() {
        let Some(schema) = operation.body_schema() else { continue };
        let (id, body) = (operation.id(), minimal_body(&server, operation.id()));
        let send =
            |body: Value| server.send(&operation, operation.request(ABSENT, "").json(encode(id, body)));
        server.validator.validate(schema, &body).unwrap_or_else(|error| panic!("{id}: {error}"));
        assert_ne!(send(body.clone()), 400, "{id}");

        let required = server.required_fields(schema);
        assert_eq!(required.len(), count_fields(&body), "{id} documents only {required:?} as required");
        for pointer in required {
            let (parent, name) = pointer.rsplit_once('/').unwrap();
            let mut incomplete = body.clone();
            incomplete.pointer_mut(parent).and_then(Value::as_object_mut).unwrap().remove(name);
            assert_eq!(send(incomplete), 400, "{id} without {pointer}");
        }
    }
}

fn count_fields(value: &Value) -> usize {
    value.as_object().map_or(0, |fields| fields.len() + fields.values().map(count_fields).sum::<usize>())
}
