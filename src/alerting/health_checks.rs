//! The warning about instances that fail their health checks, but are too many to hide.

use rs_registry_core::registry::{ProbeMark, Severity};

use super::alert::{Alert, AlertKind, abbreviated_list, instance_arguments};
use super::scan::{SHUTDOWN_GRACE_MS, ScannedApplication};

/// Like `DOWN`, a failure counts once it has outlasted a graceful shutdown. Silent instances have their own alerts.
pub(super) fn failing_widely(app: &ScannedApplication<'_>, now_ms: i64) -> Option<Alert> {
    let failing: Vec<_> = app
        .instances
        .iter()
        .filter(|scanned| scanned.registration().lease.mark == Some(ProbeMark::CheckFailedWidely))
        .filter(|scanned| scanned.health.is_called() && !scanned.is_late)
        .collect();
    let first = failing.iter().min_by_key(|scanned| scanned.changed_ms())?;
    let is_lasting = now_ms.saturating_sub(first.changed_ms()) >= SHUTDOWN_GRACE_MS;
    let severity = if is_lasting { Severity::Warning } else { Severity::Info };
    let predicate =
        format!("fails its health checks on {} of {} instances", failing.len(), app.instances.len());
    let description = format!(
        "Fewer than half pass, so callers still use those that fail: {}.",
        abbreviated_list(failing.iter().map(|scanned| scanned.id))
    );
    let next_step = format!(
        "Check the dependencies that they share, such as a database. `rs-registry describe {}` shows the last result.",
        instance_arguments(app.name, first.id.as_str())
    );
    let alert = Alert::for_application(AlertKind::HealthChecksFailing, severity, app.name, predicate);
    Some(alert.explain(description, next_step).since(Some(first.changed_ms())))
}
