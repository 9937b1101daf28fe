//! Generates `openapi.json` from the API types and `routes.toml`, and checks that the committed copy is current
//! and suits client generators.
//!
//! To update it, run `UPDATE_OPENAPI=1 cargo test -p rs-registry-api --features openapi`.

use std::collections::BTreeSet;

use rs_registry_api::{alerts, applications, changes, cluster, dashboard, instances, readers};
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};
use utoipa::OpenApi;

/// The types that routes and events use. Those that they contain are added automatically.
#[derive(OpenApi)]
#[openapi(components(schemas(
    rs_registry_api::ErrorResponse,
    alerts::AlertRequest,
    alerts::AlertList,
    applications::ApplicationDetail,
    applications::ApplicationList,
    applications::LaneList,
    rs_registry_api::auth::Identity,
    changes::ChangeList,
    changes::Timeline,
    changes::WatchPoll,
    changes::WatchPosition,
    changes::WatchSnapshot,
    cluster::AddMemberRequest,
    cluster::MembershipChanged,
    cluster::PromoteMemberRequest,
    cluster::SetMemberAddressRequest,
    cluster::TransferLeaderRequest,
    dashboard::Hello,
    dashboard::Permissions,
    dashboard::Tick,
    instances::InstanceNotFound,
    instances::InstancePage,
    instances::HoldList,
    instances::ProvisionalList,
    instances::OverrideList,
    instances::TargetGroup,
    readers::DrainRequest,
    instances::StatusRequest,
    readers::DrainStatus,
    readers::ReaderList,
)))]
struct Types;

fn entries(table: &Value) -> impl Iterator<Item = (&String, &Value)> {
    table.as_object().into_iter().flatten()
}

fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().map(|item| item.as_str().unwrap())
}

/// `#[serde(default)]` only lets the CLI read older servers: this version sends every field that is not documented
/// as omitted. Request types, which reject unknown fields, are already correct.
fn require_response_fields(schema: &mut Value) {
    let Some(schema) = schema.as_object_mut() else { return };
    let is_request = schema.get("additionalProperties") == Some(&json!(false));
    if let Some(Value::Object(properties)) = schema.get_mut("properties").filter(|_| !is_request) {
        let required = properties.iter().filter(|(_, property)| !property.to_string().contains("Omitted"));
        let required = required.map(|(name, _)| json!(name)).collect();
        schema.insert("required".to_owned(), required);
    }
    let parts = schema.get_mut("allOf").and_then(Value::as_array_mut);
    parts.into_iter().flatten().for_each(require_response_fields);
}

/// Removes what utoipa derives from Rust but does not hold for the JSON: default values, and integer map keys.
fn remove_rust_details(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            fields.retain(|key, value| {
                key != "default" && (key != "propertyNames" || value.get("enum").is_some())
            });
            fields.values_mut().for_each(remove_rust_details);
            // Unwrap the single-element `oneOf` that is generated for a `$ref` with a default.
            if let Some([Value::Object(only)]) =
                fields.get("oneOf").and_then(Value::as_array).cloned().as_deref()
            {
                fields.remove("oneOf");
                fields.extend(only.clone());
            }
        }
        Value::Array(items) => items.iter_mut().for_each(remove_rust_details),
        _ => {}
    }
}

/// utoipa closes a tuple with `"items": false`, which client generators reject. A length means the same.
fn bound_tuples(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            fields.values_mut().for_each(bound_tuples);
            let Some(Value::Array(items)) = fields.remove("prefixItems") else { return };
            fields.remove("items");
            fields.extend(["minItems", "maxItems"].map(|key| (key.to_owned(), json!(items.len()))));
            if items.iter().all(|item| *item == items[0]) {
                fields.insert("items".to_owned(), items[0].clone());
            } else {
                fields.insert("prefixItems".to_owned(), items.into());
            }
        }
        Value::Array(items) => items.iter_mut().for_each(bound_tuples),
        _ => {}
    }
}

/// Expands the notation that `routes.toml` describes.
fn expand_schema(short: &Value) -> Value {
    match short {
        // Without a format, generators use 32 bits, which cannot hold a timestamp.
        Value::String(name) if name == "integer" => json!({"type": name, "format": "int64"}),
        Value::String(name) if name.starts_with(char::is_lowercase) => json!({"type": name}),
        Value::String(name) => json!({"$ref": format!("#/components/schemas/{name}")}),
        Value::Array(item) => json!({"type": "array", "items": expand_schema(&item[0])}),
        schema if schema.get("type").is_some() => schema.clone(),
        map if map.get("values").is_some() => {
            json!({"type": "object", "additionalProperties": expand_schema(&map["values"])})
        }
        object => {
            let fields = entries(&object["required"]).chain(entries(&object["optional"]));
            let properties = Map::from_iter(fields.map(|(name, it)| (name.clone(), expand_schema(it))));
            assert!(!properties.is_empty(), "invalid schema {object}");
            let required: Vec<_> = entries(&object["required"]).map(|(name, _)| name).collect();
            json!({"type": "object", "properties": properties, "required": required})
        }
    }
}

/// Returns the media type and its media type object.
fn content(short: &str) -> (&str, Value) {
    let with_schema = |name: &str| json!({"schema": expand_schema(&json!(name))});
    match short.split_once(' ') {
        Some((media_type, name)) => (media_type, with_schema(name)),
        None if short == "application/octet-stream" => {
            (short, json!({"schema": {"type": "string", "format": "binary"}}))
        }
        None if short.starts_with("text/") => (short, with_schema("string")),
        None if short.contains('/') => (short, json!({})),
        None => ("application/json", with_schema(short)),
    }
}

fn parameters(file: &Value, route: &Value, path: &str) -> Vec<Value> {
    let sets: Vec<_> =
        strings(&route["parameters"]).map(|name| &file["parameters"][name]).chain([route]).collect();
    let in_path = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let in_path = in_path.map(|name| {
        let own = sets.iter().find_map(|set| set["path"].get(name));
        ("path", name, own.unwrap_or(&file["path_parameters"][name]))
    });
    let mut all: Vec<_> = in_path.collect();
    for set in &sets {
        for location in ["query", "header"] {
            all.extend(entries(&set[location]).map(|(name, it)| (location, name.as_str(), it)));
        }
    }
    let parameter = |(location, name, definition): (&str, &str, &Value)| {
        let Some(description) = definition[1].as_str() else {
            panic!("parameter {name} of {path} must be [schema, description]")
        };
        json!({
            "in": location,
            "name": name,
            "description": description,
            "required": location == "path" || description.starts_with("Required"),
            "schema": expand_schema(&definition[0]),
        })
    };
    all.into_iter().map(parameter).collect()
}

fn responses(file: &Value, route: &Value, path: &str) -> Value {
    let common = [
        ("all", true),
        ("with_role", route["role"] != "none"),
        ("with_path_parameter", path.contains('{')),
        ("eureka", path.starts_with("/eureka/")),
        ("with_body", route.get("body").is_some()),
    ];
    let common =
        common.iter().filter(|(_, applies)| *applies).map(|(name, _)| &file["common_responses"][name]);
    let shared = route["responses"].as_str().map(|name| &file["responses"][name]);
    let all = common.chain(shared).chain([route]).flat_map(entries);
    let mut responses = json!({});
    for (status, list) in all.filter(|(key, _)| key.parse::<u16>().is_ok()) {
        responses[status]["description"] = list[0].clone();
        for (media_type, media) in strings(list).skip(1).map(content) {
            responses[status]["content"][media_type] = media;
        }
    }
    responses
}

fn operation(file: &Value, route: &Value, path: &str, id: &Value) -> Value {
    // The empty requirement is a node without authentication, or anonymous access.
    let security =
        if route["role"] == "none" { json!([]) } else { json!([{"basic": []}, {"token": []}, {}]) };
    let mut operation = json!({
        "operationId": id,
        "tags": [route["tag"]],
        "summary": route["summary"],
        "x-required-role": route["role"],
        "security": security,
        "parameters": parameters(file, route, path),
        "responses": responses(file, route, path),
    });
    if let Some(description) = route.get("description") {
        operation["description"] = description.clone();
    }
    if let Some(body) = route.get("body") {
        operation["requestBody"] =
            json!({"required": true, "content": {"application/json": {"schema": expand_schema(body)}}});
    }
    operation
}

fn document() -> Value {
    let file: Value = toml::from_str(include_str!("routes.toml")).unwrap();
    let mut paths = json!({});
    for (key, route) in entries(&file) {
        let Some((method, path)) = key.split_once(' ') else { continue };
        let aliases = entries(&route["aliases"]).map(|(path, id)| (path.as_str(), id));
        for (path, id) in aliases.chain([(path, &route["id"])]) {
            paths[path][method.to_lowercase()] = operation(&file, route, path, id);
        }
    }
    let mut schemas = json!(Types::openapi().components.unwrap().schemas);
    remove_rust_details(&mut schemas);
    bound_tuples(&mut schemas);
    schemas.as_object_mut().unwrap().values_mut().for_each(require_response_fields);
    entries(&file["schemas"]).for_each(|(name, short)| schemas[name] = expand_schema(short));
    json!({
        "openapi": "3.1.0",
        "info": {"title": "rs-registry", "version": env!("CARGO_PKG_VERSION"), "description": file["description"]},
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {
                "basic": {"type": "http", "scheme": "basic", "description": "A user of the auth file."},
                "token": {"type": "http", "scheme": "bearer", "description": "A token of the auth file: `NAME.SECRET`."},
            },
        },
    })
}

/// Serializes `text/plain` before the other media types of a response. Some generated clients parse every body as
/// the first type that they support, and any body can be read as text.
struct PlainTextFirst<'a>(&'a Value);

impl Serialize for PlainTextFirst<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Value::Object(fields) = self.0 else { return self.0.serialize(serializer) };
        let mut fields: Vec<_> = fields.iter().map(|(key, value)| (key, Self(value))).collect();
        fields.sort_by_key(|(key, _)| *key != "text/plain");
        serializer.collect_map(fields)
    }
}

/// Returns each operation with its name, such as `get /livez`.
fn operations(document: &Value) -> impl Iterator<Item = (String, &Value)> {
    entries(&document["paths"])
        .flat_map(|(path, item)| entries(item).map(move |(method, it)| (format!("{method} {path}"), it)))
}

/// Calls `check` with the JSON pointer and the value of every node.
fn walk(pointer: &str, value: &Value, check: &impl Fn(&str, &Value)) {
    check(pointer, value);
    entries(value).for_each(|(key, child)| walk(&format!("{pointer}/{key}"), child, check));
    for (index, child) in value.as_array().into_iter().flatten().enumerate() {
        walk(&format!("{pointer}/{index}"), child, check);
    }
}

#[test]
fn committed_document_is_current() {
    let current = serde_json::to_string_pretty(&PlainTextFirst(&document())).unwrap() + "\n";
    if std::env::var_os("UPDATE_OPENAPI").is_some() {
        return std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json"), current).unwrap();
    }
    assert!(current == rs_registry_api::OPENAPI, "openapi.json is stale; rerun with UPDATE_OPENAPI=1");
}

#[test]
fn operation_ids_are_unique_and_in_camel_case() {
    let mut seen = BTreeSet::new();
    for (name, operation) in operations(&document()) {
        let id = operation["operationId"].as_str().unwrap_or_default();
        let is_camel_case = id.starts_with(char::is_lowercase)
            && id.contains(char::is_uppercase)
            && id.chars().all(|it| it.is_ascii_alphanumeric());
        assert!(is_camel_case, "{name} needs an id such as listAlerts, but has {id:?}");
        assert!(seen.insert(id.to_lowercase()), "{name} repeats the id {id}");
    }
}

#[test]
fn schemas_suit_client_generators() {
    let document = document();
    walk("", &document, &|pointer, node| {
        assert!(!node["items"].is_boolean(), "{pointer}: use maxItems instead of a boolean schema");
        if let Some(target) = node["$ref"].as_str() {
            assert!(document.pointer(&target[1..]).is_some(), "{pointer}: {target} does not exist");
        }
        if let Some(name) = node["type"].as_str().filter(|_| !pointer.contains("/securitySchemes/")) {
            let types = ["string", "integer", "number", "boolean", "array", "object", "null"];
            assert!(types.contains(&name), "{pointer}: unknown type {name}");
        }
    });
}

#[test]
fn operations_document_their_rejections() {
    for (name, operation) in operations(&document()) {
        let expected = [
            (&["503"][..], true),
            (&["401", "403", "429"], operation["x-required-role"] != "none"),
            (&["400"], name.contains('{')),
            (&["400", "406"], name.contains(" /eureka/")),
            (&["400", "408", "413", "415"], name.starts_with("post ")),
        ];
        for status in expected.iter().filter(|(_, applies)| *applies).flat_map(|(statuses, _)| *statuses) {
            assert!(operation["responses"][status].is_object(), "{name} does not document {status}");
        }
    }
}

#[test]
fn operations_that_default_to_xml_request_json() {
    for (name, operation) in operations(&document()) {
        if operation["responses"]["200"]["content"]["application/xml"].is_object() {
            let accept = operation["parameters"].as_array().unwrap().iter().find(|it| it["name"] == "Accept");
            let requests_json = accept.is_some_and(|it| it["schema"]["default"] == "application/json");
            assert!(requests_json, "{name} needs the parameter set \"accept\"");
        }
    }
}
