//! The `register` workload: repeatedly registers the same instances.

use super::drive::{self, LoadWorker};
use super::fleet::Fleet;
use super::request;

pub(crate) fn workers(fleet: &Fleet) -> Vec<LoadWorker> {
    drive::workers(fleet, |index| {
        let register = |number| request::register(fleet.target_of(index), &fleet.documents, number);
        fleet.assigned_to(index, fleet.instances).map(register).collect()
    })
}
