//! Moves a service's clients to the other registry one at a time, as an operator would.
//!
//! A replacement started alongside the old instance gets a new ID; one started after the old instance stops
//! reuses its ID. Either way, the operator waits until every server reflects each change: until then, clients
//! on the other side cannot see it, and a late deregistration could remove the replacement with the same ID.

use super::fleet::{Instance, RegistrySide};
use super::overriding::UP;
use super::stage::MigrationEnv;

/// Moves a service's two instances, one with each method, and returns the replacements.
pub fn move_both(stage: &mut MigrationEnv, service: &[Instance; 2], to: &RegistrySide) -> [Instance; 2] {
    let [first, second] = service;
    let replacement = Instance { id: format!("{}-moved", first.id), ..first.clone() };
    start(stage, &replacement, to);
    stop(stage, first);
    stop(stage, second);
    start(stage, second, to);
    [replacement, second.clone()]
}

fn start(stage: &mut MigrationEnv, instance: &Instance, side: &RegistrySide) {
    stage.fleet.start(std::slice::from_ref(instance), side);
    stage.wait_for_status(instance.app, &instance.id, UP);
    stage.events.assert_no_violations();
}

fn stop(stage: &mut MigrationEnv, instance: &Instance) {
    stage.fleet.stop(instance);
    stage.wait_for_status(instance.app, &instance.id, None);
    stage.events.assert_no_violations();
}
