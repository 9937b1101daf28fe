//! Moves a service's clients to the other registry one at a time, as an operator would.
//!
//! A replacement started alongside the old instance gets a new ID; one started after the old instance stops
//! reuses its ID. Either way, the operator waits until every server reflects each change: until then, clients
//! on the other side cannot see it, and a late deregistration could remove the replacement with the same ID.

use super::fleet::{Instance, Side};
use super::overriding::UP;
use super::stage::Stage;

/// Moves a service's two instances, one with each method, and returns the replacements.
pub fn move_both(stage: &mut Stage, service: &[Instance; 2], to: &Side) -> [Instance; 2] {
    let [first, second] = service;
    let beside = Instance { id: format!("{}-moved", first.id), ..first.clone() };
    start(stage, &beside, to);
    stop(stage, first);
    stop(stage, second);
    start(stage, second, to);
    [beside, second.clone()]
}

fn start(stage: &mut Stage, instance: &Instance, side: &Side) {
    stage.fleet.start(std::slice::from_ref(instance), side);
    stage.until_shown(instance.app, &instance.id, UP);
    stage.story.assert_kept();
}

fn stop(stage: &mut Stage, instance: &Instance) {
    stage.fleet.stop(instance);
    stage.until_shown(instance.app, &instance.id, None);
    stage.story.assert_kept();
}
