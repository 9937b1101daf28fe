//! Turns a captured entry into events. This is a pure function, and the only place where text enters the history, so
//! it redacts secrets.

use rs_registry_api::readers::{DRAIN_INTERRUPTED_REASON, DRAIN_TIMED_OUT_REASON};
use rs_registry_core::command::ClusterEvent;
use rs_registry_core::registry::ProbeMark;
use rs_registry_core::registry::{
    AlertUpdate, Change, ChangeCause, EncodedInstance, InstanceKey, Notification, Registration, Status,
    redact_text,
};

use super::capture::{AlertAction, Capture, Occurrence};
use super::fields::{diff_registrations, truncate};
use super::message::{self, Event, EventKind, InstanceDiff};
use super::{AppliedPosition, ORDINAL_BITS};
use crate::changes::InstanceCounts;

pub(super) fn events(position: AppliedPosition, capture: Capture) -> Vec<Event> {
    // The entries that bootstrap a cluster precede its first timestamp.
    if position.at_ms == 0 {
        return Vec::new();
    }
    let Capture { occurrences, mut counts, .. } = capture;
    let mut events = Vec::with_capacity(occurrences.len());
    // Only the counts after the whole entry are known, so undo its changes from last to first.
    for (occurrence, author) in occurrences.iter().rev() {
        let (before, after) = instance_change(occurrence)
            .and_then(|(key, old, new)| {
                let counts = counts.get_mut(&key.app)?;
                let after = counts_message(*counts);
                counts.replace(new, old);
                Some((counts_message(*counts), after))
            })
            .unzip();
        let Some(mut event) = event(occurrence, position.at_ms) else { continue };
        if let Some(author) = author {
            event.reason = redact_text(&author.reason).into_owned();
            if !author.user.is_empty() {
                event.who = author.user.to_string();
            }
        }
        if is_incomplete_drain(&event) {
            event.kind = EventKind::TakenOut.into();
        }
        events.push(Event { at_ms: position.at_ms, before, after, ..event });
    }
    events.reverse();
    for (ordinal, event) in (0_u64..).zip(&mut events) {
        event.seq = (position.index << ORDINAL_BITS) + ordinal.min((1 << ORDINAL_BITS) - 1);
    }
    events
}

/// Every drain ends with the same command, so only the reason shows that the instance may still receive calls.
fn is_incomplete_drain(event: &Event) -> bool {
    event.kind() == EventKind::Drained
        && matches!(event.reason.as_str(), DRAIN_TIMED_OUT_REASON | DRAIN_INTERRUPTED_REASON)
}

type InstanceChange<'c> = (&'c InstanceKey, Option<&'c Registration>, Option<&'c Registration>);

fn instance_change(occurrence: &Occurrence) -> Option<InstanceChange<'_>> {
    match occurrence {
        Occurrence::Change(Change::Put { key, previous, registration, .. }) => {
            Some((key, previous.as_deref(), Some(registration)))
        }
        Occurrence::Change(Change::Removed { key, previous, .. }) => Some((key, Some(previous), None)),
        Occurrence::Change(Change::Liveness { key, previous, registration }) => {
            Some((key, Some(previous), Some(registration)))
        }
        _ => None,
    }
}

fn counts_message(InstanceCounts { healthy, registered, .. }: InstanceCounts) -> message::InstanceCounts {
    let narrow = |count| u32::try_from(count).unwrap_or(u32::MAX);
    message::InstanceCounts { up: narrow(healthy), registered: narrow(registered) }
}

fn of_kind(kind: EventKind) -> Event {
    Event { kind: kind.into(), ..Event::default() }
}

fn event(occurrence: &Occurrence, at_ms: i64) -> Option<Event> {
    Some(match occurrence {
        Occurrence::Change(change) => return change_event(change, at_ms),
        Occurrence::AlertAction(action) => return alert_action(action, at_ms),
        Occurrence::Cleared(app) => {
            Event { app: app.to_string(), action: "cleared".to_owned(), ..of_kind(EventKind::AlertAction) }
        }
        Occurrence::Election => of_kind(EventKind::Leader),
        Occurrence::Cluster(event) => match *event {
            ClusterEvent::Elected { node_id } => {
                Event { node_id: Some(node_id), ..of_kind(EventKind::Leader) }
            }
            ClusterEvent::QuorumRestored { lost_ms } => {
                Event { quorum_lost_ms: Some(lost_ms.min(at_ms)), ..of_kind(EventKind::QuorumRestored) }
            }
            ClusterEvent::Reachability { node_id, is_reachable } => {
                Event { node_id: Some(node_id), is_reachable: Some(is_reachable), ..of_kind(EventKind::Node) }
            }
            ClusterEvent::MemberAction { action, node_id } => {
                Event { node_id, action: action.as_str().to_owned(), ..of_kind(EventKind::Membership) }
            }
        },
        Occurrence::Members(membership) => {
            let is_voter = |id: &u64| membership.voters.iter().any(|set| set.node_ids.contains(id));
            let (voters, learners) = membership.nodes.keys().copied().partition(is_voter);
            Event { members: Some(message::Members { voters, learners }), ..of_kind(EventKind::Membership) }
        }
    })
}

fn change_event(change: &Change, at_ms: i64) -> Option<Event> {
    Some(match change {
        Change::Put { key, registration, previous: None, .. } => {
            instance_event(EventKind::Registered, key, Some(registration))
        }
        Change::Put { key, registration, previous: Some(previous), cause } => {
            return update_event(key, previous, registration, *cause);
        }
        Change::Removed { key, previous, cause: ChangeCause::Expired, .. } => Event {
            last_heartbeat_ms: Some(previous.lease.heartbeat_ms()),
            reason: previous
                .lease
                .mark
                .filter(|mark| mark.is_crash())
                .map(ProbeMark::probe_result)
                .unwrap_or_default(),
            ..instance_event(EventKind::Expired, key, Some(previous))
        },
        Change::Removed { key, previous, .. } => instance_event(EventKind::Cancelled, key, Some(previous)),
        Change::Liveness { key, registration, .. } if registration.lease.is_overdue() => Event {
            last_heartbeat_ms: Some(registration.lease.heartbeat_ms().max(registration.lease.service_up_ms)),
            ..instance_event(EventKind::Overdue, key, Some(registration))
        },
        Change::Liveness { key, registration, previous } => Event {
            action: resumption(previous),
            ..instance_event(EventKind::HeartbeatsResumed, key, Some(registration))
        },
        Change::Renewed { key, .. } => instance_event(EventKind::Drained, key, None),
        Change::OperatorOverrideChanged { key, record } => {
            let status = record.as_ref().map(|it| it.status);
            Event {
                diff: Some(InstanceDiff { new_override: status.map(name), ..InstanceDiff::default() }),
                until_ms: record.as_ref().and_then(|it| it.origin.expires_ms),
                ..instance_event(override_kind(status), key, None)
            }
        }
        // Only its start and end are events, not the updates of its statistics.
        Change::SelfPreservation { scope, active } if active.is_none_or(|it| it.since_ms == at_ms) => Event {
            app: scope.application().map(ToString::to_string).unwrap_or_default(),
            preservation: active
                .map(|it| message::Preservation { overdue: it.stats.overdue, leases: it.stats.leases }),
            ..of_kind(EventKind::SelfPreservation)
        },
        Change::Alert(Some(alert)) => Event {
            action: alert.transition.as_str().to_owned(),
            ..alert_event(EventKind::Alert, &alert.key, Some(&alert.notification))
        },
        _ => return None,
    })
}

/// While an application is failing, a new process counts as overdue until its first heartbeat.
fn resumption(previous: &Registration) -> String {
    if previous.lease.has_timed_out() { String::new() } else { "first".to_owned() }
}

fn name(status: Status) -> String {
    status.as_str().to_owned()
}

fn override_kind(status: Option<Status>) -> EventKind {
    match status {
        Some(Status::OutOfService) => EventKind::TakenOut,
        Some(_) => EventKind::Overridden,
        None => EventKind::PutBack,
    }
}

fn instance_event(kind: EventKind, key: &InstanceKey, registration: Option<&Registration>) -> Event {
    let instance = registration.map(|registration| &registration.instance);
    let text = |text: Option<&str>| truncate(&redact_text(text.unwrap_or_default()));
    let mut event = Event {
        app: key.app.to_string(),
        id: key.id.to_string(),
        zone: text(instance.and_then(EncodedInstance::zone)),
        version: text(instance.and_then(EncodedInstance::version)),
        ..of_kind(kind)
    };
    if kind == EventKind::Registered
        && let Some(registration) = registration
    {
        event.status = name(registration.served_status());
        let (ip_addr, port) = registration.instance.ip_addr_and_port();
        let host = text(Some(&ip_addr));
        event.address = match port {
            Some(port) if host.contains(':') => format!("[{host}]:{port}"),
            Some(port) => format!("{host}:{port}"),
            None => host,
        };
    }
    event
}

fn update_event(
    key: &InstanceKey,
    old: &Registration,
    new: &Registration,
    cause: ChangeCause,
) -> Option<Event> {
    let (fields, is_reregistration) =
        (diff_registrations(old, new), matches!(cause, ChangeCause::Registered(_)));
    let is_replaced =
        matches!(cause, ChangeCause::StatusSet(_)) && old.override_origin != new.override_origin;
    let is_override = old.overridden != new.overridden || is_replaced;
    let new_mark = new.effective_mark().filter(|mark| old.effective_mark() != Some(*mark));
    let is_newly_marked = new_mark.is_some();
    let kind = match &fields[..] {
        _ if is_override => override_kind(new.overridden),
        _ if old.served_status() != new.served_status() || is_newly_marked => EventKind::Status,
        [] if old.lease.is_overdue() && !new.lease.is_overdue() => EventKind::HeartbeatsResumed,
        [] if is_reregistration => EventKind::RegisteredAgain,
        [] => return None,
        fields if fields.iter().all(|field| field.is_metadata) => EventKind::Metadata,
        _ => EventKind::Document,
    };
    let diff = InstanceDiff {
        old_status: name(old.served_status()),
        new_status: name(new.served_status()),
        old_override: old.overridden.map(name),
        new_override: new.overridden.map(name),
        is_reregistration,
        is_another_document: old.instance != new.instance,
        fields,
    };
    let until_ms = new.override_origin.as_ref().and_then(|it| it.expires_ms).filter(|_| is_override);
    let reason = new_mark.map(|mark| mark.to_string()).unwrap_or_default();
    let has_crashed = new_mark.is_some_and(ProbeMark::is_crash);
    let last_heartbeat_ms = has_crashed.then(|| new.lease.heartbeat_ms().max(new.lease.service_up_ms));
    Some(Event {
        action: if kind == EventKind::HeartbeatsResumed { resumption(old) } else { String::new() },
        diff: Some(diff),
        until_ms,
        reason,
        last_heartbeat_ms,
        ..instance_event(kind, key, Some(new))
    })
}

fn alert_event(kind: EventKind, key: &str, notification: Option<&Notification>) -> Event {
    let alert = notification.map_or_else(message::Alert::default, |it| message::Alert {
        key: String::new(),
        kind: it.kind.clone(),
        severity: it.severity.as_str().to_owned(),
        summary: redact_text(&it.summary).into_owned(),
        since_ms: it.since_ms,
    });
    let label = |name: &str| notification.and_then(|it| it.labels.get(name)).cloned().unwrap_or_default();
    Event {
        app: notification.and_then(Notification::application).unwrap_or_default().to_owned(),
        zone: label("zone"),
        alert: Some(message::Alert { key: redact_text(key).into_owned(), ..alert }),
        ..of_kind(kind)
    }
}

/// `None` if the action changed nothing.
fn alert_action(AlertAction { key, update, record }: &AlertAction, at_ms: i64) -> Option<Event> {
    let record = record.as_deref();
    let mut event = alert_event(EventKind::AlertAction, key, record.and_then(|it| it.notification.as_ref()));
    let mut app = record.and_then(|it| it.application.clone());
    let action = match update {
        AlertUpdate::Acknowledge { who: Some(who) } => {
            event.who.clone_from(who);
            "acknowledged"
        }
        AlertUpdate::Acknowledge { who: None } if record?.acknowledgment.is_some() => "unacknowledged",
        AlertUpdate::Silence { duration_ms, application, .. } => {
            event.until_ms = Some(at_ms.saturating_add_unsigned(*duration_ms));
            app.clone_from(application);
            "silenced"
        }
        AlertUpdate::Unsilence { id }
            if record?.silences.iter().any(|silence| id.is_none_or(|id| id == silence.since_ms)) =>
        {
            "unsilenced"
        }
        AlertUpdate::ExpireSilence if record?.has_expired_silence(at_ms) => "silence_expired",
        _ => return None,
    };
    Some(Event { action: action.to_owned(), app: app.unwrap_or(event.app), ..event })
}
