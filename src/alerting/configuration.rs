//! Alerts about instance configuration: overrides, duplicates and misconfigured clients.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::{
    APPLICATION_LABEL, InstanceId, InstanceKey, Misconfiguration, OperatorOverride, OverrideLifetime,
    OverrideOrigin, RECENT_WINDOW_MS, Registration, Severity, Status, duplicate_addresses,
};
use rs_registry_core::view::View;

use super::alert::{Alert, AlertKind, abbreviated_list, instance_arguments, key, plural};
use super::failure_domains::FailureDomains;
use super::reachability::{is_local, warnings};
use super::scan::{ScannedApplication, ScannedInstance};
use crate::leases::timeline::HealthClock;
use crate::state_machine::DuplicateId;

struct Override<'s> {
    id: &'s InstanceId,
    status: Status,
    since_ms: i64,
    origin: Option<&'s OverrideOrigin>,
    is_registered: bool,
    is_drain: bool,
}

pub(super) const DRAIN_NEXT_STEP: &str =
    "None for a drain, which ends when the instance stops. Return a standby to service when you need it.";

/// A drain and a standby that is disabled through Eureka's status call set the same override.
pub(super) fn is_drain(registration: &Registration) -> bool {
    registration.overridden == Some(Status::OutOfService)
        && registration
            .override_origin
            .as_ref()
            .is_some_and(|it| it.lifetime == OverrideLifetime::UntilProcessExit)
}

/// One alert per application. An operator override that has neither a reason nor an expiry becomes a warning after an hour.
pub(crate) fn overrides(
    instances: &[ScannedInstance<'_>],
    unregistered: &[(InstanceKey, OperatorOverride)],
    domains: &FailureDomains<'_>,
    now_ms: i64,
) -> Vec<Alert> {
    let mut by_app: BTreeMap<&str, Vec<Override<'_>>> = BTreeMap::new();
    // A finished drain's override is cleared by the next registration.
    let lasts = |it: &&ScannedInstance<'_>| {
        !it.instance.is_drained() && !domains.is_zone_out_of_service(it.summary.zone)
    };
    for instance in instances.iter().filter(lasts) {
        let registration = instance.registration();
        let (Some(status), origin) = (registration.overridden, registration.override_origin.as_deref())
        else {
            continue;
        };
        let since_ms = origin.map_or(registration.last_updated_ms, |origin| origin.since_ms);
        by_app.entry(instance.app.as_str()).or_default().push(Override {
            id: instance.id,
            status,
            since_ms,
            origin,
            is_registered: true,
            is_drain: is_drain(registration),
        });
    }
    for (InstanceKey { app, id }, OperatorOverride { status, origin }) in unregistered {
        let entry = Override {
            id,
            status: *status,
            since_ms: origin.since_ms,
            origin: Some(origin),
            is_registered: false,
            is_drain: false,
        };
        by_app.entry(app.as_str()).or_default().push(entry);
    }
    by_app.into_iter().filter_map(|(app, overrides)| override_alert(app, &overrides, now_ms)).collect()
}

fn override_alert(app: &str, overrides: &[Override<'_>], now_ms: i64) -> Option<Alert> {
    let is_forgotten = |it: &Override<'_>| {
        it.origin.is_some_and(|origin| {
            origin.lifetime == OverrideLifetime::UntilRemoved
                && origin.author.reason.is_empty()
                && origin.expires_ms.is_none()
        }) && now_ms.saturating_sub(it.since_ms) >= RECENT_WINDOW_MS
    };
    let first = overrides.iter().min_by_key(|it| (!is_forgotten(it), it.is_drain, it.since_ms))?;
    let remove = format!("`rs-registry put-status {} remove`", instance_arguments(app, first.id.as_str()));
    let (severity, next_step) = if is_forgotten(first) {
        let next_step = format!(
            "This may have been forgotten. Set it again with a reason or an expiry, or remove it with {remove}."
        );
        (Severity::Warning, next_step)
    } else if first.is_drain {
        (Severity::Info, DRAIN_NEXT_STEP.to_owned())
    } else {
        (Severity::Info, format!("When the work is done, remove it with {remove}."))
    };
    let listed = overrides.iter().map(|it| {
        format!("{} ({}{})", it.id, it.status, if it.is_registered { "" } else { ", not registered" })
    });
    let affected = overrides.iter().filter(|it| it.is_registered).count();
    let predicate = if first.is_drain {
        format!("has {} draining or on standby", plural(overrides.len(), "instance"))
    } else {
        format!("has {}", plural(overrides.len(), "status override"))
    };
    let alert = Alert::for_application(AlertKind::Override, severity, app, predicate);
    Some(Alert {
        affected,
        until_ms: first.origin.and_then(|origin| origin.expires_ms),
        legacy_key: Some(if affected > 0 { "overrides" } else { "waiting_override Overrides" }.to_owned()),
        ..alert
            .explain(format!("{}.", abbreviated_list(listed)), next_step)
            .since(Some(first.since_ms))
            .by(first.origin.map(|it| &it.author))
    })
}

/// `has_remote_instances` says whether any other application has an instance that is not [local](is_local).
/// Local instances are no mistake if `is_registry_local`, because all of their callers are on the same host.
pub(crate) fn client_misconfigurations(
    applications: &[ScannedApplication<'_>],
    has_remote_instances: bool,
    is_registry_local: bool,
) -> Vec<Alert> {
    let applications = || applications.iter().filter(|app| !app.is_lane);
    let is_distributed =
        has_remote_instances || applications().flat_map(|app| app.instances).any(|it| !is_local(&it.summary));
    applications()
        .flat_map(|app| [undiscoverable(app, is_distributed && !is_registry_local), misconfigured(app)])
        .flatten()
        .collect()
}

fn undiscoverable(app: &ScannedApplication<'_>, is_distributed: bool) -> Option<Alert> {
    let findings = warnings(app.name, app.instances, is_distributed).into_iter().filter(|it| it.is_missed);
    let description = findings.map(|it| it.text).reduce(|all, text| format!("{all} {text}"))?;
    let alert = Alert::for_application(
        AlertKind::Undiscoverable,
        Severity::Warning,
        app.name,
        "has instances that callers cannot reach",
    );
    let since_ms = app.instances.iter().map(|it| it.registration().lease.registered_ms).max();
    Some(
        alert
            .keyed("unfindable")
            .explain(description, "Correct the VIP, port or host name in the client's configuration.")
            .since(since_ms),
    )
}

fn misconfigured(app: &ScannedApplication<'_>) -> Option<Alert> {
    let problem = |it: &ScannedInstance<'_>| Misconfiguration::from_instance_summary(&it.summary).next();
    let mut found = app.instances.iter().filter_map(|it| Some((it, problem(it)?)));
    let (first, problem) = found.next()?;
    let predicate = format!("has {}", plural(1 + found.count(), "misconfigured instance"));
    let alert = Alert::for_application(AlertKind::Misconfigured, Severity::Info, app.name, predicate);
    Some(
        alert
            .explain(format!("{}: {problem}.", first.id), problem.advice())
            .since(Some(first.registration().lease.registered_ms)),
    )
}

/// One alert per application. `unreached` is ordered by application. An instance that is missing heartbeats may have
/// died before its first probe.
pub(crate) fn unreached_ports(
    view: &View,
    unreached: &[(InstanceKey, SocketAddr)],
    clock: HealthClock,
) -> Vec<Alert> {
    let mut alerts = Vec::new();
    for siblings in unreached.chunk_by(|(one, _), (other, _)| one.app == other.app) {
        let Some(app) = view.application(&siblings[0].0.app) else { continue };
        let mut renewing = Vec::new();
        let mut since_ms = None;
        for (InstanceKey { id, .. }, address) in siblings {
            let Some(instance) = app.instance(id.as_str()) else { continue };
            let scanned = ScannedInstance::new((app.name(), id, instance), clock);
            if scanned.health == InstanceHealth::Up && instance.has_renewed() && !scanned.is_late {
                renewing.push(format!("{id} at {address}"));
                since_ms = since_ms.max(Some(instance.registration().lease.registered_ms));
            }
        }
        if renewing.is_empty() {
            continue;
        }
        let predicate = format!("has {} that never accepted a probe", plural(renewing.len(), "instance"));
        let alert = Alert::for_application(
            AlertKind::Undiscoverable,
            Severity::Warning,
            app.name().as_str(),
            predicate,
        );
        let description =
            format!("Its other instances accept probes, but not {}.", abbreviated_list(renewing.iter()));
        let next_step = "Check that the registered port is the one that it listens on, and that no firewall blocks the registry.";
        alerts.push(alert.keyed("unreached_port").explain(description, next_step).since(since_ms));
    }
    alerts
}

pub(crate) fn duplicates(instances: &[ScannedInstance<'_>], duplicate_ids: &[DuplicateId]) -> Vec<Alert> {
    let addresses = duplicate_addresses(instances.iter().map(|it| (it, &it.summary))).into_iter().map(
        |(address, sharing)| {
            let predicate = format!("is registered by {} instances", sharing.len());
            let mut alert = Alert::new(
                AlertKind::DuplicateAddress,
                Severity::Info,
                format!("Address {address}"),
                predicate,
            );
            if sharing.iter().all(|it| it.app == sharing[0].app) {
                alert = alert.label(APPLICATION_LABEL, sharing[0].app);
            }
            let description =
                format!("{}.", abbreviated_list(sharing.iter().map(|it| format!("{}/{}", it.app, it.id))));
            let next_step =
                "Register a unique, reachable address for each, unless they are behind the same proxy.";
            let since_ms = sharing.iter().map(|it| it.registration().lease.registered_ms).max();
            alert.label("address", address).explain(description, next_step).since(since_ms)
        },
    );
    let ids = duplicate_ids.iter().map(|DuplicateId { key: instance, since_ms, other_address }| {
        let predicate = format!("has two processes with the instance ID {}", instance.id);
        let other =
            other_address.as_ref().map(|address| format!(" The other is at {address}.")).unwrap_or_default();
        let alert =
            Alert::for_application(AlertKind::DuplicateId, Severity::Info, instance.app.as_str(), predicate);
        let alert =
            Alert { key: key(alert.kind.as_str(), instance), ..alert.label("instance_id", &instance.id) };
        let description = format!("Callers see only the one that registered last.{other}");
        alert
            .explain(description, "Give each process its own eureka.instance.instance-id.")
            .since(Some(*since_ms))
    });
    addresses.chain(ids).collect()
}
