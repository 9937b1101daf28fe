//! Known differences in XML. Eureka's output is sometimes not well-formed.

use rs_registry_testkit::Request;
use serde_json::{Value, json};

use super::super::action::Action;
use super::super::step::{JSON, RequestOptions};
use super::super::target::LetterCase;
use super::{StepComparison, SyncState};

/// Characters in generated documents that are illegal in XML.
const ILLEGAL_XML_CHARS: [char; 2] = ['\u{1}', '\u{ffff}'];

pub fn empty_key(case: &mut StepComparison<'_>) -> SyncState {
    repair(case, with_empty_keys_named)
}

pub fn illegal_characters(case: &mut StepComparison<'_>) -> SyncState {
    if is_missing_compact_xml(case) {
        let mut read = case.step.clone();
        read.options = RequestOptions { accept: JSON.accept, gzip: false, ..read.options };
        let compact = (case.query_reference)(&read.request());
        let document = as_xml(&compact["body"]);
        if compact["status"] == 200 && document.to_string().contains('\u{fffd}') {
            case.expect_response(200, "application/xml", document);
            case.expected["coding"] = case.actual["coding"].clone();
        }
    }
    repair(case, with_references_replaced)
}

/// Whether the request was for compact XML and Eureka returned nothing.
fn is_missing_compact_xml(case: &StepComparison<'_>) -> bool {
    let manner = &case.step.options;
    let is_compact = manner.eureka_accept.is_some_and(|accept| accept.eq_ignore_ascii_case("compact"));
    let is_read = matches!(case.step.action, Action::Read { endpoint } if !endpoint.is_instance());
    let is_empty_response = case.status() == 404 || (case.status() == 200 && case.reference.body.is_empty());
    is_compact && is_read && !case.accepts_json() && is_empty_response
}

/// Converts a compact JSON document to the equivalent normalized XML tree.
fn as_xml(json: &Value) -> Value {
    match json {
        Value::Object(members) => {
            Value::Object(members.iter().map(|(name, member)| (name.clone(), as_xml(member))).collect())
        }
        Value::Array(members) => Value::Array(members.iter().map(as_xml).collect()),
        Value::String(text) => {
            json!(text.strip_prefix("number ").unwrap_or(text).replace(ILLEGAL_XML_CHARS, "\u{fffd}"))
        }
        other => json!(other.to_string()),
    }
}

/// Applies one repair to malformed XML. Later rules fix any remaining errors.
fn repair(case: &mut StepComparison<'_>, repair: impl Fn(&str) -> String) -> SyncState {
    if case.expected["type"] == "application/xml"
        && let Some(text) = case.expected["body"].as_str()
    {
        let repaired = repair(text);
        if repaired != text {
            case.expected = case.normalize_reference_as("application/xml", &repaired);
        }
    }
    SyncState::InSync
}

/// Applies every XML repair.
pub fn repaired(xml: &str) -> String {
    with_references_replaced(&with_empty_keys_named(xml))
}

fn with_empty_keys_named(xml: &str) -> String {
    xml.replace("<>", "<_>").replace("</>", "</_>")
}

fn with_references_replaced(xml: &str) -> String {
    ILLEGAL_XML_CHARS.iter().fold(xml.to_owned(), |xml, character| {
        xml.replace(&format!("&#x{:x};", u32::from(*character)), "\u{fffd}")
    })
}

pub fn v1_status(case: &mut StepComparison<'_>) -> SyncState {
    let xml_status = &case.expected["body"]["instance"]["status"];
    if case.expected["type"] != "application/xml" || xml_status != "DOWN" || case.accepts_json() {
        return SyncState::InSync;
    }
    let json_instance = case.refetch_as_json();
    let instance = &mut case.expected["body"]["instance"];
    // If two instances share an ID, the expected one may be the other instance, taken from a listing.
    if let status @ Value::String(_) = &json_instance["status"]
        && json_instance["app"] == instance["app"]
    {
        instance["status"] = status.clone();
    }
    SyncState::InSync
}

impl StepComparison<'_> {
    /// Fetches the same instance from Eureka as JSON.
    fn refetch_as_json(&mut self) -> Value {
        let path = match self.step.action {
            Action::Read { .. } => self.step.request().path().to_owned(),
            _ => format!("/eureka/apps/{}", self.step.target.segments(LetterCase::AsIs)),
        };
        let response = (self.query_reference)(&Request::get(&path).accept_json());
        response["body"]["instance"].clone()
    }
}
