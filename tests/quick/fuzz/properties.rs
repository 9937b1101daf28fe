//! Properties that must hold for any input, shared by these tests and the targets in `fuzz/`. Each function
//! takes arbitrary bytes and panics if a property is violated.

use axum::http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rs_registry::http::{QueryParameters, resolve_route};
use rs_registry_core::eureka::{
    RequestFormat, ValidatedInstance, WireFormat, accepts_gzip, application_document, decode_applications,
    decode_batch, decode_batch_response, decode_document, instance_document, instance_fragment,
    request_format, response_format,
};
use rs_registry_core::registry::{Action as Change, Instance, Lease, LeaseOwner, Registration, Status};
use rs_registry_support::input::gunzip;
use serde_json::Value;

/// Checks a body of `POST apps/{app}`.
pub fn register(format: RequestFormat, body: &[u8]) {
    let Ok(document) = decode_document(format, body) else { return };
    let app = document.app.clone();
    if let Ok(accepted) = document.into_registration(&app) {
        assert_round_trips(accepted);
    }
}

/// Checks a body of `POST peerreplication/batch`.
pub fn batch(body: &[u8]) {
    for item in decode_batch(body).unwrap_or_default() {
        let accepted = item.instance.and_then(|document| document.into_registration(&item.app).ok());
        accepted.into_iter().for_each(assert_round_trips);
    }
}

/// Checks a remote server's response to `GET apps` or to a batch.
pub fn remote_response(body: &[u8]) {
    let _ = decode_batch_response(body);
    let _ = decode_applications(body, |instance| match instance {
        Ok(listed) => {
            let app = listed.document.app.clone();
            listed.document.into_registration(&app).into_iter().for_each(assert_round_trips);
        }
        Err(error) => {
            let message = error.to_string();
            assert!(message.len() < 2_000 && !message.contains('\n'), "{message}");
        }
    });
}

/// Asserts that an accepted instance round-trips through JSON and XML, and that independent parsers accept
/// both encodings. JSON uppercases the group name, and XML replaces characters that it cannot represent.
pub fn assert_round_trips(accepted: ValidatedInstance) {
    let original = registration(accepted.instance, accepted.last_dirty_ms);
    let json = encode(WireFormat::Json, &original);
    let tree: Value = serde_json::from_str(&json).unwrap_or_else(|error| panic!("{error}: {json}"));
    let instance = original.instance.decode();
    let app = instance.app.as_str();
    let mut round_tripped =
        decode(RequestFormat::Json, &json, app).unwrap_or_else(|error| panic!("{error}: {json}"));
    if instance.instance_id.is_none() && round_tripped.instance.metadata.get("instanceId").is_some() {
        // Only JSON falls back to the metadata for a missing ID (a rule for early Spring clients).
        round_tripped.instance.instance_id = None;
    }
    // JSON decoding uppercases the group name; XML decoding does not.
    let mut expected = instance.clone();
    expected.app_group_name = expected.app_group_name.map(|name| name.to_uppercase().into());
    assert_eq!(round_tripped.instance, expected, "round trip through {json}");
    assert_eq!(round_tripped.last_dirty_ms, Some(original.last_dirty_ms), "round trip through {json}");

    let xml = encode(WireFormat::Xml, &original);
    roxmltree::Document::parse(&xml).unwrap_or_else(|error| panic!("{error}: {xml}"));
    let has_replacements = xml.contains('\u{fffd}');
    match decode(RequestFormat::Xml, &xml, &sanitize_for_xml(app)) {
        Ok(accepted) => {
            let round_tripped = registration(accepted.instance, accepted.last_dirty_ms);
            assert_eq!(encode(WireFormat::Xml, &round_tripped), xml);
            let other: Value =
                serde_json::from_str(&encode(WireFormat::Json, &round_tripped)).expect("checked above");
            assert_eq!(other, sanitize_tree_for_xml(tree), "round trip through {xml}");
        }
        // Replacement characters are longer than the originals, so a name may exceed its length limit.
        Err(error) => assert!(has_replacements, "{error}: {xml}"),
    }
    assert_compact_formats_are_well_formed(&original);
}

/// Checks a request's path and query.
pub fn path_and_query(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let (path, query) = text.split_once('?').map_or((&*text, None), |(path, query)| (path, Some(query)));
    for method in [Method::GET, Method::POST, Method::PUT, Method::DELETE, Method::OPTIONS, Method::PATCH] {
        assert_canonical_path_matches(&method, path);
    }
    let parameters = QueryParameters::new(query);
    let pairs: Vec<(String, String)> = parameters.pairs().collect();
    let round_tripped = form_urlencoded::Serializer::new(String::new()).extend_pairs(&pairs).finish();
    assert_eq!(QueryParameters::new(Some(&round_tripped)).pairs().collect::<Vec<_>>(), pairs, "{query:?}");
    for name in ["value", "lastDirtyTimestamp", ""] {
        let first = pairs.iter().find(|(key, _)| key == name).map(|(_, value)| value.clone());
        assert_eq!(parameters.first(name).map(String::from), first, "{name} of {query:?}");
    }
    // Only check that these do not panic.
    let _ = (parameters.last_dirty_ms(), parameters.status("value"));
}

/// Checks the value of a header such as `Accept`.
pub fn header(bytes: &[u8]) {
    let value = String::from_utf8_lossy(bytes);
    for compact in [None, Some("compact"), Some(&*value)] {
        if let Ok(format) = response_format(Some(&value), compact) {
            let json = matches!(format, WireFormat::Json | WireFormat::CompactJson);
            assert_eq!(json, value.to_ascii_lowercase().contains("json"), "{value}");
        }
    }
    let _ = (request_format(Some(&value)), accepts_gzip(Some(&value)));
}

/// Checks a body with `Content-Encoding: gzip`.
pub fn gzip(bytes: &[u8]) {
    const MAX_BYTES: usize = 4096;
    if let Ok(Some(decompressed)) = gunzip(bytes, MAX_BYTES) {
        assert!(decompressed.len() <= MAX_BYTES, "{} bytes", decompressed.len());
        assert_eq!(gunzip(bytes, decompressed.len()).expect("decompressed above"), Some(decompressed));
    }
}

/// Builds a registration with fixed timestamps for an accepted instance.
fn registration(instance: Instance, last_dirty_ms: Option<i64>) -> Registration {
    Registration {
        status: instance.status,
        overridden: Some(instance.overridden_status).filter(|status| *status != Status::Unknown),
        reported: None,
        drained: false,
        override_origin: None,
        client_dirty_ms: None,
        lost_address: false,
        last_dirty_ms: last_dirty_ms.unwrap_or(1),
        last_updated_ms: 2,
        action: Change::Added,
        lease: Lease {
            duration_ms: u64::from(instance.duration_secs) * 1000,
            registered_ms: 3,
            renewed_ms: 4,
            evicted_ms: 0,
            service_up_ms: 5,
            renew_seq: 1,
            heartbeat: None,
            has_returned: false,
            had_renewed: false,
            mark: None,
            is_direct: false,
            owner: LeaseOwner::Client,
        },
        instance: instance.into(),
    }
}

fn encode(format: WireFormat, registration: &Registration) -> String {
    String::from_utf8(instance_document(format, registration)).expect("encoded output is UTF-8")
}

fn decode(format: RequestFormat, text: &str, app: &str) -> Result<ValidatedInstance, String> {
    let document = decode_document(format, text.as_bytes()).map_err(|error| error.to_string())?;
    document.into_registration(app).map_err(|error| error.to_string())
}

fn assert_compact_formats_are_well_formed(registration: &Registration) {
    let mut json = Vec::new();
    instance_fragment(WireFormat::CompactJson, registration, &mut json);
    serde_json::from_slice::<Value>(&json).unwrap_or_else(|error| panic!("{error} in compact JSON"));
    let xml = application_document(
        WireFormat::CompactXml,
        &registration.instance.decode().app,
        [registration].into_iter(),
    );
    let xml = String::from_utf8(xml).expect("encoded output is UTF-8");
    roxmltree::Document::parse(&xml).unwrap_or_else(|error| panic!("{error}: {xml}"));
}

/// Returns `text` as it is after an XML round trip.
fn sanitize_for_xml(text: &str) -> String {
    let sanitize_for_xml = |character| match character {
        '\t' | '\n' | '\r' => character,
        '\0'..='\u{1f}' | '\u{fffe}' | '\u{ffff}' => '\u{fffd}',
        _ => character,
    };
    text.chars().map(sanitize_for_xml).collect()
}

/// Applies [`sanitize_for_xml`] to every string value in a JSON tree, leaving keys unchanged.
fn sanitize_tree_for_xml(tree: Value) -> Value {
    match tree {
        Value::String(text) => Value::String(sanitize_for_xml(&text)),
        Value::Array(list) => list.into_iter().map(sanitize_tree_for_xml).collect(),
        Value::Object(members) => {
            members.into_iter().map(|(name, member)| (name, sanitize_tree_for_xml(member))).collect()
        }
        other => other,
    }
}

/// Asserts that the canonical path built from a path's names routes to the same target.
fn assert_canonical_path_matches(method: &Method, path: &str) {
    let Some((route, names)) = resolve_route(method, path) else { return };
    let mut remaining = names.iter();
    let mut canonical = String::new();
    for segment in route.split('/').skip(1) {
        canonical.push('/');
        if !segment.starts_with('{') {
            canonical.push_str(segment);
            continue;
        }
        // A segment such as `;a=b` has an empty name, which has no canonical path.
        let Some(name) = remaining.next().filter(|name| !name.is_empty()) else { return };
        canonical.extend(utf8_percent_encode(name, NON_ALPHANUMERIC));
    }
    // Encoding can make a path too long for a URI.
    if canonical.len() < usize::from(u16::MAX) {
        assert_eq!(resolve_route(method, &canonical), Some((route, names)), "{canonical}");
    }
}
