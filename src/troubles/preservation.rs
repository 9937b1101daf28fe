//! Self-preservation: clients still call instances that may be dead.

use std::collections::BTreeSet;

use super::causes::Causes;
use super::census::{Seen, Standing};
use super::groups::Group;
use super::{Level, Trouble};

/// Where self-preservation keeps silent leases, and for how long.
#[derive(Debug, Clone, Default)]
pub struct Preservation {
    pub longest_hold_ms: i64,
    /// No lease ends before its whole duration has passed since then.
    pub run_since_ms: i64,
    pub in_force: Vec<InForce>,
}

/// Self-preservation of one application, or of all instances.
#[derive(Debug, Clone)]
pub struct InForce {
    /// `None` stands for all applications.
    pub app: Option<String>,
    pub since_ms: i64,
    pub silent: u32,
    pub leases: u32,
}

impl InForce {
    fn is_about(&self, app: &str) -> bool {
        self.app.as_deref().is_none_or(|of| of == app)
    }
}

impl Preservation {
    /// When the lease of a silent instance ends at the latest; `None` if nothing keeps it.
    pub fn kept_until(&self, seen: &Seen<'_>) -> Option<i64> {
        let is_kept = self.in_force.iter().any(|in_force| in_force.is_about(seen.app.as_str()));
        let lease_ms =
            i64::try_from(seen.instance.registration().lease_terms().effective_ms()).unwrap_or(i64::MAX);
        let ends_ms = seen.instance.renewed_ms().max(self.run_since_ms).saturating_add(lease_ms);
        (is_kept && seen.standing == Standing::Silent).then(|| ends_ms.saturating_add(self.longest_hold_ms))
    }
}

/// One trouble for each scope in force whose silent instances are not all in other troubles: in a lost zone, or in one of the
/// `failing` applications.
pub fn unexplained(
    groups: &[Group<'_>],
    causes: &Causes<'_>,
    failing: &[Trouble],
    preservation: &Preservation,
) -> Vec<Trouble> {
    let failing: BTreeSet<&str> = failing.iter().map(|trouble| trouble.subject.as_str()).collect();
    let is_explained = |seen: &Seen<'_>| {
        causes.are_all_silent || causes.explain(seen) || failing.contains(seen.app.as_str())
    };
    let trouble = |in_force: &InForce| {
        let of_scope = groups.iter().filter(|group| in_force.is_about(group.name));
        let silent: Vec<&Seen<'_>> =
            of_scope.flat_map(|group| group.seen).filter(|seen| seen.standing == Standing::Silent).collect();
        if !silent.is_empty() && silent.iter().all(|seen| is_explained(seen)) {
            return None;
        }
        let InForce { app, since_ms, silent: number, leases } = in_force;
        let text = format!("{number} of {leases} leases fell silent together. Clients still call them.");
        let subject = app.as_deref().unwrap_or("All instances");
        let trouble = Trouble {
            until_ms: silent.iter().filter_map(|seen| preservation.kept_until(seen)).max(),
            ..Trouble::new("self_preservation", Level::Warn, subject, "fell silent together", text)
                .since(Some(*since_ms))
        };
        let trouble = trouble.showing("status", "SILENT");
        Some(match app {
            Some(app) => trouble.showing("app", app),
            None => trouble,
        })
    };
    preservation.in_force.iter().filter_map(trouble).collect()
}
