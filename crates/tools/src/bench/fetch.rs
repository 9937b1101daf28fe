//! The `fetch` and `delta` workloads: read the registry, an application, an instance or the delta.

use super::drive::{self, LoadWorker};
use super::fleet::Fleet;
use super::plan::Resource;
use super::request;

pub(crate) fn workers(fleet: &Fleet, resource: Resource, gzip: bool) -> Vec<LoadWorker> {
    let documents = &fleet.documents;
    drive::workers(fleet, |index| {
        let target = fleet.target_of(index);
        match resource {
            Resource::Apps => vec![request::read_all(target, gzip)],
            Resource::App => {
                let read = |app| request::read_app(target, documents, documents.first_instance_of(app), gzip);
                fleet.assigned_to(index, documents.apps(fleet.instances)).map(read).collect()
            }
            Resource::Instance => {
                let read = |number| request::read_instance(target, documents, number, gzip);
                fleet.assigned_to(index, fleet.instances).map(read).collect()
            }
        }
    })
}

pub(crate) fn delta_workers(fleet: &Fleet, gzip: bool) -> Vec<LoadWorker> {
    drive::workers(fleet, |index| vec![request::delta(fleet.target_of(index), gzip)])
}
