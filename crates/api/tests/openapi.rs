//! Generates `openapi.json` from the API types and `routes.toml`, and checks that the committed copy is current.
//!
//! To update it, run `UPDATE_OPENAPI=1 cargo test -p rs-registry-api --features openapi`.

use rs_registry_api::{alerts, applications, changes, cluster, dashboard, instances, readers};
use serde_json::{Map, Value, json};
use utoipa::OpenApi;

/// The types that routes and events use. Those that they contain are added automatically.
#[derive(OpenApi)]
#[openapi(components(schemas(
    rs_registry_api::ErrorResponse,
    alerts::LegacyAcknowledgeRequest,
    alerts::AlertRequest,
    alerts::LegacyAlertList,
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
    instances::OverrideList,
    instances::TargetGroup,
    readers::DrainRequest,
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

fn expand_schema(short: &Value) -> Value {
    match short {
        Value::String(name) if name.starts_with(char::is_lowercase) => json!({"type": name}),
        Value::String(name) => json!({"$ref": format!("#/components/schemas/{name}")}),
        Value::Array(item) => json!({"type": "array", "items": expand_schema(&item[0])}),
        object => match object.get("additionalProperties") {
            Some(values) => json!({"type": "object", "additionalProperties": expand_schema(values)}),
            None => {
                let properties =
                    entries(&object["properties"]).map(|(name, it)| (name.clone(), expand_schema(it)));
                json!({"type": "object", "properties": Map::from_iter(properties)})
            }
        },
    }
}

fn content<'a>(contents: impl Iterator<Item = &'a str>) -> Map<String, Value> {
    let media = contents.map(|content| match content.split_once(' ') {
        Some((media_type, name)) => (media_type, json!({"schema": expand_schema(&json!(name))})),
        None if content.contains('/') => (content, json!({})),
        None => ("application/json", json!({"schema": expand_schema(&json!(content))})),
    });
    media.map(|(media_type, media)| (media_type.to_owned(), media)).collect()
}

fn parameters(file: &Value, route: &Value, path: &str) -> Vec<Value> {
    let in_path = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let mut all: Vec<_> = in_path.map(|name| ("path", name, &file["path_parameters"][name])).collect();
    for set in strings(&route["parameters"]).map(|name| &file["parameters"][name]).chain([route]) {
        for location in ["query", "header"] {
            all.extend(entries(&set[location]).map(|(name, text)| (location, name.as_str(), text)));
        }
    }
    let parameter = |(location, name, text): (&str, &str, &Value)| {
        let required = location == "path" || text.as_str().unwrap().starts_with("Required");
        json!({"in": location, "name": name, "description": text, "required": required, "schema": {"type": "string"}})
    };
    all.into_iter().map(parameter).collect()
}

fn operation(file: &Value, route: &Value, path: &str) -> Value {
    let is_open = route["role"] == "none";
    let common = entries(&file["common_responses"]).filter(|_| !is_open);
    let shared = entries(&file["responses"][route["responses"].as_str().unwrap_or_default()]);
    let own = entries(route).filter(|(key, _)| key.parse::<u16>().is_ok());
    let responses = common.chain(shared).chain(own).map(|(status, list)| {
        let mut response = json!({"description": list[0]});
        if list.get(1).is_some() {
            response["content"] = content(strings(list).skip(1)).into();
        }
        (status.clone(), response)
    });
    let mut operation = json!({
        "tags": [route["tag"]],
        "summary": route["summary"],
        "x-required-role": route["role"],
        "security": if is_open { json!([]) } else { json!([{"basic": []}, {"token": []}]) },
        "parameters": parameters(file, route, path),
        "responses": Map::from_iter(responses),
    });
    if let Some(description) = route.get("description") {
        operation["description"] = description.clone();
    }
    if let Some(body) = route.get("body") {
        operation["requestBody"] = json!({"required": true, "content": content(strings(body))});
    }
    operation
}

fn document() -> Value {
    let file: Value = toml::from_str(include_str!("routes.toml")).unwrap();
    let mut paths = json!({});
    for (key, route) in entries(&file) {
        let Some((method, path)) = key.split_once(' ') else { continue };
        for path in strings(&route["aliases"]).chain([path]) {
            paths[path][method.to_lowercase()] = operation(&file, route, path);
        }
    }
    let mut schemas = json!(Types::openapi().components.unwrap().schemas);
    remove_rust_details(&mut schemas);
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

#[test]
fn committed_document_is_current() {
    let current = format!("{:#}\n", document());
    if std::env::var_os("UPDATE_OPENAPI").is_some() {
        return std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json"), current).unwrap();
    }
    assert!(current == rs_registry_api::OPENAPI, "openapi.json is stale; rerun with UPDATE_OPENAPI=1");
}
