//! The details of one instance, with its recent events.

use std::collections::BTreeMap;

use rs_registry_core::eureka::{WireFormat, instance_document};
use rs_registry_core::registry::{
    Instance, InstanceKey, InstanceSummary, LeaseOwner, Port, Registration, Status,
};
use rs_registry_core::view::{AppView, View};
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::changes::{author_and_reason, difference_json};
use crate::dashboard::event_log::{EventKind, LoggedEvent};
use crate::health::scan::{InstanceHealth, LeaseClock};

#[derive(Debug, Serialize)]
pub(crate) struct InstanceDetail {
    app: String,
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    now_ms: Option<i64>,
    status: &'static str,
    /// Instance health, as shown in the instance list.
    #[serde(skip_serializing_if = "Option::is_none")]
    standing: Option<InstanceHealth>,
    overridden: Option<&'static str>,
    overridden_since_ms: Option<i64>,
    overridden_by: Option<String>,
    override_reason: Option<String>,
    /// Expiry time of a timed override.
    #[serde(skip_serializing_if = "Option::is_none")]
    override_expires_ms: Option<i64>,
    lease: Value,
    updated_ms: i64,
    last_dirty_ms: i64,
    /// Labels and values of the non-empty instance fields.
    facts: Vec<(&'static str, String)>,
    /// Labeled instance URLs. These are untrusted client input: the page validates them before linking.
    links: Vec<(&'static str, String)>,
    metadata: Vec<(String, String)>,
    /// The application's majority value for each metadata key on which this instance differs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    usual: BTreeMap<String, Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<Value>,
    /// The instance document as served to Eureka clients.
    document: Option<Box<RawValue>>,
}

/// Returns `None` if the instance is not registered. `owner` must come from the registry, because views do
/// not track lease ownership.
pub(crate) fn detail(
    view: &View,
    key: &InstanceKey,
    owner: Option<LeaseOwner>,
    clock: LeaseClock,
    history: Value,
) -> Option<InstanceDetail> {
    let app = view.application(&key.app)?;
    let instance_view = app.instance(key.id.as_str())?;
    let mut registration = instance_view.registration().redacted();
    registration.lease.renewed_ms = instance_view.renewed_ms();
    let detail = base_detail(key, &registration, owner);
    Some(InstanceDetail {
        now_ms: Some(clock.now_ms),
        standing: Some(clock.health(instance_view)),
        override_expires_ms: registration.override_origin.as_ref().and_then(|origin| origin.expires_ms),
        usual: usual(app, &registration.instance.decode()),
        history: Some(history),
        ..detail
    })
}

/// Describes an instance as of a change, without the current time or history. Secrets are not redacted.
pub(crate) fn detail_at_change(key: &InstanceKey, registration: &Registration) -> InstanceDetail {
    base_detail(key, registration, Some(registration.lease.owner))
}

fn base_detail(key: &InstanceKey, registration: &Registration, owner: Option<LeaseOwner>) -> InstanceDetail {
    let instance = registration.instance.decode();
    let metadata = instance.metadata.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    let origin = registration.override_origin.as_deref();
    let (overridden_by, override_reason) =
        origin.map(|origin| author_and_reason(&origin.author)).unwrap_or_default();
    InstanceDetail {
        app: key.app.to_string(),
        id: key.id.to_string(),
        now_ms: None,
        status: registration.status.as_str(),
        standing: None,
        overridden: registration.overridden.map(Status::as_str),
        overridden_since_ms: origin.map(|origin| origin.since_ms),
        overridden_by,
        override_reason,
        override_expires_ms: None,
        lease: lease(registration, owner),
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
    let summaries: Vec<InstanceSummary> =
        app.instances().map(|(_, other)| other.registration().instance.summary().redacted()).collect();
    let mut names: BTreeMap<&str, BTreeMap<&str, usize>> = BTreeMap::new();
    for (name, value) in summaries.iter().flat_map(|summary| &summary.metadata) {
        *names.entry(name).or_default().entry(value).or_default() += 1;
    }
    let is_majority = |count: usize| count * 2 > summaries.len();
    let mut usual = BTreeMap::new();
    for (name, values) in names {
        let instance_value = instance.metadata.get(name);
        let majority_value = values.iter().find(|(_, count)| is_majority(**count)).map(|(value, _)| *value);
        let without_key = summaries.len().saturating_sub(values.values().sum());
        if majority_value.is_some_and(|majority_value| instance_value != Some(majority_value)) {
            usual.insert(name.to_owned(), majority_value.map(str::to_owned));
        } else if instance_value.is_some() && is_majority(without_key) {
            usual.insert(name.to_owned(), None);
        }
    }
    usual
}

fn lease(registration: &Registration, owner: Option<LeaseOwner>) -> Value {
    let (lease, terms) = (&registration.lease, registration.lease_terms());
    let owner = owner.and_then(|owner| match owner {
        LeaseOwner::Client | LeaseOwner::MigratedClient => Some("client"),
        LeaseOwner::Peer => Some("eureka_server"),
        LeaseOwner::Import => Some("import"),
        LeaseOwner::Unowned => None,
    });
    json!({
        "keeper": owner,
        "duration_ms": lease.duration_ms,
        "effective_duration_ms": terms.effective_ms(),
        "overdue_after_ms": terms.overdue_after_ms(),
        "renewal_interval_ms": terms.interval_ms,
        "registered_ms": lease.registered_ms,
        "renewed_ms": lease.renewed_ms,
        "up_since_ms": Some(lease.service_up_ms).filter(|ms| *ms > 0),
    })
}

fn facts(instance: &Instance, summary: InstanceSummary) -> Vec<(&'static str, String)> {
    let port = |port: Port| port.enabled.then(|| port.number.to_string());
    let text = |text: &Option<Box<str>>| text.as_deref().map(str::to_owned);
    let facts = [
        ("Host", Some(instance.host_name.to_string())),
        ("Address", Some(instance.ip_addr.to_string())),
        ("Port", port(instance.port)),
        ("Secure port", port(instance.secure_port)),
        ("VIP", text(&instance.vip_address)),
        ("Secure VIP", text(&instance.secure_vip_address)),
        ("Zone", summary.zone),
        ("Application group", text(&instance.app_group_name)),
        ("Auto scaling group", text(&instance.asg_name)),
    ];
    let present = facts.into_iter().filter_map(|(name, value)| Some((name, value?)));
    present.filter(|(_, value)| !value.is_empty()).collect()
}

fn links(instance: &Instance) -> Vec<(&'static str, String)> {
    let links = [
        ("Home page", &instance.home_page_url),
        ("Status page", &instance.status_page_url),
        ("Health check", &instance.health_check_url),
        ("Secure health check", &instance.secure_health_check_url),
    ];
    let present = links.into_iter().filter_map(|(name, url)| Some((name, url.as_deref()?.to_owned())));
    present.filter(|(_, url)| !url.is_empty()).collect()
}

/// Serializes an instance's newest `limit` events and the number omitted. `since_ms` is the start of the
/// history, in log time.
pub(crate) fn events(events: &[LoggedEvent], limit: usize, since_ms: i64) -> Value {
    let listed: Vec<Value> = events.iter().take(limit).map(event_json).collect();
    json!({"since_ms": since_ms, "events": listed, "more": events.len().saturating_sub(limit)})
}

fn event_json(record: &LoggedEvent) -> Value {
    let mut event = match &record.event {
        EventKind::Changed(difference) => difference_json(difference),
        _ => json!({}),
    };
    let (who, reason) = author_and_reason(&record.author);
    event["at_ms"] = record.at_ms.into();
    event["who"] = json!(who);
    event["reason"] = json!(reason);
    event["what"] = match &record.event {
        EventKind::Expired => "expired".into(),
        EventKind::Changed(difference) => {
            event["is_another_document"] = difference.document_changed.into();
            if difference.is_reregistration { "registered_again".into() } else { "changed".into() }
        }
        // Deregistration is the only remaining per-instance event.
        _ => "cancelled".into(),
    };
    event
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::arbitrary::{key_of, plain_registration};
    use rs_registry_core::registry::{Origin, Registry};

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
            let clock = LeaseClock { now_ms, run_since_ms: Some(0) };
            let detail = detail(&view, &key, None, clock, Value::Null).expect("instance should exist");
            json!(detail)["standing"].clone()
        };
        assert_eq!((health_at(60_000), health_at(60_001)), (json!("UP"), json!("SILENT")));
    }
}
