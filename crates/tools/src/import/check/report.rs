//! Groups findings by application and renders them.

use std::collections::BTreeMap;
use std::fmt;

use rs_registry_core::eureka::printable_name;
use rs_registry_core::registry::{DEFAULT_DURATION_SECS, InstanceKey};
use rs_registry_support::input::printable;

use super::finding::{Finding, Severity, abbreviate};

#[derive(Debug)]
pub(crate) struct Report {
    /// The ids of the affected instances, by application and finding.
    applications: BTreeMap<String, BTreeMap<Finding, Vec<String>>>,
    /// Rejected instances that have no finding, because the import retains only a limited number of reasons.
    unlisted_rejections: usize,
}

impl Report {
    pub(super) fn new(rejected_instances: usize) -> Self {
        Self { applications: BTreeMap::new(), unlisted_rejections: rejected_instances }
    }

    pub(super) fn add(&mut self, key: &InstanceKey, finding: Finding) {
        self.insert(key.app.as_str(), key.id.as_str(), finding);
    }

    /// `name` has the form `APP(id)`; a rejected instance may have no valid key.
    pub(super) fn add_rejected(&mut self, name: &str, reason: &str) {
        let (app, id) = name.strip_suffix(')').and_then(|name| name.split_once('(')).unwrap_or((name, "?"));
        let finding = Finding {
            severity: Severity::Error,
            message: format!("would be rejected: {reason}"),
            advice: "Fix the registration before you move this client; see docs/eureka.md for the limits.",
        };
        self.insert(app, id, finding);
        self.unlisted_rejections = self.unlisted_rejections.saturating_sub(1);
    }

    fn insert(&mut self, app: &str, id: &str, finding: Finding) {
        let findings = self.applications.entry(app.to_owned()).or_default();
        findings.entry(finding).or_default().push(printable_name(id));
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
            "  Client timeouts are not visible in the registry. Set them as docs/clients.md describes."
        )?;
        writeln!(f, "  For differences that this check cannot detect, see docs/differences.md.\n")?;
        let errors = self.count(Severity::Error) + self.unlisted_rejections;
        writeln!(
            f,
            "errors: {errors}, warnings: {}, notes: {}",
            self.count(Severity::Warning),
            self.count(Severity::Note)
        )
    }
}
