//! The pre-migration check: what is misconfigured in a registry, or would behave differently on rs-registry.
//!
//! Each rule corresponds to a row of `docs/reference/differences.md` or to a warning that a node would log. Metadata values are
//! never included, because they may be secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use rs_registry_core::eureka::printable_name;
use rs_registry_core::registry::{
    DEFAULT_DURATION_SECS, DEFAULT_RENEWAL_INTERVAL_SECS, Instance, InstanceKey, InstanceSummary, LeaseTerms,
    Misconfiguration, Registration, Status, duplicate_addresses, redact_value,
};
use rs_registry_support::input::printable;
use serde_json::{Value, json};

use super::once::Import;
use crate::import::merge::ImportReconciler;

pub(crate) fn check(import: &Import) -> Report {
    let mut report = Report::new(import.skipped.count());
    for (key, listed) in import.reconciler.newest_entries() {
        for finding in instance_findings(key, &listed.registration) {
            report.add(key, finding);
        }
    }
    check_registry(&import.reconciler, &mut report);
    for (name, reason) in import.skipped.reasons() {
        report.add_rejected(name, reason);
    }
    report
}

const MAX_LISTED_NAMES: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    /// The instance would not be imported.
    Error,
    /// The client is misconfigured, or needs a change before it moves.
    Warning,
    /// The behavior differs, but is usually harmless.
    Note,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    pub severity: Severity,
    pub message: String,
    pub advice: &'static str,
}

impl Finding {
    pub(crate) fn warning(message: impl Into<String>, advice: &'static str) -> Self {
        Self { severity: Severity::Warning, message: message.into(), advice }
    }

    pub(crate) fn note(message: impl Into<String>, advice: &'static str) -> Self {
        Self { severity: Severity::Note, message: message.into(), advice }
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Note => "note",
        })
    }
}

/// Joins the first few names and counts the rest.
pub(crate) fn abbreviate(names: impl ExactSizeIterator<Item = impl fmt::Display>) -> String {
    let omitted = names.len().saturating_sub(MAX_LISTED_NAMES);
    let listed = names.take(MAX_LISTED_NAMES).map(|name| name.to_string()).collect::<Vec<_>>().join(", ");
    if omitted == 0 { listed } else { format!("{listed} and {omitted} more") }
}

/// JHipster's default. At or below this interval, the common 5 s client timeout leaves no time to fail over.
const MAX_SHORT_INTERVAL_SECS: u32 = 5;

pub(crate) fn instance_findings(key: &InstanceKey, registration: &Registration) -> Vec<Finding> {
    let instance = registration.instance.decode();
    let misconfigurations =
        Misconfiguration::of(&instance).map(|it| Finding::warning(it.to_string(), it.advice()));
    let others = [
        failover_timeout(&instance),
        lease_lifetime(instance.lease_terms()),
        unresolved_placeholder(key, &instance),
        slash_in_id(key),
        auto_scaling_group(&instance),
        status(registration),
        secret_metadata(&instance),
    ];
    misconfigurations.chain(others.into_iter().flatten()).collect()
}

/// Warns if the renewal interval is too short for failover, using the three-node limits in `docs/clients/clients.md`.
fn failover_timeout(instance: &Instance) -> Option<Finding> {
    let interval_secs = instance.renewal_interval_secs;
    let max_timeout_ms = match interval_secs {
        1..=2 => interval_secs * 500,
        3..=MAX_SHORT_INTERVAL_SECS => 2000,
        _ => return None,
    };
    Some(Finding::warning(
        format!(
            "Spring cancels a heartbeat after the renewal interval of {interval_secs} s, so failover needs \
             client timeouts of at most {max_timeout_ms} ms"
        ),
        "Check the client's connect-timeout and socket-timeout; see docs/clients/clients.md.",
    ))
}

/// Default leases are covered once for the whole report.
fn lease_lifetime(terms: LeaseTerms) -> Option<Finding> {
    if terms == LeaseTerms::from_secs(DEFAULT_RENEWAL_INTERVAL_SECS, DEFAULT_DURATION_SECS) {
        return None;
    }
    let [interval, duration, effective] =
        [terms.interval_ms, terms.duration_ms, terms.effective_ms()].map(|ms| ms / 1000);
    let on_eureka = duration * 2;
    let comparison = if effective == on_eureka {
        "as on Eureka".to_owned()
    } else {
        format!("instead of {on_eureka} s on Eureka")
    };
    Some(Finding::note(
        format!(
            "lease (interval {interval} s, duration {duration} s) expires {effective} s after the last \
             heartbeat, {comparison}"
        ),
        "Raise the lease duration if the client can pause for that long.",
    ))
}

fn unresolved_placeholder(key: &InstanceKey, instance: &Instance) -> Option<Finding> {
    let fields = [
        ("instanceId", key.id.as_str()),
        ("hostName", &instance.host_name),
        ("ipAddr", &instance.ip_addr),
        ("vipAddress", instance.vip_address.as_deref().unwrap_or_default()),
    ];
    let fields: Vec<&str> =
        fields.iter().filter(|(_, value)| value.contains("${")).map(|(name, _)| *name).collect();
    (!fields.is_empty()).then(|| {
        Finding::warning(
            format!("unresolved ${{…}} placeholder in {}", fields.join(", ")),
            "Define the variable. Until then, all replicas register the same value and may share one \
             instance ID.",
        )
    })
}

fn slash_in_id(key: &InstanceKey) -> Option<Finding> {
    key.id.as_str().contains('/').then(|| {
        Finding::warning(
            "instance ID contains a slash, so most clients cannot renew their lease",
            "Remove the slash from eureka.instance.instance-id.",
        )
    })
}

fn auto_scaling_group(instance: &Instance) -> Option<Finding> {
    instance.asg_name.as_deref().filter(|name| !name.is_empty()).map(|_| {
        Finding::warning(
            "belongs to an AWS auto scaling group, but disabling the group will not take it out of service",
            "Use `rs-registry drain` in deployments instead.",
        )
    })
}

fn status(registration: &Registration) -> Option<Finding> {
    let message = match (registration.overridden, registration.status) {
        (Some(status), _) => format!("status override {} ends when the instance expires or deregisters", status.as_str()),
        (None, Status::OutOfService) => {
            "OUT_OF_SERVICE without an override; unlike on Eureka, it becomes UP when its client registers as UP".to_owned()
        }
        (None, _) => return None,
    };
    Some(Finding::note(message, "To keep the status, set it with `rs-registry put-status` after the import."))
}

fn secret_metadata(instance: &Instance) -> Option<Finding> {
    let secrets = instance.metadata.iter().filter(|(name, value)| redact_value(name, value) != *value);
    let names: Vec<String> = secrets.map(|(name, _)| printable_name(name)).collect();
    (!names.is_empty()).then(|| {
        Finding::note(
            format!(
                "secrets in metadata ({}) are redacted in logs, the dashboard, webhooks, Prometheus targets and xDS",
                abbreviate(names.iter())
            ),
            "Registry reads still return them, as on Eureka, so require authentication for reads.",
        )
    })
}

pub(crate) fn check_registry(merged: &ImportReconciler, report: &mut Report) {
    shared_addresses(merged, report);
    ids_shared_by_processes(merged, report);
    ids_shared_by_applications(merged, report);
}

fn shared_addresses(merged: &ImportReconciler, report: &mut Report) {
    let summaries: Vec<(&InstanceKey, InstanceSummary<'_>)> =
        merged.newest_entries().map(|(key, listed)| (key, listed.registration.instance.summary())).collect();
    for (address, keys) in duplicate_addresses(summaries.iter().map(|(key, summary)| (*key, summary))) {
        let names = abbreviate(keys.iter().map(|key| printable_name(&key.to_string())));
        let finding = Finding::warning(
            format!("address {address} is shared by {names}"),
            "All of them stay registered. Unless they are behind one proxy, register an address that \
             callers can reach.",
        );
        for key in keys {
            report.add(key, finding.clone());
        }
    }
}

/// A server stores one registration per ID, so shared IDs are detectable only across servers or dumps.
fn ids_shared_by_processes(merged: &ImportReconciler, report: &mut Report) {
    for (key, _) in merged.newest_entries() {
        let summaries = merged.all_entries(key).map(|listed| listed.registration.instance.summary());
        let addresses: BTreeSet<_> =
            summaries.map(|summary| (summary.ip_addr, summary.port.or(summary.secure_port))).collect();
        if addresses.len() > 1 {
            let addresses = abbreviate(addresses.iter().map(|(ip, port)| match port {
                Some(port) => format!("{} port {port}", printable_name(ip)),
                None => printable_name(ip),
            }));
            let finding = Finding::warning(
                format!("one instance ID is registered with different addresses: {addresses}"),
                "Two processes share this ID, unless the instance just moved. Give each a unique \
                 eureka.instance.instance-id.",
            );
            report.add(key, finding);
        }
    }
}

fn ids_shared_by_applications(merged: &ImportReconciler, report: &mut Report) {
    let mut by_id: BTreeMap<&str, Vec<&InstanceKey>> = BTreeMap::new();
    for (key, _) in merged.newest_entries() {
        by_id.entry(key.id.as_str()).or_default().push(key);
    }
    for keys in by_id.into_values().filter(|keys| keys.len() > 1) {
        let apps = abbreviate(keys.iter().map(|key| printable_name(key.app.as_str())));
        let finding = Finding::note(
            format!(
                "instance ID is used by {apps}; unlike on Eureka, a status override applies to only one of \
                 them"
            ),
            "Set overrides per application, and do not look the instance up by id alone.",
        );
        for key in keys {
            report.add(key, finding.clone());
        }
    }
}

#[derive(Debug)]
pub(crate) struct Report {
    /// The ids of the affected instances, by application and finding.
    applications: BTreeMap<String, BTreeMap<Finding, Vec<String>>>,
    /// Rejected instances that have no finding, because the import retains only a limited number of reasons.
    unlisted_rejections: usize,
}

impl Report {
    fn new(rejected_instances: usize) -> Self {
        Self { applications: BTreeMap::new(), unlisted_rejections: rejected_instances }
    }

    fn add(&mut self, key: &InstanceKey, finding: Finding) {
        self.insert(key.app.as_str(), key.id.as_str(), finding);
    }

    /// `name` has the form `APP(id)`; a rejected instance may have no valid key.
    fn add_rejected(&mut self, name: &str, reason: &str) {
        let (app, id) = name.strip_suffix(')').and_then(|name| name.split_once('(')).unwrap_or((name, "?"));
        let finding = Finding {
            severity: Severity::Error,
            message: format!("would be rejected: {reason}"),
            advice: "Fix the registration before you move this client; see docs/reference/limits.md.",
        };
        self.insert(app, id, finding);
        self.unlisted_rejections = self.unlisted_rejections.saturating_sub(1);
    }

    fn insert(&mut self, app: &str, id: &str, finding: Finding) {
        let findings = self.applications.entry(app.to_owned()).or_default();
        findings.entry(finding).or_default().push(printable_name(id));
    }

    /// Unlike the text, lists every affected instance.
    pub(crate) fn json(&self) -> Value {
        let problems = self.applications.iter().flat_map(|(app, findings)| {
            findings.iter().map(move |(finding, ids)| {
                json!({
                    "app": app,
                    "severity": finding.severity.to_string(),
                    "message": finding.message,
                    "advice": finding.advice,
                    "instances": ids,
                })
            })
        });
        json!({
            "errors": self.error_count(),
            "warnings": self.count(Severity::Warning),
            "notes": self.count(Severity::Note),
            "problems": problems.collect::<Vec<_>>(),
        })
    }

    fn error_count(&self) -> usize {
        self.count(Severity::Error) + self.unlisted_rejections
    }

    fn count(&self, severity: Severity) -> usize {
        self.applications
            .values()
            .flat_map(BTreeMap::keys)
            .filter(|finding| finding.severity == severity)
            .count()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (app, findings) in &self.applications {
            writeln!(f, "{}", printable(&printable_name(app)))?;
            for (finding, ids) in findings {
                writeln!(f, "  {}: {}", finding.severity, printable(&finding.message))?;
                writeln!(f, "    instances: {}", printable(&abbreviate(ids.iter())))?;
                writeln!(f, "    {}", finding.advice)?;
            }
            writeln!(f)?;
        }
        writeln!(f, "All applications")?;
        let on_eureka = 2 * DEFAULT_DURATION_SECS;
        writeln!(
            f,
            "  The default lease expires {DEFAULT_DURATION_SECS} s after the last heartbeat, instead of \
             {on_eureka} s on Eureka."
        )?;
        writeln!(
            f,
            "  Client timeouts are not visible in the registry. Set them as docs/clients/clients.md describes."
        )?;
        writeln!(f, "  For differences that this check cannot detect, see docs/reference/differences.md.\n")?;
        let errors = self.error_count();
        writeln!(
            f,
            "errors: {errors}, warnings: {}, notes: {}",
            self.count(Severity::Warning),
            self.count(Severity::Note)
        )
    }
}
