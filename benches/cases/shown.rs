//! An in-memory registry and its read view, with no log or disk.

use rs_registry_core::command::Command;
use rs_registry_core::eureka::{WireFormat, application_fragment, instance_document};
use rs_registry_core::registry::{AppName, Origin, Registration, Registry, Status};
use rs_registry_core::view::View;

use super::INSTANCES_PER_APP;
use super::commands::registration;
use super::service::SyntheticInstance;

pub struct ViewFixture {
    registry: Registry,
    view: View,
    instances: usize,
    changes: usize,
}

impl ViewFixture {
    pub fn with_instances(instances: usize) -> Self {
        let mut fixture =
            Self { registry: Registry::default(), view: View::default(), instances, changes: 0 };
        for number in 0..instances {
            registration(fixture.service(number)).apply(&mut fixture.registry, &mut Vec::new());
        }
        fixture.view = View::from_registry(&fixture.registry, 1);
        fixture
    }

    fn service(&self, number: usize) -> SyntheticInstance {
        SyntheticInstance { number, apps: self.instances / INSTANCES_PER_APP }
    }

    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns the first application and its instances.
    pub fn application(&self) -> (AppName, Vec<Registration>) {
        let (app, instances) = self.registry.applications().next().unwrap();
        (app.clone(), instances.map(|(_, registration)| (**registration).clone()).collect())
    }

    /// Toggles the status of the next instance and updates the view.
    pub fn toggle_next_status(&mut self) {
        let is_odd_round = (self.changes / self.instances).is_multiple_of(2);
        let command = Command::SetStatus {
            key: self.service(self.changes % self.instances).key(),
            status: if is_odd_round { Status::OutOfService } else { Status::Up },
            last_dirty_ms: None,
            until_removed: false,
            origin: Origin::Client,
        };
        self.changes += 1;
        let mut changes = Vec::new();
        command.apply(&mut self.registry, &mut changes);
        self.view = self.view.update(&changes, self.view.index() + 1);
    }
}

/// Encodes an application as a response fragment.
pub fn app_fragment(format: WireFormat, (app, instances): &(AppName, Vec<Registration>)) -> Vec<u8> {
    let mut out = Vec::new();
    application_fragment(format, app, instances.iter(), &mut out);
    out
}

/// Builds an XML registration body with the response encoder.
pub fn xml_body(service: SyntheticInstance) -> Vec<u8> {
    let mut registry = Registry::default();
    registration(service).apply(&mut registry, &mut Vec::new());
    instance_document(WireFormat::Xml, registry.get(&service.key()).unwrap())
}
