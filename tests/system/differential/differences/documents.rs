//! Known differences in response formats.

use rs_registry_testkit::normalize::{REASON, REMOVED_FIRST};
use serde_json::{Value, json};

use super::super::action::{Action, ReadEndpoint};
use super::{StepComparison, SyncState, for_each_object};

/// The Java class that Eureka reports for empty metadata.
const EMPTY_MAP: &str = "java.util.Collections$EmptyMap";

pub fn mislabeled_content_type(case: &mut StepComparison<'_>) -> SyncState {
    let body = String::from_utf8_lossy(&case.reference.decoded().unwrap_or_default()).into_owned();
    let media_type = match body.chars().next() {
        Some('{') => "application/json",
        Some('<') => "application/xml",
        Some(_) if case.reference.status == 400 => {
            case.expected["type"] =
                json!(if case.accepts_json() { "application/json" } else { "application/xml" });
            return SyncState::InSync;
        }
        _ => return SyncState::InSync,
    };
    let content_type = case.reference.header("content-type").unwrap_or_default();
    if case.reference.status == 200 && content_type != media_type {
        case.expected = case.normalize_reference_as(media_type, &body);
    }
    SyncState::InSync
}

pub fn error_page(case: &mut StepComparison<'_>) -> SyncState {
    let status = case.reference.status;
    match status {
        404 | 405 | 406 | 500 => case.expect_empty(status),
        415 => case.expect_response(status, "text/plain", json!(REASON)),
        _ => {}
    }
    SyncState::InSync
}

pub fn leaked_getter(case: &mut StepComparison<'_>) -> SyncState {
    if let Some(applications) = case.expected.pointer_mut("/body/applications").and_then(Value::as_object_mut)
    {
        applications.remove("registeredApplicationsEmpty");
    }
    SyncState::InSync
}

pub fn ambiguous_instance_id(case: &mut StepComparison<'_>) -> SyncState {
    let app = |response: &Value| response["body"]["instance"]["app"].as_str().map(str::to_owned);
    let (Some(reference_app), Some(subject_app)) = (app(&case.expected), app(case.actual)) else {
        return SyncState::InSync;
    };
    let media_type = case.expected["type"].as_str().unwrap_or_default().to_owned();
    let by_id = matches!(case.step.action, Action::Read { endpoint: ReadEndpoint::InstanceById });
    if by_id && reference_app != subject_app {
        let listed = case.reference_instance(&media_type, &subject_app, &case.step.target.id());
        case.expect_response(200, &media_type, json!({"instance": listed}));
    }
    SyncState::InSync
}

pub fn negotiated_instance(case: &mut StepComparison<'_>) -> SyncState {
    let media_type = if case.accepts_json() { "application/json" } else { "application/xml" };
    let instance = &case.expected["body"]["instance"];
    if !instance.is_object() || case.expected["type"] == media_type {
        return SyncState::InSync;
    }
    let app = instance["app"].as_str().unwrap_or_default().to_owned();
    let id = case.step.target.id();
    let listed = case.reference_instance(media_type, &app, &id).unwrap_or_default();
    case.expect_response(case.reference.status, media_type, json!({"instance": listed}));
    SyncState::InSync
}

pub fn class_key(case: &mut StepComparison<'_>) -> SyncState {
    for_each_object(&mut case.expected["body"], &mut |members| {
        let Some(Value::Object(pairs)) = members.get_mut("metadata") else { return };
        let is_marker = pairs.get("@class").is_some_and(|class| class == EMPTY_MAP);
        let removed = [pairs.remove("_.0040class"), pairs.remove("@class")];
        if pairs.is_empty() && (is_marker || removed.iter().any(Option::is_some)) {
            pairs.insert("@class".to_owned(), json!(EMPTY_MAP));
        }
    });
    SyncState::InSync
}

pub fn removed_first(case: &mut StepComparison<'_>) -> SyncState {
    for_each_object(&mut case.expected["body"], &mut |members| {
        members.remove(REMOVED_FIRST);
    });
    SyncState::InSync
}

pub fn renewal_time(case: &mut StepComparison<'_>) -> SyncState {
    for_each_object(&mut case.expected["body"], &mut |members| {
        let Some(time) = members.get_mut("lastRenewalTimestamp") else { return };
        if let Some(prefix) = time.as_str().and_then(|text| text.strip_suffix("<later>")) {
            *time = json!(format!("{prefix}<clock>"));
        }
    });
    SyncState::InSync
}
