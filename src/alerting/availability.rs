//! Application availability alerts. The rules are listed in `docs/reference/alerts.md`.
//!
//! Only the instances that are meant to serve count, so a job or a standby never lowers a severity. An instance that
//! expires still counts as missing, so losing it does not either.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use rs_registry_api::applications::Counts;
use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::{AppHistory, HealthState, RECENT_WINDOW_MS, STARTUP_GRACE_MS, Severity};

use super::alert::{
    Alert, AlertKind, Inhibition, abbreviated_list, argument, describe_hosts, instance_arguments, key, plural,
};
use super::configuration::{DRAIN_NEXT_STEP, is_drain};
use super::failure_domains::FailureDomains;
use super::scan::{SHUTDOWN_GRACE_MS, ScannedApplication, ScannedInstance, has_failed_together};
use crate::leases::timeline::HealthClock;

/// An application is degraded when at least one in N instances is unhealthy.
const DEGRADED_THRESHOLD_DIVISOR: usize = 5;
/// The time that the leader may take to remove an instance whose lease has expired.
const EXPIRY_TOLERANCE_MS: u64 = 2000;

/// All availability alerts of an application share one key, so that a warning escalates instead of resolving.
pub(crate) fn availability_key(app: &str) -> String {
    key("application", app)
}

pub(crate) fn alerts(
    app: &ScannedApplication<'_>,
    domains: &FailureDomains<'_>,
    state: &HealthState,
    clock: HealthClock,
) -> Vec<Alert> {
    if app.is_lane {
        return Vec::new();
    }
    let key = availability_key(app.name);
    let recorded =
        state.alerts.get(key.as_str()).and_then(|it| it.notification.as_ref()).map(|it| it.severity);
    let was_critical = recorded == Some(Severity::Critical);
    let availability = match (app.in_service.len(), app.serving()) {
        (0, _) => out_of_service(app, was_critical, clock.now_ms)
            .or_else(|| without_instances(app, was_critical, clock.now_ms)),
        (_, 0) => Some(no_healthy_instances(app, domains, recorded, clock.now_ms)),
        _ => {
            let failures = Failures::of(app, domains, clock);
            let alerts =
                [degraded(app, &failures, recorded), below_minimum(app, &failures, recorded, clock.now_ms)];
            let worst =
                alerts.into_iter().flatten().max_by_key(|alert| (alert.severity, Reverse(alert.inhibition)));
            worst.map(|alert| Alert { survivors: failures.survivors(app), ..alert })
        }
    };
    let availability = availability.map(|alert| Alert {
        key,
        expired: app.counts.expired,
        until_ms: alert.until_ms.or_else(|| domains.held_until_ms(app.instances.iter())),
        ..alert
    });
    // One loss raises one alert.
    availability.or_else(|| instances_expired(app, domains)).into_iter().collect()
}

/// Whether the application's new instances must send a heartbeat before they count as healthy.
pub(super) fn is_failing(app: &ScannedApplication<'_>, alerts: &[Alert], clock: HealthClock) -> bool {
    let was_failing = app.history.is_some_and(|history| history.is_failing);
    let has_lost_instances =
        !app.missing.is_empty() || app.in_service.iter().any(|scanned| is_past_expiry(scanned, clock));
    let is_failure = |alert: &Alert| match alert.kind {
        // A loss that looks like scaling in may be the start of a crash loop.
        AlertKind::Degraded | AlertKind::BelowMinimum => {
            has_failed_instances(app)
                && (alert.severity > Severity::Info || was_failing || has_lost_instances)
        }
        _ => alert.severity == Severity::Critical,
    };
    app.is_crash_looping || alerts.iter().any(is_failure)
}

fn has_failed_instances(app: &ScannedApplication<'_>) -> bool {
    !app.missing.is_empty() || app.in_service.iter().any(|scanned| scanned.health.is_failed())
}

fn is_past_expiry(scanned: &ScannedInstance<'_>, clock: HealthClock) -> bool {
    if !scanned.is_silent() {
        return false;
    }
    let lease_ms = clock.lifetime_ms(scanned.instance);
    clock.has_not_renewed_for(scanned.instance, lease_ms.saturating_add(EXPIRY_TOLERANCE_MS))
}

/// Whether an application that lost its last instance has returned as a job. A job that merely shares its name with a
/// service must not end that service's outage.
pub(super) fn has_become_job(app: &ScannedApplication<'_>) -> bool {
    let Some(history) = app.history else { return false };
    let is_next_run = |scanned: &ScannedInstance<'_>| {
        scanned.is_job()
            && Some(scanned.registration().lease.service_up_ms) >= history.down_since_ms
            && (may_be_job(history) || app.expired.iter().any(|expired| expired.id == *scanned.id))
    };
    history.last_exit.is_some() && !app.instances.is_empty() && app.instances.iter().all(is_next_run)
}

fn may_be_job(history: &AppHistory) -> bool {
    !history.was_established() && history.last_min_instances().is_none()
}

/// `None` unless overrides are the reason why no instance serves.
fn out_of_service(app: &ScannedApplication<'_>, was_critical: bool, now_ms: i64) -> Option<Alert> {
    let disabled = || app.instances.iter().filter(|scanned| !scanned.is_job());
    let newest = disabled().max_by_key(|scanned| scanned.changed_ms())?;
    let since_ms = app.history.and_then(|history| history.down_since_ms).unwrap_or(newest.changed_ms());
    let was_on_standby = newest.changed_ms() < since_ms - STARTUP_GRACE_MS;
    let outage =
        without_instances(app, was_critical, now_ms).filter(|outage| outage.severity > Severity::Info);
    let has_crashed = app.history.and_then(|history| history.last_exit).is_some_and(|exit| exit.is_crash);
    if outage.is_some() && (has_crashed || was_critical || was_on_standby) {
        return None;
    }
    let is_drain = disabled().all(|scanned| is_drain(scanned.registration()));
    let next_step = if is_drain {
        DRAIN_NEXT_STEP.to_owned()
    } else {
        let instance = instance_arguments(app.name, newest.id.as_str());
        format!(
            "When the work is done, return each instance to service, as in `rs-registry put-status {instance} remove`."
        )
    };
    let description = format!("{}.", Counts { expired: 0, ..app.counts }.describe());
    let alert =
        Alert::for_application(AlertKind::OutOfService, Severity::Info, app.name, "is out of service");
    Some(alert.explain(description, next_step).since(Some(since_ms)).by(newest.override_author()))
}

fn without_instances(app: &ScannedApplication<'_>, was_critical: bool, now_ms: i64) -> Option<Alert> {
    let history = app.history?;
    let exit = history.last_exit.filter(|exit| exit.min_instances != Some(0))?;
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
        (false, _) => "Its instances were removed before any of them became healthy.",
        (true, true) => "The lease of its last instance expired, and none has been healthy since.",
        (true, false) => "Its last instance deregistered, and none has been healthy since.",
    };
    let description = format!("{description}{}", LatestFailure::of(app).hosts);
    let clear = clear_command(app);
    let also = if may_be_job(history) { "" } else { "also " };
    let next_step = format!(
        "Start it again. If it is retired, run {clear}; if it is a job, {also}set the metadata min-instances to 0."
    );
    let predicate = if app.instances.is_empty() { "has no instances" } else { "has no instances in service" };
    let alert = Alert::for_application(AlertKind::Outage, severity, app.name, predicate);
    Some(alert.explain(description, next_step).since(history.down_since_ms))
}

fn no_healthy_instances(
    app: &ScannedApplication<'_>,
    domains: &FailureDomains<'_>,
    recorded: Option<Severity>,
    now_ms: i64,
) -> Alert {
    let was_critical = recorded == Some(Severity::Critical);
    let changed_ms = app.in_service.iter().map(|scanned| scanned.changed_ms()).max();
    let since_ms = app.history.and_then(|history| history.down_since_ms).or(changed_ms);
    let LatestFailure { counts, hosts } = LatestFailure::of(app);
    let description = format!("{}.{hosts}", counts.describe());
    let alert = |kind, severity, predicate: &str, next_step: &str| {
        Alert::for_application(kind, severity, app.name, predicate)
            .explain(&description, next_step)
            .since(since_ms)
    };
    let is_first_start = !was_critical
        && app.history.is_none_or(|it| it.serving_since_ms.is_none())
        && app.in_service.iter().all(|scanned| scanned.registration().lease.service_up_ms == 0);
    let grace_end_ms = since_ms.unwrap_or(now_ms).saturating_add(STARTUP_GRACE_MS);
    if is_first_start && app.counts.starting > 0 && now_ms < grace_end_ms {
        let next_step = "Wait. This becomes critical if no instance is healthy within 10 minutes.";
        return Alert {
            until_ms: Some(grace_end_ms),
            ..alert(AlertKind::Starting, Severity::Info, "is starting", next_step)
        };
    }
    if !was_critical && (app.pending() > 0 || is_shutting_down(app, since_ms.unwrap_or(now_ms), now_ms)) {
        let next_step = "Wait. Instances are starting, restarting or shutting down; this becomes critical if they stay unhealthy.";
        return alert(
            AlertKind::Degraded,
            recorded.unwrap_or(Severity::Info),
            "is waiting for a healthy instance",
            next_step,
        );
    }
    let next_step = format!(
        "Check the instances' logs and health checks. If a release caused this, roll it back. To see what changed, run \
         `rs-registry get changes {}`.",
        argument(app.name, "APP")
    );
    Alert {
        inhibition: app
            .in_service
            .iter()
            .map(|scanned| domains.explains_silence(scanned))
            .fold(Inhibition::None, Ord::max),
        ..alert(AlertKind::Outage, Severity::Critical, "has no healthy instances", &next_step)
    }
}

/// The instances of an application that is down, without those that died before its latest failure.
struct LatestFailure {
    counts: Counts,
    /// A sentence to append to the description, or nothing.
    hosts: String,
}

impl LatestFailure {
    fn of(app: &ScannedApplication<'_>) -> Self {
        let changes_ms = app.in_service.iter().map(|scanned| scanned.changed_ms());
        let expiries_ms = app.missing.iter().map(|vacancy| vacancy.expired_ms);
        let exit_ms = app.history.and_then(|history| history.last_exit).map(|exit| exit.at_ms);
        let last_failure_ms = changes_ms.chain(expiries_ms).chain(exit_ms).max();
        let mut counts = Counts { expired: 0, ..app.counts };
        let mut hosts: BTreeSet<&str> =
            app.in_service.iter().map(|scanned| scanned.summary.host_name).collect();
        for vacancy in &app.missing {
            if has_failed_together(vacancy.expired_ms, last_failure_ms) {
                counts.expired += 1;
                hosts.insert(&vacancy.ip_addr);
            }
        }
        Self { counts, hosts: describe_hosts(&hosts) }
    }
}

fn clear_command(app: &ScannedApplication<'_>) -> String {
    format!("`rs-registry alert clear {}`", argument(app.name, "APP"))
}

/// Whether the last healthy instance has only just reported `DOWN`, as it does before it deregisters.
fn is_shutting_down(app: &ScannedApplication<'_>, down_since_ms: i64, now_ms: i64) -> bool {
    now_ms.saturating_sub(down_since_ms) < SHUTDOWN_GRACE_MS
        && app.in_service.iter().any(|scanned| {
            scanned.health == InstanceHealth::Down
                && scanned.registration().lease.service_up_ms > 0
                && scanned.changed_ms() >= down_since_ms
        })
}

/// The unhealthy and missing instances of an application that still serves.
struct Failures<'s> {
    unhealthy: Vec<&'s ScannedInstance<'s>>,
    /// When each failure began, oldest first.
    since_ms: Vec<i64>,
    /// How far a wider failure explains each, least first.
    inhibitions: Vec<Inhibition>,
    /// The failures that have lasted too long to be part of a deployment.
    lasting: usize,
    /// The lasting failures that instances report themselves. The others may have been stopped on purpose.
    reported: usize,
}

impl<'s> Failures<'s> {
    fn of(app: &ScannedApplication<'s>, domains: &FailureDomains<'_>, clock: HealthClock) -> Self {
        let mut failures = Self {
            unhealthy: Vec::new(),
            since_ms: app.missing.iter().map(|vacancy| vacancy.expired_ms).collect(),
            inhibitions: app.missing.iter().map(|vacancy| domains.explains_vacancy(vacancy)).collect(),
            lasting: app.missing.len(),
            reported: 0,
        };
        for scanned in &app.in_service {
            let age_ms = clock.now_ms.saturating_sub(scanned.changed_ms());
            // A deployment either kills an instance, which is then overdue until it expires, or lets it report DOWN.
            let is_lasting = match scanned.health {
                InstanceHealth::Overdue | InstanceHealth::Crashed => is_past_expiry(scanned, clock),
                InstanceHealth::NotServing => !scanned.is_recently_marked,
                InstanceHealth::Down => age_ms >= SHUTDOWN_GRACE_MS,
                InstanceHealth::Starting if age_ms > STARTUP_GRACE_MS => true,
                _ => continue,
            };
            failures.unhealthy.push(scanned);
            failures.since_ms.push(scanned.changed_ms());
            failures.inhibitions.push(domains.explains(scanned));
            failures.lasting += usize::from(is_lasting);
            failures.reported += usize::from(is_lasting && !scanned.is_silent());
        }
        failures.unhealthy.sort_by_key(|scanned| scanned.changed_ms());
        failures.since_ms.sort_unstable();
        failures.inhibitions.sort_unstable();
        failures
    }

    /// `None` unless more than half of the instances have failed.
    fn survivors(&self, app: &ScannedApplication<'_>) -> Option<usize> {
        let survivors = app.serving() + self.since_ms.len() - self.lasting;
        (survivors < self.lasting).then_some(survivors)
    }
}

fn below_minimum(
    app: &ScannedApplication<'_>,
    failures: &Failures<'_>,
    recorded: Option<Severity>,
    now_ms: i64,
) -> Option<Alert> {
    let serving = app.serving();
    let minimum = app.min_instances.filter(|minimum| serving < *minimum)?;
    // Instances that are out of service or being replaced are routine work.
    let is_recent = |at_ms: i64| now_ms.saturating_sub(at_ms) <= STARTUP_GRACE_MS;
    let departures = app.history.map(|history| history.departures).filter(|(_, at_ms)| is_recent(*at_ms));
    let deregistered = departures.map_or(0, |(count, _)| count as usize);
    let planned = app.counts.out_of_service + app.counts.down + app.counts.starting.max(deregistered);
    let has_failure = failures.lasting > 0
        || app.is_crash_looping
        || failures.unhealthy.iter().any(|scanned| scanned.has_stopped_renewing());
    let pending = app.pending();
    let shortfall = minimum.saturating_sub(serving + pending);
    let is_unplanned = shortfall > if has_failure { 0 } else { planned };
    let is_continued = pending > 0 && recorded > Some(Severity::Info);
    let severity = if is_unplanned || is_continued { Severity::Warning } else { Severity::Info };
    // The alert is explained if the explained failures make up the whole shortfall.
    let inhibition = failures
        .inhibitions
        .iter()
        .rev()
        .nth(shortfall.saturating_sub(1))
        .copied()
        .unwrap_or(Inhibition::None);
    let predicate = format!("has {serving} of {minimum} required instances healthy");
    let last_departure_ms = app.history.map(|it| it.departures.1).filter(|ms| *ms > 0);
    let since_ms = app.instances.iter().map(ScannedInstance::changed_ms).chain(last_departure_ms).max();
    let next_step =
        format!("Start more instances, lower the metadata min-instances, or run {}.", clear_command(app));
    let alert = Alert::for_application(AlertKind::BelowMinimum, severity, app.name, predicate);
    Some(Alert { inhibition, ..alert.explain(describe(app), next_step).since(since_ms) })
}

fn degraded(
    app: &ScannedApplication<'_>,
    failures: &Failures<'_>,
    recorded: Option<Severity>,
) -> Option<Alert> {
    let Failures { unhealthy, since_ms, inhibitions, reported, .. } = failures;
    let expected = app.serving() + since_ms.len();
    // The next attempt of a crash loop must not raise the threshold.
    let threshold = (expected - app.unproven).div_ceil(DEGRADED_THRESHOLD_DIVISOR).max(1);
    let since_ms = *since_ms.get(threshold - 1)?;
    // Losing up to half of the instances cannot be distinguished from scaling in.
    let is_failure = *reported >= threshold || app.is_crash_looping || failures.survivors(app).is_some();
    let severity =
        if is_failure || recorded > Some(Severity::Info) { Severity::Warning } else { Severity::Info };
    let predicate = format!("has {} of {expected} instances healthy", app.serving());
    let mut description = describe(app);
    let next_step = if let Some(first) = unhealthy.first() {
        description +=
            &format!(" Unhealthy: {}.", abbreviated_list(unhealthy.iter().map(|scanned| scanned.id)));
        let instance = instance_arguments(app.name, first.id.as_str());
        format!("Check the unhealthy instances, starting with `rs-registry describe {instance}`.")
    } else {
        format!("Replace the expired instances. If they were stopped on purpose, run {}.", clear_command(app))
    };
    description.extend(describe_shared_attribute(app, unhealthy));
    let alert = Alert::for_application(AlertKind::Degraded, severity, app.name, predicate);
    Some(Alert {
        inhibition: inhibitions[threshold - 1],
        ..alert.explain(description, next_step).since(Some(since_ms))
    })
}

fn instances_expired(app: &ScannedApplication<'_>, domains: &FailureDomains<'_>) -> Option<Alert> {
    let is_explained = app.expired.iter().all(|it| domains.is_zone_down(it.zone.as_deref()));
    if app.serving() == 0 || is_explained {
        return None;
    }
    let predicate = format!("lost {} without deregistration", plural(app.counts.expired, "instance"));
    let description = format!(
        "Expired: {}. {} still healthy.",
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

/// Expired instances count only until they are replaced, as in the alert's summary.
fn describe(app: &ScannedApplication<'_>) -> String {
    let states = Counts { expired: app.missing.len(), ..app.counts }.describe();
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
    let version = shared(|instance| instance.version())
        .map(|version| format!(" All unhealthy instances run version {version}."));
    version.or_else(|| {
        shared(|instance| instance.summary.zone)
            .map(|zone| format!(" All unhealthy instances are in zone {zone}."))
    })
}
