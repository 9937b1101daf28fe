//! Self-preservation status: the scopes where it is active, since when and why, and the instances it holds.

use rs_registry_core::registry::{Key, LaneName, Registry, Scope, SelfPreservation};
use rs_registry_support::metrics::SelfPreservationScope;
use rs_registry_support::runtime::millis;
use serde_json::{Value, json};

use crate::http::state::AppState;

/// Maximum number of instances listed per scope. The total is reported separately.
const MOST_NAMED: usize = 100;

/// For `/api/cluster`.
pub fn state_json(state: &AppState) -> Value {
    let settings = &state.config.self_preservation_settings();
    let now_ms = state.health.now_ms();
    let in_force: Vec<Value> = state.state_machine.with_registry(|registry| {
        let in_force = registry.self_preservation();
        in_force.map(|(scope, in_force)| scope_json(registry, scope, in_force, now_ms)).collect()
    });
    json!({
        "enabled": settings.enabled,
        "threshold_percent": settings.threshold_percent,
        "window_ms": millis(settings.window),
        "longest_hold_ms": millis(settings.longest_hold),
        "in_force": in_force,
    })
}

fn scope_json(registry: &Registry, scope: &Scope, in_force: &SelfPreservation, now_ms: i64) -> Value {
    let held: Vec<Key> = registry.overdue(scope, now_ms).collect();
    let named: Vec<Value> = held
        .iter()
        .take(MOST_NAMED)
        .map(|key| json!({"application": key.app.as_str(), "instance": key.id.as_str()}))
        .collect();
    let silence = in_force.silence;
    json!({
        "scope": match scope {
            Scope::Cluster => "cluster",
            Scope::Site(_) => "site",
            Scope::Application(_) => "application",
        },
        "site": scope.site().map(LaneName::as_str),
        "application": scope.application().map(|app| app.as_str()),
        "since_ms": in_force.since_ms,
        "for_ms": now_ms.saturating_sub(in_force.since_ms).max(0),
        "silent": silence.silent,
        "leases": silence.leases,
        "reason": format!("{} of {} leases of {scope} missed heartbeats at the same time", silence.silent, silence.leases),
        "held": held.len(),
        "held_instances": named,
    })
}

/// For `/metrics`.
pub fn in_force(state: &AppState) -> Vec<SelfPreservationScope> {
    let now_ms = state.health.now_ms();
    state.state_machine.with_registry(|registry| {
        let in_force = registry.self_preservation().map(|(scope, in_force)| SelfPreservationScope {
            // The metric's only label is `application`, so a site appears as a wildcard application name.
            application: scope
                .site()
                .map(|site| site.application("*"))
                .or_else(|| scope.application().map(ToString::to_string)),
            silent: in_force.silence.silent,
            held: registry.overdue(scope, now_ms).count(),
        });
        in_force.collect()
    })
}
