//! Known differences in the handling of replicated changes.

use serde_json::{Value, json};

use super::super::action::{Action, BatchItem, BodyForm};
use super::super::target::Target;
use super::{RuleState, StepComparison, SyncState, is_status};

impl RuleState {
    pub fn has_adopted(&self, target: Target) -> bool {
        self.adopted.contains(&key(target))
    }

    /// Records a change and its response status.
    fn record(&mut self, change: TrackedChange, target: Target, status: u64) {
        match (change, status) {
            (TrackedChange::AdoptingRenewal, 404) => self.adopted.insert(key(target)),
            (TrackedChange::Registration, 204) | (TrackedChange::Cancel, 200) => {
                self.adopted.remove(&key(target))
            }
            _ => false,
        };
    }
}

/// The changes that affect tracking of adopted overrides.
enum TrackedChange {
    AdoptingRenewal,
    Registration,
    Cancel,
}

pub fn key(target: Target) -> (String, String) {
    (target.app().to_uppercase(), target.id())
}

/// Accepts either `ADDED` or `MODIFIED` from the node. Clients treat them the same.
pub fn adopted_override(case: &mut StepComparison<'_>) -> SyncState {
    record_step(case);
    if !case.memory.adopted.is_empty() {
        let StepComparison { expected, actual, memory, .. } = case;
        mark_modified(&mut expected["body"], &actual["body"], memory);
    }
    SyncState::InSync
}

/// Does not track whether a request is still pending. If it is not, the sequence merely ends early.
pub fn late_registration(case: &mut StepComparison<'_>) -> SyncState {
    let Action::Batch { items } = &case.step.action else { return SyncState::InSync };
    let mut sync_state = SyncState::InSync;
    for (index, (item, target)) in items.iter().zip(&case.step.targets).enumerate() {
        let status = &case.expected["body"]["responseList"][index]["statusCode"];
        let requests = case.memory.requested.entry(key(*target)).or_default();
        let registered_ms = item.document.as_ref().and_then(|document| document.dirty_ms());
        match item.action {
            "Heartbeat" if *status == 404 => requests.extend(item.dirty.map(|dirty_ms| (dirty_ms, false))),
            "Cancel" => requests.iter_mut().for_each(|(_, is_canceled)| *is_canceled = true),
            "Register" if registered_ms.is_some_and(|dirty_ms| requests.contains(&(dirty_ms, true))) => {
                sync_state = SyncState::Diverged;
                accept_remaining_items(case, index + 1, *target);
            }
            _ => {}
        }
    }
    sync_state
}

/// Does not track whether the client has renewed since. If it has, the servers agree and the sequence merely
/// ends early.
pub fn late_cancellation(case: &mut StepComparison<'_>) -> SyncState {
    let (target, targets) = (case.step.target, &case.step.targets);
    match &case.step.action {
        Action::Register { replicated: true, .. } | Action::Renew { replicated: true, .. } => {
            case.memory.from_peers.insert(key(target));
        }
        Action::Register { replicated: false, .. } if case.memory.from_peers.contains(&key(target)) => {
            case.memory.moved.insert(key(target));
        }
        Action::Cancel { replicated: true } if case.memory.moved.contains(&key(target)) => {
            return SyncState::Diverged;
        }
        Action::Batch { items } => {
            let mut sync_state = SyncState::InSync;
            for (index, (item, target)) in items.iter().zip(targets).enumerate() {
                if item.action != "Cancel" {
                    case.memory.from_peers.insert(key(*target));
                } else if case.memory.moved.contains(&key(*target)) {
                    sync_state = SyncState::Diverged;
                    accept_remaining_items(case, index, *target);
                }
            }
            return sync_state;
        }
        _ => {}
    }
    SyncState::InSync
}

/// Accepts whatever the node returned for the batch items on `target`, starting at index `from`.
pub fn accept_remaining_items(case: &mut StepComparison<'_>, from: usize, target: Target) {
    for index in from..case.step.targets.len() {
        let path = format!("/body/responseList/{index}");
        if key(case.step.targets[index]) == key(target)
            && let (Some(expected), Some(actual)) =
                (case.expected.pointer_mut(&path), case.actual.pointer(&path))
        {
            *expected = actual.clone();
        }
    }
}

fn mark_modified(expected: &mut Value, actual: &Value, memory: &RuleState) {
    match (expected, actual) {
        (Value::Object(expected), Value::Object(actual)) => {
            let both = |action: &str, other: &str| {
                expected.get("actionType") == Some(&json!(action))
                    && actual.get("actionType") == Some(&json!(other))
            };
            if both("ADDED", "MODIFIED") && memory.adopted.contains(&key_of(actual)) {
                expected.insert("actionType".to_owned(), json!("MODIFIED"));
            }
            for (name, member) in expected.iter_mut().filter(|(name, _)| *name != "metadata") {
                if let Some(other) = actual.get(name) {
                    mark_modified(member, other, memory);
                }
            }
        }
        (Value::Array(expected), Value::Array(actual)) => {
            expected
                .iter_mut()
                .zip(actual)
                .for_each(|(expected, actual)| mark_modified(expected, actual, memory));
        }
        _ => {}
    }
}

fn key_of(instance: &serde_json::Map<String, Value>) -> (String, String) {
    let text = |value: Option<&Value>| {
        value.and_then(Value::as_str).filter(|text| !text.is_empty()).map(str::to_owned)
    };
    let amazon = instance.get("dataCenterInfo").and_then(|center| center.pointer("/metadata/instance-id"));
    let id =
        text(instance.get("instanceId")).or_else(|| text(amazon)).or_else(|| text(instance.get("hostName")));
    (text(instance.get("app")).unwrap_or_default(), id.unwrap_or_default())
}

fn record_step(case: &mut StepComparison<'_>) {
    let (target, status) = (case.step.target, case.status());
    match &case.step.action {
        Action::Renew { overridden: Some(_), replicated: true, .. } => {
            case.memory.record(TrackedChange::AdoptingRenewal, target, status);
        }
        Action::Register { document, body, .. }
            if document.registers_as_target(target, *body == BodyForm::Xml) =>
        {
            case.memory.record(TrackedChange::Registration, target, status);
        }
        Action::PutMetadata { .. } if status == 200 => {
            case.memory.record(TrackedChange::Registration, target, 204)
        }
        Action::Cancel { .. } => case.memory.record(TrackedChange::Cancel, target, status),
        Action::Batch { items } => {
            for (index, (item, target)) in items.iter().zip(&case.step.targets).enumerate() {
                let code = &case.expected["body"]["responseList"][index]["statusCode"];
                let change = match item.action {
                    "Heartbeat" if item.overridden.is_some() => TrackedChange::AdoptingRenewal,
                    "Cancel" => TrackedChange::Cancel,
                    // The response is 200 whether or not the change was applied.
                    _ => continue,
                };
                case.memory.record(change, *target, code.as_u64().unwrap_or_default());
            }
        }
        _ => {}
    }
}

pub fn removal_without_timestamp(case: &mut StepComparison<'_>) -> SyncState {
    let Action::Batch { items } = &case.step.action else { return SyncState::InSync };
    let [BatchItem { action: "DeleteStatusOverride", dirty: None, status, .. }] = items.as_slice() else {
        return SyncState::InSync;
    };
    if case.status() != 200 || !status.is_none_or(is_status) {
        return SyncState::InSync;
    }
    let target = case.step.targets[0];
    let code = if case.reference_instance("application/json", target.app(), &target.id()).is_some() {
        200
    } else {
        404
    };
    case.expected["body"]["responseList"][0]["statusCode"] = json!(code);
    SyncState::Diverged
}

pub fn unreadable_item(case: &mut StepComparison<'_>) -> SyncState {
    let Action::Batch { items } = &case.step.action else { return SyncState::InSync };
    let [BatchItem { document: Some(document), .. }] = items.as_slice() else { return SyncState::InSync };
    if case.status() == 400 && !document.is_parsable() {
        case.expect_response(200, "application/json", json!({"responseList": [{"statusCode": 500}]}));
    }
    SyncState::InSync
}

pub fn bad_override(case: &mut StepComparison<'_>) -> SyncState {
    let Action::Batch { items } = &case.step.action else { return SyncState::InSync };
    for (index, item) in items.iter().enumerate() {
        let is_bad = item.action == "Heartbeat" && !item.overridden.is_none_or(is_status);
        let code = case.expected.pointer_mut(&format!("/body/responseList/{index}/statusCode"));
        if let (true, Some(code)) = (is_bad, code)
            && *code == 500
        {
            *code = json!(404);
        }
    }
    SyncState::InSync
}

pub fn bad_status(case: &mut StepComparison<'_>) -> SyncState {
    let Action::Batch { items } = &case.step.action else { return SyncState::InSync };
    if case.status() != 200 {
        return SyncState::InSync;
    }
    for (index, item) in items.iter().enumerate() {
        let is_bad = match item.action {
            "StatusUpdate" => !item.status.is_some_and(is_status),
            "DeleteStatusOverride" => !item.status.is_none_or(is_status),
            _ => false,
        };
        if is_bad {
            case.expected["body"]["responseList"][index]["statusCode"] = json!(500);
        }
    }
    SyncState::InSync
}

/// Accepts the node's entity if a later item in the batch touches the same instance. Later reads verify it.
pub fn intermediate_entity(case: &mut StepComparison<'_>) -> SyncState {
    let Action::Batch { items } = &case.step.action else { return SyncState::InSync };
    for index in 0..items.len() {
        let touched_later = case.step.targets[index + 1..].contains(&case.step.targets[index]);
        let path = format!("/body/responseList/{index}/responseEntity");
        if let (true, Some(expected), Some(actual)) =
            (touched_later, case.expected.pointer_mut(&path), case.actual.pointer(&path))
        {
            *expected = actual.clone();
        }
    }
    SyncState::InSync
}
