//! The details of one instance, with its recent events.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use rs_registry_api::changes::{InstanceEvent, InstanceHistory};
use rs_registry_api::instances::{InstanceDetail, LeaseDetail};
use rs_registry_core::eureka::{WireFormat, instance_document};
use rs_registry_core::registry::{
    Instance, InstanceKey, InstanceSummary, LeaseOwner, OverrideLifetime, Port, Registration,
};
use rs_registry_core::view::{AppView, View};

use super::changes::{api_diff, api_gaps, author_and_reason, non_empty};
use super::metadata_counts::count_metadata;
use crate::history::message::{Event, EventKind};
use crate::history::{EventRange, HistoryReader};
use crate::leases::timeline::HealthClock;

/// Maximum number of recent events listed per instance.
const MAX_EVENTS: usize = 16;

/// Returns `None` if the instance is not registered. `owner` must come from the registry, because views do
/// not track lease ownership.
pub(crate) fn detail(
    view: &View,
    key: &InstanceKey,
    owner: Option<LeaseOwner>,
    clock: HealthClock,
    history: InstanceHistory,
) -> Option<InstanceDetail> {
    let app = view.application(&key.app)?;
    let instance_view = app.instance(key.id.as_str())?;
    let mut registration = instance_view.registration().redacted();
    registration.lease.renewed_ms = instance_view.renewed_ms();
    let detail = base_detail(key, &registration, owner, clock.lifetime_ms(instance_view));
    Some(InstanceDetail {
        now_ms: Some(clock.now_ms),
        health: Some(clock.health(instance_view)),
        override_expires_ms: registration.override_origin.as_ref().and_then(|origin| origin.expires_ms),
        override_ends_with: registration.override_origin.as_ref().map(|origin| match origin.lifetime {
            OverrideLifetime::UntilRemoved => "removal".into(),
            OverrideLifetime::UntilProcessExit if !instance_view.is_drained() => "exit".into(),
            _ => "registration".into(),
        }),
        usual: usual(app, &registration.instance.decode()),
        history: Some(history),
        ..detail
    })
}

/// Describes an instance at the time of a change, without live fields or history. Secrets are not redacted.
pub(crate) fn detail_at_change(
    key: &InstanceKey,
    registration: &Registration,
    lifetime_ms: u64,
) -> InstanceDetail {
    base_detail(key, registration, Some(registration.lease.owner), lifetime_ms)
}

fn base_detail(
    key: &InstanceKey,
    registration: &Registration,
    owner: Option<LeaseOwner>,
    lifetime_ms: u64,
) -> InstanceDetail {
    let instance = registration.instance.decode();
    let metadata = instance.metadata.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    let origin = registration.override_origin.as_deref();
    let (overridden_by, override_reason) =
        origin.map(|origin| author_and_reason(&origin.author)).unwrap_or_default();
    InstanceDetail {
        app: key.app.to_string(),
        id: key.id.to_string(),
        now_ms: None,
        status: registration.served_status().as_str().into(),
        health: None,
        mark: registration.effective_mark().map(|mark| mark.to_string()),
        overridden: registration.overridden.map(|status| status.as_str().into()),
        overridden_since_ms: origin.map(|origin| origin.since_ms),
        overridden_by,
        override_reason,
        override_expires_ms: None,
        override_ends_with: None,
        lease: lease(registration, owner, lifetime_ms),
        probe: None,
        health_check: None,
        updated_ms: registration.last_updated_ms,
        last_dirty_ms: registration.last_dirty_ms,
        facts: facts(&instance, registration.instance.summary()),
        links: links(&instance),
        metadata: metadata.collect(),
        usual: BTreeMap::new(),
        history: None,
        document: serde_json::from_slice(&instance_document(WireFormat::Json, registration)).ok(),
    }
}

/// Returns the majority value of each metadata key on which `instance` differs from the majority. `None`
/// means that most instances lack the key.
fn usual(app: &AppView, instance: &Instance) -> BTreeMap<String, Option<String>> {
    let is_majority = |count: usize| count * 2 > app.instance_count();
    let mut usual = BTreeMap::new();
    for (name, counts) in count_metadata(app) {
        let instance_value = instance.metadata.get(name);
        let majority_value =
            counts.by_value.iter().find(|(_, count)| is_majority(**count)).map(|(value, _)| &**value);
        let without_key = app.instance_count().saturating_sub(counts.instances);
        if majority_value.is_some_and(|majority_value| instance_value != Some(majority_value)) {
            usual.insert(name.to_owned(), majority_value.map(str::to_owned));
        } else if instance_value.is_some() && is_majority(without_key) {
            usual.insert(name.to_owned(), None);
        }
    }
    usual
}

fn lease(registration: &Registration, owner: Option<LeaseOwner>, lifetime_ms: u64) -> LeaseDetail {
    let (lease, terms) = (&registration.lease, registration.lease_terms());
    let owner = owner.and_then(|owner| match owner {
        LeaseOwner::Client | LeaseOwner::MigratedClient => Some("client"),
        LeaseOwner::Peer => Some("eureka_server"),
        LeaseOwner::Import => Some("import"),
        LeaseOwner::Expired => None,
    });
    LeaseDetail {
        owner: owner.map(Cow::Borrowed),
        duration_ms: registration.declared_terms().duration_ms,
        effective_duration_ms: lifetime_ms,
        overdue_after_ms: terms.overdue_after_ms(),
        renewal_interval_ms: terms.interval_ms,
        registered_ms: lease.registered_ms,
        renewed_ms: lease.renewed_ms,
        hold: None,
        heartbeat: None,
        removal: None,
        up_since_ms: Some(lease.service_up_ms).filter(|ms| *ms > 0),
    }
}

fn facts(instance: &Instance, summary: InstanceSummary<'_>) -> Vec<(Cow<'static, str>, String)> {
    let port = |port: Port| port.enabled.then(|| port.number.to_string());
    let text = |text: &Option<Box<str>>| text.as_deref().map(str::to_owned);
    let facts = [
        ("Host", Some(instance.host_name.to_string())),
        ("Address", Some(instance.ip_addr.to_string())),
        ("Port", port(instance.port)),
        ("Secure port", port(instance.secure_port)),
        ("VIP", text(&instance.vip_address)),
        ("Secure VIP", text(&instance.secure_vip_address)),
        ("Zone", summary.zone.map(str::to_owned)),
        ("Application group", text(&instance.app_group_name)),
        ("Auto scaling group", text(&instance.asg_name)),
    ];
    let present = facts.into_iter().filter_map(|(name, value)| Some((Cow::Borrowed(name), value?)));
    present.filter(|(_, value)| !value.is_empty()).collect()
}

fn links(instance: &Instance) -> Vec<(Cow<'static, str>, String)> {
    let links = [
        ("Home page", &instance.home_page_url),
        ("Status page", &instance.status_page_url),
        ("Health check", &instance.health_check_url),
        ("Secure health check", &instance.secure_health_check_url),
    ];
    let present =
        links.into_iter().filter_map(|(name, url)| Some((Cow::Borrowed(name), url.as_deref()?.to_owned())));
    present.filter(|(_, url)| !url.is_empty()).collect()
}

/// Lists an instance's newest events, except its first registration. `history` is `None` if it is disabled.
pub(crate) fn instance_history(
    history: Option<HistoryReader>,
    key: &InstanceKey,
    now_ms: i64,
) -> InstanceHistory {
    let Some(mut history) = history else {
        return InstanceHistory { since_ms: now_ms, ..InstanceHistory::default() };
    };
    let (mut events, mut more) = (Vec::new(), 0);
    let mut starts_with_registration = false;
    history.read(EventRange { app: Some(key.app.as_str()), ..EventRange::ALL }, |event| {
        if event.id == key.id.as_str()
            && let Some(listed) = instance_event(&event)
        {
            starts_with_registration = event.kind() == EventKind::Registered;
            if events.len() < MAX_EVENTS {
                events.push(listed);
            } else {
                more += 1;
            }
        }
        ControlFlow::Continue(())
    });
    if starts_with_registration && more > 0 {
        more -= 1;
    } else if starts_with_registration {
        events.pop();
    }
    InstanceHistory { since_ms: history.since_ms(), events, more, gaps: api_gaps(history.gaps(0, now_ms)) }
}

fn instance_event(event: &Event) -> Option<InstanceEvent> {
    let diff = event.diff.as_ref().filter(|diff| !diff.new_status.is_empty());
    let what = match event.kind() {
        EventKind::Registered => "registered",
        EventKind::Drained => "drained",
        EventKind::TakenOut if event.diff.is_none() => "drain_failed",
        EventKind::Expired => "expired",
        EventKind::Cancelled => "cancelled",
        _ if diff?.is_reregistration => "registered_again",
        _ => "changed",
    };
    Some(InstanceEvent {
        at_ms: event.at_ms,
        what: what.to_owned(),
        who: non_empty(&event.who),
        reason: non_empty(&event.reason),
        is_another_document: diff.map(|diff| diff.is_another_document),
        diff: diff.map(api_diff).unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::{Origin, Registry};
    use rs_registry_testkit::arbitrary::{key_of, plain_registration};
    use serde_json::json;

    use super::*;

    #[test]
    fn overdue_instance_is_reported_as_overdue() {
        let (mut registry, key) = (Registry::default(), key_of("A", "1"));
        registry.register(
            key.clone(),
            plain_registration(&key).instance,
            None,
            Origin::Client,
            &mut Vec::new(),
        );
        let view = View::from_registry(&registry, 1);
        let health_at = |now_ms| {
            let clock = HealthClock::new(now_ms, Some(0));
            let detail =
                detail(&view, &key, None, clock, InstanceHistory::default()).expect("instance should exist");
            json!(detail)["standing"].clone()
        };
        assert_eq!((health_at(60_000), health_at(60_001)), (json!("UP"), json!("SILENT")));
    }
}
