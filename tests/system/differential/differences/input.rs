//! Known differences in input validation.

use rs_registry_testkit::normalize::REASON;
use serde_json::json;

use super::super::action::{Action, BodyForm, DirtyTimestamp, ReadEndpoint};
use super::{StepComparison, SyncState, is_status};

const CANNOT_PARSE: &str = "{\"error\": \"cannot parse request body\"}";
const CANNOT_PARSE_XML: &str = "<error><message>cannot parse request body</message></error>";

pub fn lenient_fields(case: &mut StepComparison<'_>) -> SyncState {
    let Action::Register { document, body, .. } = &case.step.action else { return SyncState::InSync };
    if !matches!(body, BodyForm::Json | BodyForm::JsonWithCharset) || !document.needs_lenient_parser() {
        return SyncState::InSync;
    }
    expect_accepted(case)
}

pub fn missing_envelope(case: &mut StepComparison<'_>) -> SyncState {
    match &case.step.action {
        Action::Register { body: BodyForm::JsonUnwrapped, document, .. } if document.has_port() => {
            expect_accepted(case)
        }
        _ => SyncState::InSync,
    }
}

pub fn gzipped_body(case: &mut StepComparison<'_>) -> SyncState {
    match case.step.action {
        Action::Register { body: BodyForm::JsonGzipped, .. } => expect_accepted(case),
        _ => SyncState::InSync,
    }
}

/// Expects rs-registry to accept a registration that Eureka rejected.
fn expect_accepted(case: &mut StepComparison<'_>) -> SyncState {
    if case.status() != 400 {
        return SyncState::InSync;
    }
    case.expect_empty(204);
    SyncState::Diverged
}

pub fn amazon_info_without_metadata(case: &mut StepComparison<'_>) -> SyncState {
    let Action::Register { document, body, .. } = &case.step.action else { return SyncState::InSync };
    let in_json = matches!(body, BodyForm::Json | BodyForm::JsonWithCharset);
    if !in_json || !document.drops_next_field(case.step.target) || case.status() == 406 {
        return SyncState::InSync;
    }
    let eureka_accepted = case.status() == 204;
    case.expect_response(400, "application/json", json!(CANNOT_PARSE));
    if eureka_accepted { SyncState::Diverged } else { SyncState::InSync }
}

pub fn slash_in_path(case: &mut StepComparison<'_>) -> SyncState {
    let target = case.step.target;
    let Action::Read { endpoint: ReadEndpoint::Instance | ReadEndpoint::InstanceById } = case.step.action
    else {
        return SyncState::InSync;
    };
    if target.is_path_safe() || case.status() != 400 {
        return SyncState::InSync;
    }
    let media_type = match case.step.options.accept {
        Some("text/plain") => {
            case.expect_empty(406);
            return SyncState::InSync;
        }
        Some(accept_header) if accept_header.contains("json") => "application/json",
        _ => "application/xml",
    };
    match case.reference_instance(media_type, target.app(), &target.id()) {
        Some(instance) => case.expect_response(200, media_type, json!({"instance": instance})),
        None => case.expect_empty(404),
    }
    SyncState::InSync
}

pub fn null_body(case: &mut StepComparison<'_>) -> SyncState {
    if matches!(case.step.action, Action::Register { body: BodyForm::Null, .. }) && case.status() == 500 {
        case.expect_response(400, "application/json", json!(CANNOT_PARSE));
    }
    SyncState::InSync
}

/// Expects an additional `reason` in a parse error's body, but ignores its text.
pub fn reason(case: &mut StepComparison<'_>) -> SyncState {
    for (error_body, end) in [(CANNOT_PARSE, "}"), (CANNOT_PARSE_XML, "</error>")] {
        if case.expected["body"] == error_body {
            let error_body = error_body.trim_end_matches(end);
            let reason = match end {
                "}" => format!(", \"reason\": \"{REASON}\""),
                _ => format!("<reason>{REASON}</reason>"),
            };
            case.expected["body"] = json!(format!("{error_body}{reason}{end}"));
        }
    }
    SyncState::InSync
}

pub fn json_error_with_charset(case: &mut StepComparison<'_>) -> SyncState {
    let is_xml_parse_error = case.status() == 400 && case.expected["body"] == CANNOT_PARSE_XML;
    if is_xml_parse_error
        && matches!(case.step.action, Action::Register { body: BodyForm::JsonWithCharset, .. })
    {
        case.expected["body"] = json!(CANNOT_PARSE);
    }
    SyncState::InSync
}

pub fn bad_parameter(case: &mut StepComparison<'_>) -> SyncState {
    let is_valid = |word: &Option<&str>| word.is_none_or(is_status);
    let eureka_failed = case.status() == 500;
    // Eureka applies the status change before validating the other parameters.
    let (state_params, statuses_are_valid, diverged) = match &case.step.action {
        Action::Renew { state_params, overridden, replicated, .. } => {
            (state_params, !replicated || is_valid(overridden), case.memory.has_adopted(case.step.target))
        }
        Action::SetStatus { value, state_params, .. } => {
            (state_params, value.is_some() && is_valid(value), eureka_failed && is_valid(value))
        }
        Action::RemoveStatus { value, state_params, .. } => {
            (state_params, is_valid(value), eureka_failed && is_valid(value))
        }
        _ => return SyncState::InSync,
    };
    let timestamp_is_valid = !matches!(state_params.dirty, Some(DirtyTimestamp::NonNumeric(_)));
    if case.status() == 406 || (statuses_are_valid && timestamp_is_valid) {
        return SyncState::InSync;
    }
    case.expect_response(400, "text/plain", json!(REASON));
    if diverged { SyncState::Diverged } else { SyncState::InSync }
}

pub fn malformed_batch(case: &mut StepComparison<'_>) -> SyncState {
    if matches!(case.step.action, Action::MalformedBatch { .. }) && case.status() == 500 {
        case.expect_response(400, "application/json", json!(CANNOT_PARSE));
    }
    SyncState::InSync
}
