//! Known differences in the precedence given to a client's own registration.

use serde_json::Value;

use super::super::action::Action;
use super::super::target::Target;
use super::replication::{accept_remaining_items, key};
use super::{StepComparison, SyncState};

/// Eureka ignores a registration older than the stored one. Searches by host name, because the instance may
/// have a generated ID.
pub fn older_registration(case: &mut StepComparison<'_>) -> SyncState {
    let Action::Register { document, replicated: false, .. } = &case.step.action else {
        return SyncState::InSync;
    };
    let (Some(sent_ms), 204) = (document.dirty_ms(), case.status()) else { return SyncState::InSync };
    let target = case.step.target;
    let retained_previous = |instance: &Value| {
        let stored_ms = instance["lastDirtyTimestamp"].as_str().map(str::parse::<i64>);
        // A masked server timestamp is not numeric. It is later than any timestamp that clients send.
        instance["hostName"] == target.host_name()
            && stored_ms.is_some_and(|stored| stored.map_or(true, |stored_ms| stored_ms > sent_ms))
    };
    match case.reference_instances("application/json", target.app()) {
        Value::Object(instances) if instances.values().any(retained_previous) => SyncState::Diverged,
        _ => SyncState::InSync,
    }
}

/// On re-registration, Eureka retains the previous status and any override from the previous document.
pub fn last_registration(case: &mut StepComparison<'_>) -> SyncState {
    let Action::Register { document, replicated: false, .. } = &case.step.action else {
        return SyncState::InSync;
    };
    if case.status() != 204 {
        return SyncState::InSync;
    }
    let target = case.step.target;
    let (status, overridden) = (document.status(), document.overridden_status(target));
    let was_self_overridden = !case.memory.self_overridden.insert(key(target));
    if overridden == "UNKNOWN" {
        case.memory.self_overridden.remove(&key(target));
    }
    let differs = |instance: &Value| {
        let is_overridden = instance["overriddenStatus"] != "UNKNOWN";
        let is_sticky_status = ["UP", "OUT_OF_SERVICE"].contains(&status.as_str()) && !is_overridden;
        let keeps_status = is_sticky_status && instance["status"] != status.as_str();
        let keeps_override = was_self_overridden && instance["overriddenStatus"] != overridden.as_str();
        instance["hostName"] == target.host_name() && (keeps_status || keeps_override)
    };
    match case.reference_instances("application/json", target.app()) {
        Value::Object(instances) if instances.values().any(differs) => SyncState::Diverged,
        _ => SyncState::InSync,
    }
}

/// Eureka ignores an override that equals the instance's current status.
pub fn redundant_override(case: &mut StepComparison<'_>) -> SyncState {
    let is_ignored = |case: &mut StepComparison<'_>, target: Target, value: &str| {
        let listed = case.reference_instance("application/json", target.app(), &target.id());
        // An UNKNOWN override looks like none, but Eureka marks the instance as modified if it sets one.
        let has_override = |instance: &Value| {
            instance["overriddenStatus"] == value
                && (value != "UNKNOWN" || instance["actionType"] == "MODIFIED")
        };
        value != "UP"
            && listed.is_some_and(|instance| instance["status"] == value && !has_override(&instance))
    };
    match &case.step.action {
        Action::SetStatus { value: Some(value), .. }
            if case.status() == 200 && is_ignored(case, case.step.target, value) =>
        {
            SyncState::Diverged
        }
        Action::Batch { items } if case.status() == 200 => {
            let targets = case.step.targets.clone();
            let set =
                items.iter().zip(&targets).enumerate().filter(|(_, (item, _))| item.action == "StatusUpdate");
            for (index, (item, target)) in set {
                if item.status.is_some_and(|value| is_ignored(case, *target, value)) {
                    accept_remaining_items(case, index, *target);
                    return SyncState::Diverged;
                }
            }
            SyncState::InSync
        }
        _ => SyncState::InSync,
    }
}

pub fn removed_override(case: &mut StepComparison<'_>) -> SyncState {
    if case.status() != 200 {
        return SyncState::InSync;
    }
    match &case.step.action {
        Action::RemoveStatus { value, .. } => {
            let target = case.step.target;
            let listed = case.reference_instance("application/json", target.app(), &target.id());
            if listed.is_some_and(|instance| instance["status"] == value.unwrap_or("UNKNOWN")) {
                SyncState::Diverged
            } else {
                SyncState::InSync
            }
        }
        Action::Batch { items } => {
            let removal =
                items.iter().position(|item| item.action == "DeleteStatusOverride" && item.dirty.is_some());
            let Some(index) = removal else { return SyncState::InSync };
            accept_remaining_items(case, index, case.step.targets[index]);
            SyncState::Diverged
        }
        _ => SyncState::InSync,
    }
}
