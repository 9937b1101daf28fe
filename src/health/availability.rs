//! Application availability alerts. They depend only on the current instances and the last outage, not on
//! which instance replaced which. The rules are listed in `docs/monitoring.md`.

use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::{HealthState, RECENT_WINDOW_MS, STARTUP_GRACE_MS, Severity};

use super::alert::{Alert, AlertKind, abbreviated_list, key, plural};
use super::configuration::{DRAIN_NEXT_STEP, is_drain};
use super::failure_domains::FailureDomains;
use super::scan::{LeaseClock, ScannedApplication, ScannedInstance};

/// An application is degraded when at least one in N instances is unhealthy.
const DEGRADED_THRESHOLD_DIVISOR: usize = 5;
/// The time that the leader may take to remove an instance whose lease has expired.
const EXPIRY_TOLERANCE_MS: u64 = 2000;
/// How long an instance that shuts down gracefully may report DOWN before it deregisters.
const SHUTDOWN_GRACE_MS: i64 = 15_000;

/// All availability alerts of an application share one key, so that a warning escalates instead of resolving.
pub(crate) fn availability_key(app: &str) -> String {
    key("application", app)
}

pub(crate) fn alerts(
    app: &ScannedApplication<'_>,
    domains: &FailureDomains<'_>,
    state: &HealthState,
    clock: LeaseClock,
) -> Vec<Alert> {
    if app.is_lane || app.is_job() {
        return Vec::new();
    }
    let key = availability_key(app.name);
    let recorded =
        state.alerts.get(key.as_str()).and_then(|it| it.notification.as_ref()).map(|it| it.severity);
    let was_critical = recorded == Some(Severity::Critical);
    let availability = match (app.instances, app.counts.up) {
        ([], _) => without_instances(app, was_critical, clock.now_ms),
        (_, 0) => Some(no_healthy_instances(app, domains, was_critical, clock.now_ms)),
        _ => {
            let alerts = [degraded(app, domains, recorded, clock), below_minimum(app, clock.now_ms)];
            alerts.into_iter().flatten().max_by_key(|it| it.severity)
        }
    };
    let availability = availability.map(|alert| Alert {
        key,
        expired: app.counts.expired,
        until_ms: alert.until_ms.or_else(|| domains.held_until_ms(app.instances.iter())),
        ..alert
    });
    availability.into_iter().chain(instances_expired(app, domains)).collect()
}

fn without_instances(app: &ScannedApplication<'_>, was_critical: bool, now_ms: i64) -> Option<Alert> {
    let history = app.history?;
    let exit = history.last_exit?;
    let has_served = history.serving_since_ms.is_some();
    let is_failed_start = !has_served && history.was_established();
    // Deregistering the failed instances does not end an outage.
    let is_continued = was_critical && now_ms.saturating_sub(exit.at_ms) < RECENT_WINDOW_MS;
    let severity = if is_continued || (app.min_instances.is_some() && (has_served || is_failed_start)) {
        Severity::Critical
    } else if !history.is_urgent(now_ms) {
        Severity::Info
    } else if exit.is_crash || is_failed_start {
        Severity::Critical
    } else {
        Severity::Warning
    };
    let description = match (has_served, exit.is_crash) {
        (false, _) => "Its instances were removed before any of them became UP.",
        (true, true) => "The lease of its last instance expired, and none has been UP since.",
        (true, false) => "Its last instance deregistered, and none has been UP since.",
    };
    let next_step = "Start it again. If it is retired, clear the alert; if it is a job, set the metadata min-instances to 0.";
    let alert = Alert::for_application(AlertKind::Outage, severity, app.name, "has no instances");
    Some(alert.explain(description, next_step).since(history.down_since_ms))
}

fn no_healthy_instances(
    app: &ScannedApplication<'_>,
    domains: &FailureDomains<'_>,
    was_critical: bool,
    now_ms: i64,
) -> Alert {
    let newest = app.instances.iter().max_by_key(|it| it.changed_ms());
    let since_ms = app.history.and_then(|it| it.down_since_ms).or(newest.map(ScannedInstance::changed_ms));
    let description = format!("0 of {} UP; {}.", app.total(), app.counts.describe());
    let alert = |kind, severity, predicate: &str, next_step: &str| {
        Alert::for_application(kind, severity, app.name, predicate)
            .explain(&description, next_step)
            .since(since_ms)
    };
    if app.instances.iter().all(ScannedInstance::is_overridden_out_of_service) {
        let is_drain = app.instances.iter().all(|it| is_drain(it.registration()));
        let next_step =
            if is_drain { DRAIN_NEXT_STEP } else { "Return the instances to service when the work is done." };
        let alert = alert(AlertKind::OutOfService, Severity::Info, "is out of service", next_step);
        return alert.by(newest.and_then(ScannedInstance::override_author));
    }
    let is_first_start = !was_critical
        && app.history.is_none_or(|it| it.serving_since_ms.is_none())
        && app.instances.iter().all(|it| it.registration().lease.service_up_ms == 0);
    let grace_end_ms = since_ms.unwrap_or(now_ms).saturating_add(STARTUP_GRACE_MS);
    if is_first_start && app.counts.starting > 0 && now_ms < grace_end_ms {
        let next_step = "Wait. This becomes critical if no instance is UP within 10 minutes.";
        return Alert {
            until_ms: Some(grace_end_ms),
            ..alert(AlertKind::Starting, Severity::Info, "is starting", next_step)
        };
    }
    let next_step = "Check the instances' logs and health checks. If a release caused this, roll it back.";
    Alert {
        is_inhibited: domains.are_heartbeats_lost && app.counts.overdue > 0,
        ..alert(AlertKind::Outage, Severity::Critical, "has no healthy instances", next_step)
    }
}

fn may_be_shutting_down(it: &ScannedInstance<'_>, now_ms: i64) -> bool {
    it.health == InstanceHealth::Down && now_ms.saturating_sub(it.changed_ms()) < SHUTDOWN_GRACE_MS
}

fn below_minimum(app: &ScannedApplication<'_>, now_ms: i64) -> Option<Alert> {
    let minimum = app.min_instances.filter(|minimum| app.counts.up < *minimum)?;
    // Instances that are out of service or being replaced are routine work.
    let is_recent = |at_ms: i64| now_ms.saturating_sub(at_ms) <= STARTUP_GRACE_MS;
    let starting =
        app.instances.iter().filter(|it| it.health == InstanceHealth::Starting && is_recent(it.changed_ms()));
    let departed =
        app.history.map(|it| it.departures).filter(|it| is_recent(it.1)).map_or(0, |it| it.0 as usize);
    let deregistered = departed.saturating_sub(app.expired.iter().filter(|it| is_recent(it.at_ms)).count());
    let stopping = app.instances.iter().filter(|it| may_be_shutting_down(it, now_ms)).count();
    let planned = app.counts.out_of_service + stopping + starting.count().max(deregistered);
    let severity = if app.counts.up + planned < minimum { Severity::Warning } else { Severity::Info };
    let predicate = format!("has {} of {minimum} required instances UP", app.counts.up);
    let last_departure_ms = app.history.map(|it| it.departures.1).filter(|ms| *ms > 0);
    let since_ms = app.instances.iter().map(ScannedInstance::changed_ms).chain(last_departure_ms).max();
    let next_step = "Start more instances, lower the metadata min-instances, or clear the alert.";
    let alert = Alert::for_application(AlertKind::BelowMinimum, severity, app.name, predicate);
    Some(alert.explain(describe(app), next_step).since(since_ms))
}

fn degraded(
    app: &ScannedApplication<'_>,
    domains: &FailureDomains<'_>,
    recorded: Option<Severity>,
    clock: LeaseClock,
) -> Option<Alert> {
    let is_unhealthy = |it: &&ScannedInstance<'_>| match it.health {
        InstanceHealth::Starting => clock.now_ms.saturating_sub(it.changed_ms()) > STARTUP_GRACE_MS,
        health => health.is_failed(),
    };
    let mut unhealthy: Vec<_> =
        app.instances.iter().filter(is_unhealthy).filter(|it| !it.is_overridden_out_of_service()).collect();
    unhealthy.sort_by_key(|it| it.changed_ms());
    let threshold = app.instances.len().div_ceil(DEGRADED_THRESHOLD_DIVISOR);
    let since_ms = unhealthy.get(threshold - 1)?.changed_ms();
    // A deployment either kills an instance, which is then overdue until it expires, or lets it report DOWN first.
    let may_be_leaving = |it: &ScannedInstance<'_>| {
        let lease_ms = it.registration().lease_terms().effective_ms().saturating_add(EXPIRY_TOLERANCE_MS);
        may_be_shutting_down(it, clock.now_ms)
            || (it.health == InstanceHealth::Overdue && !clock.has_not_renewed_for(it.instance, lease_ms))
    };
    let is_lasting = recorded > Some(Severity::Info)
        || unhealthy.iter().filter(|it| !may_be_leaving(it)).count() >= threshold;
    let severity = if is_lasting { Severity::Warning } else { Severity::Info };
    let is_inhibited = unhealthy.iter().filter(|it| !domains.explains(it)).count() < threshold;
    let predicate = format!("has {} of {} instances UP", app.counts.up, app.instances.len());
    let next_step = format!("Check {}.", abbreviated_list(unhealthy.iter().map(|it| it.id)));
    let description = describe(app) + &describe_shared_attribute(app, &unhealthy).unwrap_or_default();
    let alert = Alert::for_application(AlertKind::Degraded, severity, app.name, predicate);
    Some(Alert { is_inhibited, ..alert.explain(description, next_step).since(Some(since_ms)) })
}

fn instances_expired(app: &ScannedApplication<'_>, domains: &FailureDomains<'_>) -> Option<Alert> {
    let is_explained = app.expired.iter().all(|it| domains.is_zone_down(it.zone.as_deref()));
    if app.counts.up == 0 || is_explained {
        return None;
    }
    let predicate = format!("lost {} without deregistration", plural(app.counts.expired, "instance"));
    let description = format!(
        "Expired: {}. {} still UP.",
        abbreviated_list(app.expired.iter().rev().map(|it| &it.id)),
        app.counts.up
    );
    let next_step = "If they were stopped on purpose, deregister or drain instances first, so that callers stop using them in time.";
    let alert = Alert::for_application(AlertKind::InstancesExpired, Severity::Info, app.name, predicate);
    Some(Alert {
        expired: app.counts.expired,
        until_ms: app.expired.last().map(|it| it.at_ms.saturating_add(RECENT_WINDOW_MS)),
        ..alert.explain(description, next_step).since(app.expired.first().map(|it| it.at_ms))
    })
}

fn describe(app: &ScannedApplication<'_>) -> String {
    let states = app.counts.describe();
    if states.is_empty() { "No other instance is registered.".to_owned() } else { format!("{states}.") }
}

/// Describes a version or zone common to all unhealthy instances, unless every instance shares it.
fn describe_shared_attribute(
    app: &ScannedApplication<'_>,
    unhealthy: &[&ScannedInstance<'_>],
) -> Option<String> {
    let shared = |value: for<'i> fn(&'i ScannedInstance<'_>) -> Option<&'i str>| {
        let first = value(unhealthy.first()?)?;
        let is_shared = unhealthy.len() > 1 && unhealthy.iter().all(|it| value(it) == Some(first));
        (is_shared && app.instances.iter().any(|it| value(it) != Some(first))).then_some(first)
    };
    let version = shared(|it| it.summary.version())
        .map(|version| format!(" All unhealthy instances run version {version}."));
    version.or_else(|| {
        shared(|it| it.summary.zone.as_deref())
            .map(|zone| format!(" All unhealthy instances are in zone {zone}."))
    })
}
