//! The `renew` workload: repeatedly renews the same instances.

use super::drive::{self, LoadWorker};
use super::fleet::Fleet;
use super::request;

pub(crate) fn workers(fleet: &Fleet) -> Vec<LoadWorker> {
    drive::workers(fleet, |index| {
        let renew = |number| request::renew(fleet.target_of(index), &fleet.documents, number);
        fleet.assigned_to(index, fleet.instances).map(renew).collect()
    })
}
