//! Compares the library's objects with a node's documents.

use std::net::SocketAddr;

use rs_registry_testkit::Request;
use serde_json::{Map, Value, json};

use super::calls::{Accept, TransportFormat};

/// Fields that compact documents omit.
const OMITTED_IN_COMPACT: [&str; 12] = [
    "overriddenStatus",
    "sid",
    "countryId",
    "homePageUrl",
    "statusPageUrl",
    "healthCheckUrl",
    "secureHealthCheckUrl",
    "isCoordinatingDiscoveryServer",
    "lastDirtyTimestamp",
    "leaseInfo",
    "metadata",
    "appGroupName",
];

const COMPACT_AMAZON_FIELDS: [&str; 5] =
    ["instance-id", "public-ipv4", "public-hostname", "local-ipv4", "availability-zone"];

/// Fields that the library populates itself, differently for each codec.
const LIBRARY_POPULATED_FIELDS: [&str; 5] =
    ["overriddenStatus", "sid", "countryId", "isCoordinatingDiscoveryServer", "lastDirtyTimestamp"];

/// Compares an entity returned by the library with the node's full JSON at `/eureka{path}`. Returns the first
/// difference as an error.
pub fn compare(addr: SocketAddr, path: &str, form: TransportFormat, entity: &Value) -> Result<(), String> {
    let mut node_entity = node_entity(addr, path)?;
    let mut entity = entity.clone();
    for_each_document(&mut node_entity, &mut |document| normalize_full(document, form));
    // A single instance is always returned in full, regardless of what the client accepts.
    let is_single = entity.get("instanceId").is_some();
    if form.accept == Accept::Compact && !is_single {
        for_each_document(&mut node_entity, &mut normalize_compact);
        for_each_document(&mut entity, &mut strip_library_populated_fields);
    } else {
        for_each_document(&mut entity, &mut |_| {});
    }
    match difference("", &node_entity, &entity) {
        None => Ok(()),
        Some(difference) => Err(format!("{path} via {}: {difference}", form.name())),
    }
}

/// Asserts that the node stores the document as it was registered.
pub fn assert_stored(addr: SocketAddr, path: &str, form: TransportFormat, registered: &Value) {
    let mut stored = node_entity(addr, path).unwrap_or_else(|error| panic!("{error}"));
    for_each_document(&mut stored, &mut |document| {
        normalize_full(document, form);
        document.retain(|name, _| registered.get(name).is_some());
        if let Some(lease) = document.get_mut("leaseInfo").and_then(Value::as_object_mut) {
            lease.retain(|name, _| registered["leaseInfo"].get(name).is_some());
        }
    });
    assert_eq!(difference("", registered, &stored), None, "{path} at {addr} via {}", form.name());
}

/// Fetches `path` from a node and unwraps the JSON envelope.
fn node_entity(addr: SocketAddr, path: &str) -> Result<Value, String> {
    let request = Request::get(&format!("/eureka{path}")).accept_json();
    let response = request.send(addr).map_err(|error| format!("{path} at {addr}: {error}"))?;
    if response.status != 200 {
        return Err(format!("{path} at {addr} returned {}", response.status));
    }
    let Value::Object(envelope) = response.value() else { panic!("{path} at {addr}: {response:?}") };
    envelope.into_iter().next().map(|(_, value)| value).ok_or_else(|| "empty envelope".to_owned())
}

/// Applies `change` to every instance document, and converts lists to maps because order is irrelevant.
fn for_each_document(value: &mut Value, change: &mut dyn FnMut(&mut Map<String, Value>)) {
    match value {
        Value::Object(document) if document.contains_key("instanceId") => change(document),
        Value::Object(members) => members.values_mut().for_each(|member| for_each_document(member, change)),
        Value::Array(members) => {
            let mut by_name = Map::new();
            for mut member in members.drain(..) {
                for_each_document(&mut member, change);
                let name = member.get("instanceId").or(member.get("name")).and_then(Value::as_str);
                let name = name.unwrap_or_else(|| panic!("neither an instance nor an application: {member}"));
                let before = by_name.insert(name.to_owned(), member);
                assert_eq!(before, None, "duplicate entry");
            }
            *value = Value::Object(by_name);
        }
        _ => {}
    }
}

/// Normalizes a node's document to match how the driver prints library objects: no Java class names, and a
/// default `sid`, which the library always sets. `XStreamJson` also decodes JSON metadata keys as if they
/// were XML element names.
fn normalize_full(document: &mut Map<String, Value>, form: TransportFormat) {
    for name in ["dataCenterInfo", "metadata"] {
        if let Some(members) = document.get_mut(name).and_then(Value::as_object_mut) {
            members.remove("@class");
        }
    }
    document.entry("sid").or_insert(json!("na"));
    if let ("XStreamJson", Some(Value::Object(metadata))) = (form.codec, document.get_mut("metadata")) {
        *metadata = std::mem::take(metadata)
            .into_iter()
            .map(|(key, value)| (from_xml(&key), without_null(value)))
            .collect();
    }
}

/// Jettison, which `XStreamJson` uses, reads the string `null` as an empty string.
fn without_null(value: Value) -> Value {
    if value == "null" { json!("") } else { value }
}

/// Decodes an XML name escaped by XStream. Handles only the names used in these tests.
fn from_xml(name: &str) -> String {
    let mut parts = name.split("_.");
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let unit = part.get(..4).and_then(|digits| u32::from_str_radix(digits, 16).ok());
        let character = unit.and_then(char::from_u32);
        decoded.push(character.unwrap_or_else(|| panic!("invalid XStream escape in {name}")));
        decoded.push_str(&part[4..]);
    }
    decoded.replace("_-", "$").replace("__", "_")
}

fn normalize_compact(document: &mut Map<String, Value>) {
    document.retain(|name, _| !OMITTED_IN_COMPACT.contains(&name.as_str()));
    document.insert("metadata".to_owned(), json!({}));
    let amazon = document.get_mut("dataCenterInfo").and_then(|info| info.get_mut("metadata"));
    if let Some(metadata) = amazon.and_then(Value::as_object_mut) {
        metadata.retain(|name, _| COMPACT_AMAZON_FIELDS.contains(&name.as_str()));
    }
}

fn strip_library_populated_fields(document: &mut Map<String, Value>) {
    document.retain(|name, _| !LIBRARY_POPULATED_FIELDS.contains(&name.as_str()));
}

fn difference(pointer: &str, expected: &Value, actual: &Value) -> Option<String> {
    match (expected, actual) {
        (Value::Object(expected), Value::Object(actual)) => {
            let names = expected.keys().chain(actual.keys().filter(|name| !expected.contains_key(*name)));
            names.map(|name| (name, member(expected, name), member(actual, name))).find_map(
                |(name, expected, actual)| difference(&format!("{pointer}/{name}"), expected, actual),
            )
        }
        _ if expected == actual => None,
        _ => Some(format!("{pointer}: got {actual}, expected {expected}")),
    }
}

fn member<'a>(members: &'a Map<String, Value>, name: &str) -> &'a Value {
    members.get(name).unwrap_or(&Value::Null)
}
