//! Failures that span applications: a zone, a host, or the network to this cluster. Each raises a single
//! alert, which inhibits the alerts of the affected applications.
//!
//! Heartbeats stop and resume over a whole interval. A wide alert therefore counts late instances, so that it fires as
//! soon as the first one is overdue, and it defers narrower alerts until its ending is recorded.
//!
//! Instances that died with a node cannot be distinguished from clients that hang on it. If that leaves an application
//! without a healthy instance, the zone's alert or else `heartbeats_lost` names both the node and the application.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rs_registry_api::applications::Counts;
use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::{
    APPLICATION_LABEL, DELTA_RETENTION_MS, HealthState, InstanceKey, PreservationScope, SelfPreservation,
    Severity, Vacancy,
};

use super::alert::{
    ALL_INSTANCES, Alert, AlertKind, Inhibition, Scope, argument, describe_hosts, instance_arguments, key,
    list_up_to, plural, scope,
};
use super::holds::{HoldEstimator, TrappedClient};
use super::scan::{MAX_FAILURE_SPREAD_MS, ScannedApplication, ScannedInstance, has_failed_together};
use super::steady::Digest;

/// Minimum number of failed instances for a correlated failure. Fewer could be a coincidence.
const MIN_FAILED_INSTANCES: usize = 3;
/// For this long, a lost instance can start the outage of a zone that still has others.
const OUTAGE_ONSET_MS: i64 = DELTA_RETENTION_MS + MAX_FAILURE_SPREAD_MS;
const MAX_LISTED_APPLICATIONS: usize = 20;
const HOST_KEY_PREFIX: &str = "host_lost";
/// The label `host` has the address.
pub(super) const HOST_NAME_LABEL: &str = "host_name";

/// The scopes in which self-preservation is active, and the leases that are held.
#[derive(Debug, Clone, Default)]
pub(crate) struct Preservation {
    pub scopes: Vec<(PreservationScope, SelfPreservation)>,
    pub holds: HoldEstimator,
    /// The overdue instances that are held for a node or an issuer instead.
    pub on_broken_paths: BTreeSet<InstanceKey>,
    pub(super) trapped: BTreeMap<InstanceKey, TrappedClient>,
}

pub(crate) struct FailureDomains<'s> {
    pub alerts: Vec<Alert>,
    /// The domains that are down or recovering. [`ALL_INSTANCES`] stands for the network to this cluster.
    failed: BTreeMap<Scope<'s>, Inhibition>,
    zones_out_of_service: BTreeSet<&'s str>,
    applications: &'s [ScannedApplication<'s>],
    preservation: &'s Preservation,
}

/// The instances of a zone or host.
#[derive(Default)]
struct Domain<'s> {
    /// Excludes those of steady applications, which are only counted.
    instances: Vec<&'s ScannedInstance<'s>>,
    /// Counts marked instances as they would be without probes, or as `DOWN` if they are not serving.
    counts: Counts,
    /// The expired instances that predate [`OUTAGE_ONSET_MS`], unless an outage has been announced.
    old_losses: usize,
    failed_applications: BTreeSet<&'s str>,
    expiries_ms: Vec<i64>,
    last_failure_ms: Option<i64>,
    /// False while instances are only late, or have not hung on a node for long.
    is_confirmed: bool,
}

impl<'s> Domain<'s> {
    fn add(&mut self, instance: &'s ScannedInstance<'s>, is_lost: bool) {
        self.instances.push(instance);
        match instance.health {
            InstanceHealth::Up | InstanceHealth::Overdue | InstanceHealth::Crashed if instance.is_late => {
                self.counts.overdue += 1;
                self.is_confirmed |= is_lost;
                self.add_failure(instance.app.as_str(), instance.instance.heartbeat_ms());
            }
            // It has just registered, so it reaches the cluster.
            InstanceHealth::Overdue => self.counts.starting += 1,
            InstanceHealth::Crashed => self.counts.up += 1,
            InstanceHealth::NotServing if instance.is_recently_marked => self.counts.up += 1,
            InstanceHealth::Down | InstanceHealth::NotServing => {
                self.counts.down += 1;
                self.is_confirmed = true;
                self.add_failure(instance.app.as_str(), instance.changed_ms());
            }
            _ => instance.add_to(&mut self.counts),
        }
    }

    fn add_expired(&mut self, app: &'s str, at_ms: i64) {
        self.counts.expired += 1;
        self.expiries_ms.push(at_ms);
        self.is_confirmed = true;
        self.add_failure(app, at_ms);
    }

    fn add_failure(&mut self, app: &'s str, at_ms: i64) {
        self.failed_applications.insert(app);
        self.last_failure_ms = self.last_failure_ms.max(Some(at_ms));
    }

    fn spans_applications(&self) -> bool {
        self.failed_applications.len() > 1
    }

    /// Counts the instances by state, without those that died before this failure.
    fn describe(&self) -> String {
        let expiries_ms = self.expiries_ms.iter();
        let expired = expiries_ms.filter(|at_ms| has_failed_together(**at_ms, self.last_failure_ms)).count();
        let states = Counts { expired, ..self.counts }.describe();
        match self.counts.up {
            0 => format!("{states}."),
            up => format!("{states}; {up} still healthy."),
        }
    }

    /// Old losses count only if no instance is UP or drained; otherwise they may be left over from scaling in.
    fn failed(&self) -> usize {
        let scaled_in = if self.counts.up + self.counts.out_of_service == 0 { 0 } else { self.old_losses };
        self.counts.down + self.counts.overdue + self.counts.expired - scaled_in
    }

    /// Whether at least 90% of its instances have failed or are late.
    fn has_mostly_failed(&self) -> bool {
        self.failed() >= 9 * (self.counts.up + self.counts.starting + self.counts.unknown)
    }

    /// A domain is down if it has mostly failed while most instances outside it are healthy.
    fn is_down(&self, all: &Self) -> bool {
        let others_failed = all.counts.down + all.counts.overdue - self.counts.down - self.counts.overdue;
        self.spans_applications()
            && self.is_confirmed
            && self.has_mostly_failed()
            && all.counts.up - self.counts.up > others_failed
    }
}

impl<'s> FailureDomains<'s> {
    pub(crate) fn find(
        applications: &'s [ScannedApplication<'s>],
        steady: &'s [Arc<Digest>],
        preservation: &'s Preservation,
        state: &'s HealthState,
        now_ms: i64,
    ) -> Self {
        let recorded = state.alerts.values().filter_map(|record| record.notification.as_ref());
        let outages = recorded
            .filter(|last| last.severity == Severity::Critical || last.kind == AlertKind::HostOutage.as_str())
            .filter_map(scope);
        let failed = outages.map(|scope| (scope, Inhibition::Deferred)).collect();
        let mut found = Self {
            alerts: Vec::new(),
            failed,
            zones_out_of_service: BTreeSet::new(),
            applications,
            preservation,
        };
        let (mut all, mut zones) = (Domain::default(), BTreeMap::<&str, Domain<'_>>::new());
        for app in applications.iter().filter(|app| !app.is_lane) {
            for instance in app.instances.iter().filter(|scanned| !scanned.is_job()) {
                if found.has_broken_path(instance) && found.trapped(instance).is_none() {
                    continue;
                }
                let is_lost = found.is_lost(instance);
                all.add(instance, is_lost);
                if let Some(zone) = instance.summary.zone {
                    zones.entry(zone).or_default().add(instance, is_lost);
                }
            }
            for vacancy in &app.missing {
                let Some(zone) = vacancy.zone.as_deref() else { continue };
                let is_announced = found.inhibition(("zone", zone)) == Inhibition::Deferred;
                let is_old = now_ms.saturating_sub(vacancy.expired_ms) > OUTAGE_ONSET_MS;
                let domain = zones.entry(zone).or_default();
                domain.add_expired(app.name, vacancy.expired_ms);
                domain.old_losses += usize::from(is_old && !is_announced);
            }
        }
        for digest in steady {
            all.counts.up += digest.row.counts().up;
            for (zone, up) in digest.row.zones() {
                zones.entry(zone).or_default().counts.up += up;
            }
        }
        if all.counts.overdue >= MIN_FAILED_INSTANCES
            && all.counts.overdue >= 9 * all.counts.up
            && all.spans_applications()
            && all.instances.iter().any(|scanned| found.is_lost(scanned))
        {
            found.report_lost_heartbeats(&all);
        } else {
            let down_zones = found.down_zones(&zones, &all);
            if found.has_node_cut_off_applications(&down_zones, &all) {
                found.report_lost_heartbeats(&all);
            }
            for (zone, domain) in &zones {
                found.check_zone(zone, domain, &all, down_zones.contains(zone));
            }
            found.check_hosts(applications, &all);
        }
        found.report_self_preservation(applications, &zones);
        found
    }

    fn inhibition(&self, scope: Scope<'_>) -> Inhibition {
        self.failed.get(&scope).copied().unwrap_or(Inhibition::None)
    }

    fn has_broken_path(&self, instance: &ScannedInstance<'_>) -> bool {
        instance.is_late
            && self
                .preservation
                .on_broken_paths
                .contains(&InstanceKey::new(instance.app.clone(), instance.id.clone()))
    }

    fn trapped(&self, instance: &ScannedInstance<'_>) -> Option<TrappedClient> {
        if !instance.has_stopped_renewing() {
            return None;
        }
        self.preservation.trapped.get(&InstanceKey::new(instance.app.clone(), instance.id.clone())).copied()
    }

    /// Whether the instance has been overdue for long enough to confirm a wide failure.
    fn is_lost(&self, instance: &ScannedInstance<'_>) -> bool {
        instance.has_stopped_renewing() && self.trapped(instance).is_none_or(|client| client.is_lasting)
    }

    fn is_lost_with_node(&self, instance: &ScannedInstance<'_>) -> bool {
        self.trapped(instance).is_some_and(|client| client.is_lasting)
    }

    /// The failed instances of the applications that lost their last healthy one with a node, and have not paged.
    fn cut_off_instances(&self) -> impl Iterator<Item = &ScannedInstance<'_>> {
        let cut_off = self.applications.iter().filter(|app| {
            !app.is_lane
                && app.serving() + app.pending() == 0
                && app.in_service.iter().any(|scanned| self.is_lost_with_node(scanned))
                && self.inhibition((APPLICATION_LABEL, app.name)) == Inhibition::None
        });
        cut_off.flat_map(|app| &app.in_service).copied().filter(|scanned| scanned.health.is_failed())
    }

    /// Clients back off for minutes after their node returns, so an announced zone stays down while it cuts off an
    /// application.
    fn down_zones(&self, zones: &BTreeMap<&'s str, Domain<'_>>, all: &Domain<'_>) -> BTreeSet<&'s str> {
        let mut down = BTreeSet::new();
        for (zone, domain) in zones {
            let is_continued = self.inhibition(("zone", zone)) == Inhibition::Deferred
                && self.cut_off_instances().any(|scanned| scanned.summary.zone == Some(*zone));
            if is_continued || (domain.failed() >= MIN_FAILED_INSTANCES && domain.is_down(all)) {
                down.insert(*zone);
            }
        }
        down
    }

    /// Clients hang on a node and escape from it one by one, so once announced, this holds until all have returned.
    fn has_node_cut_off_applications(&self, down_zones: &BTreeSet<&str>, all: &Domain<'_>) -> bool {
        let is_elsewhere = |scanned: &ScannedInstance<'_>| {
            scanned.summary.zone.is_none_or(|zone| !down_zones.contains(zone))
        };
        let is_continued = self.inhibition(ALL_INSTANCES) == Inhibition::Deferred
            && all.instances.iter().any(|scanned| self.is_lost_with_node(scanned) && is_elsewhere(scanned));
        is_continued || self.cut_off_instances().any(is_elsewhere)
    }

    fn trapping_node(&self, domain: &Domain<'_>) -> Option<u64> {
        domain.instances.iter().find_map(|scanned| self.trapped(scanned)?.node_id)
    }

    /// Names the node that a domain's clients may hang on, and the applications whose outage alerts that inhibits.
    fn describe_node_outage(&self, domain: &Domain<'_>) -> Option<String> {
        let cause = match self.trapping_node(domain) {
            Some(node_id) => format!(" Instances have failed, or their clients hang on node {node_id}."),
            None if domain.instances.iter().any(|scanned| self.trapped(scanned).is_some()) => {
                " Instances have failed, or their clients back off after an outage of the cluster.".to_owned()
            }
            None => return None,
        };
        let members: BTreeSet<&str> = domain.instances.iter().map(|scanned| scanned.app.as_str()).collect();
        let mut down = Vec::new();
        for app in self.applications.iter().filter(|app| members.contains(app.name)) {
            let serves =
                app.in_service.iter().any(|scanned| scanned.health == InstanceHealth::Up && !scanned.is_late);
            if !serves && !app.in_service.is_empty() {
                down.push(app.name);
            }
        }
        if down.is_empty() {
            return Some(cause);
        }
        Some(format!("{cause} No healthy instances: {}.", list_up_to(MAX_LISTED_APPLICATIONS, down.iter())))
    }

    /// Whether the instance may be alive, but cut off from the cluster.
    pub(super) fn explains_silence(&self, instance: &ScannedInstance<'_>) -> Inhibition {
        if !instance.is_silent() {
            return Inhibition::None;
        }
        let is_lost_with_zone = self.is_lost_with_node(instance) && self.is_zone_down(instance.summary.zone);
        if self.has_broken_path(instance) || is_lost_with_zone {
            Inhibition::Inhibited
        } else {
            self.inhibition(ALL_INSTANCES)
        }
    }

    pub(super) fn explains(&self, instance: &ScannedInstance<'_>) -> Inhibition {
        let summary = &instance.summary;
        self.explains_silence(instance).max(self.explains_location(summary.zone, summary.ip_addr))
    }

    pub(super) fn explains_vacancy(&self, vacancy: &Vacancy) -> Inhibition {
        self.inhibition(ALL_INSTANCES).max(self.explains_location(vacancy.zone.as_deref(), &vacancy.ip_addr))
    }

    fn explains_location(&self, zone: Option<&str>, ip_addr: &str) -> Inhibition {
        let by_zone = zone.map_or(Inhibition::None, |zone| self.inhibition(("zone", zone)));
        by_zone.max(self.inhibition(("host", ip_addr)))
    }

    pub(crate) fn is_zone_down(&self, zone: Option<&str>) -> bool {
        zone.is_some_and(|zone| self.inhibition(("zone", zone)) == Inhibition::Inhibited)
    }

    pub(crate) fn is_zone_out_of_service(&self, zone: Option<&str>) -> bool {
        zone.is_some_and(|zone| self.zones_out_of_service.contains(zone))
    }

    /// The time at which self-preservation releases the last of these instances, or `None` if none is held.
    pub(crate) fn held_until_ms<'i>(
        &self,
        instances: impl Iterator<Item = &'i ScannedInstance<'i>>,
    ) -> Option<i64> {
        let overdue = instances.filter(|scanned| scanned.health == InstanceHealth::Overdue);
        let deadline =
            overdue.filter_map(|scanned| self.preservation.holds.preserved_until(scanned)).max()?;
        Some(deadline.0)
    }

    /// `details` are sentences about what has failed, each with a leading space.
    fn outage(&self, alert: Alert, domain: &Domain<'_>, details: &str, next_step: &str) -> Alert {
        let until_ms = self.held_until_ms(domain.instances.iter().copied());
        let held = if until_ms.is_some() {
            " Self-preservation keeps overdue instances listed, so callers still use them."
        } else {
            ""
        };
        let node = self.describe_node_outage(domain).unwrap_or_default();
        let description = format!("{}{node}{details}{held}", domain.describe());
        Alert {
            until_ms,
            expired: domain.counts.expired,
            affected: domain.counts.registered() - domain.counts.out_of_service,
            ..alert.explain(description, next_step).since(domain.last_failure_ms)
        }
    }

    fn report_lost_heartbeats(&mut self, all: &Domain<'_>) {
        let mut alert = Alert::new(
            AlertKind::HeartbeatsLost,
            Severity::Critical,
            "All instances",
            "are missing heartbeats",
        );
        let mut next_step = "Check the network, DNS and load balancer between the clients and this cluster.";
        if let Some(node_id) = self.trapping_node(all) {
            alert.summary = format!("Instances are missing heartbeats since the outage of node {node_id}");
            next_step = "Restart or stop that node so that its clients fail over, and check the instances that do not return. `rs-registry get holds` lists them.";
        }
        self.alerts.push(Alert { affected: 0, ..self.outage(alert.keyed("all_silent"), all, "", next_step) });
        self.failed.insert(ALL_INSTANCES, Inhibition::Inhibited);
    }

    fn check_zone(&mut self, zone: &'s str, domain: &Domain<'s>, all: &Domain<'_>, is_down: bool) {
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
            let renewing = domain.instances.iter().filter(|scanned| !scanned.is_late).count();
            let description = match renewing {
                0 => format!("None of its {size} instances sends heartbeats."),
                _ => format!("{renewing} of its {size} instances still send heartbeats."),
            };
            let alert =
                alert(AlertKind::ZoneOutOfService, Severity::Info, "is out of service").keyed("zone_out");
            let next_step = "When it has recovered, return it to service in the dashboard, or remove each override \
                             that `rs-registry get overrides` lists.";
            let alert = alert.explain(description, next_step);
            let alert =
                alert.since(first.map(|it| it.changed_ms())).by(first.and_then(|it| it.override_author()));
            self.alerts.push(Alert { affected: size, ..alert });
            self.zones_out_of_service.insert(zone);
        } else if is_down {
            let alert = alert(AlertKind::ZoneOutage, Severity::Critical, "is down").keyed("zone_lost");
            let next_step = if domain.counts.down > domain.counts.overdue {
                "Check the dependencies that the zone's instances share: they reach the registry, but report DOWN.".to_owned()
            } else {
                let called =
                    domain.instances.iter().filter(|scanned| scanned.is_late && scanned.health.is_called());
                zone_next_step(zone, called.count())
            };
            let hosts = describe_hosts(&self.failed_hosts(zone, domain));
            let inhibition = self.inhibition(ALL_INSTANCES);
            self.alerts.push(Alert { inhibition, ..self.outage(alert, domain, &hosts, &next_step) });
            self.failed.insert(("zone", zone), Inhibition::Inhibited);
        }
    }

    fn failed_hosts(&self, zone: &str, domain: &Domain<'s>) -> BTreeSet<&'s str> {
        let mut hosts = BTreeSet::new();
        for scanned in &domain.instances {
            if scanned.is_late || matches!(scanned.health, InstanceHealth::Down | InstanceHealth::NotServing)
            {
                hosts.insert(scanned.summary.host_name);
            }
        }
        // Only the address of an expired instance is known.
        for vacancy in self.applications.iter().flat_map(|app| &app.missing) {
            if vacancy.zone.as_deref() == Some(zone)
                && has_failed_together(vacancy.expired_ms, domain.last_failure_ms)
            {
                hosts.insert(&vacancy.ip_addr);
            }
        }
        hosts
    }

    fn check_hosts(&mut self, applications: &[ScannedApplication<'s>], all: &Domain<'s>) {
        let mut hosts: BTreeMap<&str, Domain<'_>> = BTreeMap::new();
        let mut zones = BTreeMap::new();
        for failed in all.instances.iter().filter(|scanned| scanned.health.is_failed()) {
            hosts.entry(failed.summary.ip_addr).or_default();
            zones.insert(failed.summary.ip_addr, failed.summary.zone);
        }
        for app in applications {
            for vacancy in &app.missing {
                hosts.entry(&vacancy.ip_addr).or_default().add_expired(app.name, vacancy.expired_ms);
                zones.insert(&vacancy.ip_addr, vacancy.zone.as_deref());
            }
        }
        hosts.retain(|address, _| !self.is_zone_down(zones[address]));
        // A heartbeat proves that the host is up, whatever the instance's status.
        for renewing in applications.iter().flat_map(|app| app.instances).filter(|scanned| !scanned.is_late) {
            hosts.remove(renewing.summary.ip_addr);
        }
        for instance in all.instances.iter().filter(|scanned| !self.has_broken_path(scanned)) {
            if let Some(domain) = hosts.get_mut(instance.summary.ip_addr) {
                domain.add(instance, self.is_lost(instance));
            }
        }
        for (address, domain) in hosts.iter().filter(|(_, domain)| domain.is_down(all)) {
            let name = domain.instances.first().map_or(*address, |scanned| scanned.summary.host_name);
            let subject = format!("Host {name}");
            let by_zone = zones[address].map_or(Inhibition::None, |zone| self.inhibition(("zone", zone)));
            let alert = Alert {
                inhibition: by_zone.max(self.inhibition(ALL_INSTANCES)),
                key: key(HOST_KEY_PREFIX, format_args!("Host {address}")),
                legacy_key: Some(key(HOST_KEY_PREFIX, &subject)),
                ..Alert::new(AlertKind::HostOutage, Severity::Warning, subject, "is down")
                    .label("host", address)
                    .label(HOST_NAME_LABEL, name)
            };
            let applications = list_up_to(MAX_LISTED_APPLICATIONS, domain.failed_applications.iter());
            let details = format!(" Applications: {applications}.");
            self.alerts.push(self.outage(alert, domain, &details, &host_next_step(domain)));
            self.failed.insert(("host", address), Inhibition::Inhibited);
        }
    }

    fn report_self_preservation(
        &mut self,
        applications: &[ScannedApplication<'_>],
        zones: &BTreeMap<&str, Domain<'_>>,
    ) {
        for (scope, SelfPreservation { since_ms, .. }) in &self.preservation.scopes {
            let mut in_scope = applications
                .iter()
                .filter(|app| scope.application().is_none_or(|own| own.as_str() == app.name));
            let overdue = in_scope
                .clone()
                .flat_map(|app| app.instances)
                .filter(|scanned| scanned.has_stopped_renewing() && scanned.health.is_called());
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
            alert.inhibition =
                held.iter().map(|scanned| self.explains(scanned)).min().unwrap_or(Inhibition::None);
            // Other applications still reach the cluster, so this one's availability alert decides what is announced.
            if scope.application().is_some() {
                alert.severity = Severity::Info;
                if in_scope.any(|app| app.serving() == 0) {
                    alert.inhibition = Inhibition::Inhibited;
                }
            }
            let (description, next_step) = explain_self_preservation(&held, zones);
            alert.until_ms = self.held_until_ms(held.into_iter());
            self.alerts.push(alert.explain(description, next_step).since(Some(*since_ms)));
        }
    }
}

/// `listed` is the number of failed instances that callers still get.
fn zone_next_step(zone: &str, listed: usize) -> String {
    if listed == 0 {
        return "Check the zone. Callers no longer get its failed instances.".to_owned();
    }
    format!(
        "Check the zone, and take it out of service until it recovers: `rs-registry drain --match zone={}`.",
        argument(zone, "ZONE")
    )
}

fn host_next_step(host: &Domain<'_>) -> String {
    let Some(listed) = host.instances.iter().find(|scanned| scanned.health.is_called()) else {
        return "Check the host. Callers no longer get its instances.".to_owned();
    };
    let instance = instance_arguments(listed.app.as_str(), listed.id.as_str());
    format!(
        "Check the host. If it is dead, deregister each of its instances, as in `rs-registry delete {instance}`."
    )
}

/// The description and the next step. This may be the first message about a zone's failure, which is not confirmed
/// until the instances with the longest intervals are late too.
fn explain_self_preservation(
    held: &[&ScannedInstance<'_>],
    zones: &BTreeMap<&str, Domain<'_>>,
) -> (String, String) {
    let consequence = "They stay listed, so callers still use them.";
    let cleanup = "`rs-registry get holds` lists the instances; deregister those that you know are dead.";
    let main_zone = if zones.len() > 1 { main_zone(held) } else { None };
    let Some((zone, in_zone)) = main_zone else {
        let instances = if held.len() < 2 { "Instances".to_owned() } else { plural(held.len(), "instance") };
        let description = format!("{instances} stopped renewing together. {consequence}");
        return (description, format!("Check the network. {cleanup}"));
    };
    let instances = plural(in_zone.len(), "instance");
    let hosts = describe_hosts(&in_zone.iter().map(|scanned| scanned.summary.host_name).collect());
    let description = format!("{instances} in zone {zone} stopped renewing together. {consequence}{hosts}");
    if zones.get(zone).is_some_and(Domain::has_mostly_failed) {
        return (description, zone_next_step(zone, in_zone.len()));
    }
    (description, format!("Check that zone. {cleanup}"))
}

/// The zone that has most of these instances, and its share of them.
fn main_zone<'i, 's>(
    instances: &[&'i ScannedInstance<'s>],
) -> Option<(&'i str, Vec<&'i ScannedInstance<'s>>)> {
    let mut by_zone: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for scanned in instances {
        if let Some(zone) = scanned.summary.zone {
            by_zone.entry(zone).or_default().push(*scanned);
        }
    }
    by_zone.into_iter().find(|(_, in_zone)| 2 * in_zone.len() > instances.len())
}
