//! Failures that span applications: a zone, a host, or the network to this cluster. Each raises a single
//! alert, which inhibits the alerts of the affected applications.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rs_registry_api::applications::Counts;
use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::{APPLICATION_LABEL, PreservationScope, SelfPreservation, Severity};

use super::alert::{Alert, AlertKind, key, plural};
use super::scan::{LeaseClock, ScannedApplication, ScannedInstance};
use super::steady::Digest;

/// Minimum number of failed instances for a correlated failure. Fewer could be a coincidence.
const MIN_FAILED_INSTANCES: usize = 3;
const HOST_KEY_PREFIX: &str = "host_lost";

/// The scopes in which self-preservation is active, and the maximum time it holds a lease.
#[derive(Debug, Clone, Default)]
pub(crate) struct Preservation {
    pub scopes: Vec<(PreservationScope, SelfPreservation)>,
    pub max_hold_ms: u64,
}

pub(crate) struct FailureDomains<'s> {
    pub alerts: Vec<Alert>,
    /// Almost all heartbeats are missing, which indicates a network failure, not an application failure.
    pub are_heartbeats_lost: bool,
    zones: BTreeSet<&'s str>,
    hosts: BTreeSet<&'s str>,
    zones_out_of_service: BTreeSet<&'s str>,
    preservation: &'s Preservation,
    clock: LeaseClock,
}

/// The instances of a zone or host.
#[derive(Default)]
struct Domain<'s> {
    /// Excludes those of steady applications, which are only counted.
    instances: Vec<&'s ScannedInstance<'s>>,
    counts: Counts,
    first_app: &'s str,
    spans_applications: bool,
    last_failure_ms: Option<i64>,
}

impl<'s> Domain<'s> {
    fn add(&mut self, instance: &'s ScannedInstance<'s>) {
        self.instances.push(instance);
        instance.add_to(&mut self.counts);
        if instance.health.is_failed() {
            self.add_failure(instance.app.as_str(), instance.changed_ms());
        }
    }

    fn add_failure(&mut self, app: &'s str, at_ms: i64) {
        if self.last_failure_ms.is_none() {
            self.first_app = app;
        }
        self.spans_applications |= self.first_app != app;
        self.last_failure_ms = self.last_failure_ms.max(Some(at_ms));
    }

    /// Expired instances count only if no instance is UP or drained; otherwise they may be left over from deployments.
    fn failed(&self) -> usize {
        self.counts.down
            + self.counts.overdue
            + if self.counts.up + self.counts.out_of_service == 0 { self.counts.expired } else { 0 }
    }

    /// A domain is down if at least 90% of its instances failed while most instances outside it are healthy.
    fn is_down(&self, all: &Self) -> bool {
        let others_failed = all.counts.down + all.counts.overdue - self.counts.down - self.counts.overdue;
        self.spans_applications
            && self.failed() >= 9 * (self.counts.up + self.counts.starting + self.counts.unknown)
            && all.counts.up - self.counts.up > others_failed
    }
}

impl<'s> FailureDomains<'s> {
    pub(crate) fn find(
        applications: &'s [ScannedApplication<'s>],
        steady: &'s [Arc<Digest>],
        preservation: &'s Preservation,
        clock: LeaseClock,
    ) -> Self {
        let (alerts, zones, hosts, zones_out_of_service) = Default::default();
        let mut found = Self {
            alerts,
            are_heartbeats_lost: false,
            zones,
            hosts,
            zones_out_of_service,
            preservation,
            clock,
        };
        let (mut all, mut zones) = (Domain::default(), BTreeMap::<&str, Domain<'_>>::new());
        for app in applications.iter().filter(|app| !app.is_lane && !app.is_job()) {
            for instance in app.instances {
                all.add(instance);
                if let Some(zone) = &instance.summary.zone {
                    zones.entry(zone).or_default().add(instance);
                }
            }
            for (zone, at_ms) in app.expired.iter().filter_map(|it| Some((it.zone.as_deref()?, it.at_ms))) {
                let domain = zones.entry(zone).or_default();
                domain.counts.expired += 1;
                domain.add_failure(app.name, at_ms);
            }
        }
        for digest in steady {
            all.counts.up += digest.row.counts.up;
            for (zone, (up, _)) in &digest.row.zones {
                zones.entry(zone).or_default().counts.up += up;
            }
        }
        if all.counts.overdue >= MIN_FAILED_INSTANCES
            && all.counts.overdue >= 9 * all.counts.up
            && all.spans_applications
        {
            found.report_lost_heartbeats(&all);
        } else {
            zones.iter().for_each(|(zone, domain)| found.check_zone(zone, domain, &all));
            found.check_hosts(applications, &all);
        }
        found.report_self_preservation(applications);
        found
    }

    pub(crate) fn explains(&self, instance: &ScannedInstance<'_>) -> bool {
        (self.are_heartbeats_lost && instance.health == InstanceHealth::Overdue)
            || self.is_zone_down(instance.summary.zone.as_deref())
            || self.hosts.contains(instance.summary.ip_addr.as_str())
    }

    pub(crate) fn is_zone_down(&self, zone: Option<&str>) -> bool {
        zone.is_some_and(|zone| self.zones.contains(zone))
    }

    pub(crate) fn is_zone_out_of_service(&self, zone: Option<&str>) -> bool {
        zone.is_some_and(|zone| self.zones_out_of_service.contains(zone))
    }

    /// The time at which self-preservation releases the last of these instances, or `None` if none is held.
    pub(crate) fn held_until_ms<'i>(
        &self,
        instances: impl Iterator<Item = &'i ScannedInstance<'i>>,
    ) -> Option<i64> {
        let is_held = |it: &&ScannedInstance<'_>| {
            it.health == InstanceHealth::Overdue
                && self.preservation.scopes.iter().any(|(scope, _)| scope.contains(it.app, it.registration()))
        };
        let expiry_ms = instances.filter(is_held).map(|it| self.clock.expiry_ms(it.instance)).max()?;
        Some(expiry_ms.saturating_add_unsigned(self.preservation.max_hold_ms))
    }

    fn outage(&self, alert: Alert, domain: &Domain<'_>, next_step: &str) -> Alert {
        let until_ms = self.held_until_ms(domain.instances.iter().copied());
        let held = if until_ms.is_some() {
            " Self-preservation keeps overdue instances listed, so clients still call them."
        } else {
            ""
        };
        let description = format!("{} UP; {}.{held}", domain.counts.up, domain.counts.describe());
        Alert {
            until_ms,
            expired: domain.counts.expired,
            affected: domain.counts.registered() - domain.counts.out_of_service,
            ..alert.explain(description, next_step).since(domain.last_failure_ms)
        }
    }

    fn report_lost_heartbeats(&mut self, all: &Domain<'_>) {
        let alert = Alert::new(
            AlertKind::HeartbeatsLost,
            Severity::Critical,
            "All instances",
            "are missing heartbeats",
        );
        let next_step = "Check the network, DNS and load balancer between the clients and this cluster.";
        self.alerts.push(Alert { affected: 0, ..self.outage(alert.keyed("all_silent"), all, next_step) });
        self.are_heartbeats_lost = true;
    }

    fn check_zone(&mut self, zone: &'s str, domain: &Domain<'_>, all: &Domain<'_>) {
        let alert = |kind, severity, predicate| {
            Alert::new(kind, severity, format!("Zone {zone}"), predicate).label("zone", zone)
        };
        let size = domain.counts.registered();
        if size >= MIN_FAILED_INSTANCES
            && all.counts.up > 0
            && domain.counts.up == 0
            && domain.instances.iter().all(|it| it.is_overridden_out_of_service())
        {
            let first = domain.instances.iter().min_by_key(|it| it.changed_ms());
            let renewing = domain.instances.iter().filter(|it| !it.is_overdue).count();
            let description = format!("{renewing} of its {size} instances still send heartbeats.");
            let alert =
                alert(AlertKind::ZoneOutOfService, Severity::Info, "is out of service").keyed("zone_out");
            let alert = alert.explain(description, "Return the zone to service when it has recovered.");
            let alert =
                alert.since(first.map(|it| it.changed_ms())).by(first.and_then(|it| it.override_author()));
            self.alerts.push(Alert { affected: size, ..alert });
            self.zones_out_of_service.insert(zone);
        } else if domain.failed() >= MIN_FAILED_INSTANCES && domain.is_down(all) {
            let alert = alert(AlertKind::ZoneOutage, Severity::Critical, "is down").keyed("zone_lost");
            let next_step = if domain.counts.down > domain.counts.overdue {
                "Check the dependencies that the zone's instances share: they reach the registry, but report DOWN."
            } else {
                "Check the zone, and take its instances out of service until it recovers."
            };
            self.alerts.push(self.outage(alert, domain, next_step));
            self.zones.insert(zone);
        }
    }

    fn check_hosts(&mut self, applications: &[ScannedApplication<'_>], all: &Domain<'s>) {
        let failed = all.instances.iter().filter(|it| it.health.is_failed() && !self.explains(it));
        let mut hosts: BTreeMap<&str, Domain<'_>> =
            failed.map(|it| (it.summary.ip_addr.as_str(), Domain::default())).collect();
        // A heartbeat proves that the host is up, whatever the instance's status.
        for renewing in applications.iter().flat_map(|app| app.instances).filter(|it| !it.is_overdue) {
            hosts.remove(renewing.summary.ip_addr.as_str());
        }
        for instance in &all.instances {
            if let Some(domain) = hosts.get_mut(instance.summary.ip_addr.as_str()) {
                domain.add(instance);
            }
        }
        for (address, domain) in hosts.iter().filter(|(_, domain)| domain.is_down(all)) {
            let subject = format!("Host {}", domain.instances[0].summary.host_name);
            let alert = Alert {
                key: key(HOST_KEY_PREFIX, format_args!("Host {address}")),
                legacy_key: Some(key(HOST_KEY_PREFIX, &subject)),
                ..Alert::new(AlertKind::HostOutage, Severity::Critical, subject, "is down")
                    .label("host", address)
            };
            self.alerts.push(self.outage(
                alert,
                domain,
                "Check the host, and take its instances out of service until it recovers.",
            ));
            self.hosts.insert(address);
        }
    }

    fn report_self_preservation(&mut self, applications: &[ScannedApplication<'_>]) {
        for (scope, SelfPreservation { since_ms, stats: silence }) in &self.preservation.scopes {
            let in_scope = applications
                .iter()
                .filter(|app| scope.application().is_none_or(|own| own.as_str() == app.name));
            let overdue =
                in_scope.flat_map(|app| app.instances).filter(|it| it.health == InstanceHealth::Overdue);
            let held: Vec<_> = overdue.filter(|it| scope.contains(it.app, it.registration())).collect();
            let alert = |subject: String| {
                Alert::new(AlertKind::SelfPreservation, Severity::Warning, subject, "is in self-preservation")
            };
            let mut alert = match scope {
                PreservationScope::Cluster => Alert {
                    legacy_key: Some(key("self_preservation", "All instances")),
                    ..alert("The registry".to_owned())
                },
                PreservationScope::Site(site) => alert(format!("Site {site}")).label("site", site),
                PreservationScope::Application(app) => alert(app.to_string()).label(APPLICATION_LABEL, app),
            };
            alert.is_inhibited = !held.is_empty() && held.iter().all(|it| self.explains(it));
            alert.until_ms = self.held_until_ms(held.into_iter());
            let description = format!(
                "{} of {} stopped renewing together. They stay listed, so clients still call them.",
                silence.overdue,
                plural(silence.leases as usize, "lease")
            );
            let next_step = "Check the network to these instances. Deregister those that you know are dead.";
            self.alerts.push(alert.explain(description, next_step).since(Some(*since_ms)));
        }
    }
}
