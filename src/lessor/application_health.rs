//! Counts the `UP` and the healthy instances of each application, which decide whether the floor holds a lease.

use foldhash::HashMap;
use rs_registry_core::registry::{AppName, ApplicationHealth};

use super::tracked_lease::TrackedLease;

#[derive(Debug, Default)]
pub(super) struct HealthByApplication(HashMap<AppName, ApplicationHealth>);

impl HealthByApplication {
    pub(super) fn get(&self, app: &AppName) -> ApplicationHealth {
        self.0.get(app).copied().unwrap_or_default()
    }

    /// Records that a lease was added (`before` is `None`), removed (`after` is `None`) or updated.
    pub(super) fn update(
        &mut self,
        app: &AppName,
        before: Option<&TrackedLease>,
        after: Option<&TrackedLease>,
    ) {
        let before = contribution(before);
        let after = contribution(after);
        if before == after {
            return;
        }
        let total = self.0.entry(app.clone()).or_default();
        total.up = total.up + after.up - before.up;
        total.healthy = total.healthy + after.healthy - before.healthy;
        if total.up == 0 {
            self.0.remove(app);
        }
    }
}

fn contribution(lease: Option<&TrackedLease>) -> ApplicationHealth {
    match lease {
        Some(lease) if lease.facts.is_up => {
            ApplicationHealth { up: 1, healthy: u32::from(!lease.is_overdue) }
        }
        _ => ApplicationHealth::default(),
    }
}
