//! Tests rolling back a migration: clients move from rs-registry to a Eureka server.

use std::thread::sleep;

use super::fleet::{Instance, Library};
use super::moving::move_both;
use super::overriding::{OVERRIDDEN, UP, override_status, remove_override};
use super::pace::OBSERVATION_PERIOD;
use super::report::report;
use super::stage::MigrationEnv;

struct RollbackScenario {
    stage: MigrationEnv,
    services: [[Instance; 2]; 4],
}

#[test]
#[ignore = "needs a Eureka server and clients: tests/migration/run.sh"]
fn clients_roll_back_to_eureka_without_downtime() {
    let two = |app, first, second| [Instance::new(app, 1, first), Instance::new(app, 2, second)];
    let services = [
        two("ORDERS", Library::SpringBoot4, Library::Python),
        two("STOCK", Library::Python, Library::Python),
        two("SHOP", Library::JavaScript, Library::JavaScript),
        two("LEDGER", Library::FargoJson, Library::FargoXml),
    ];
    let mut run = RollbackScenario { stage: MigrationEnv::new("back", 1), services };
    run.start_on_rs_registry();
    run.add_eureka_server();
    run.move_clients();
    run.stop_rs_registry();
    report("back", &run.stage.events.text(), &run.stage.totals());
}

impl RollbackScenario {
    fn start_on_rs_registry(&mut self) {
        self.stage.start_cluster();
        self.stage.fleet.start(&self.services.concat(), &self.stage.cluster_side());
        self.stage.wait_for_convergence();
        let [_, [overridden, _], ..] = &self.services;
        override_status(overridden, self.stage.cluster.addrs()[1]);
        self.stage.wait_for_status(overridden.app, &overridden.id, OVERRIDDEN);
        self.stage.events.assert_no_violations();
    }

    /// The new Eureka server copies the `UP` instances at startup and receives the rest through replication.
    fn add_eureka_server(&mut self) {
        self.stage.start_eureka(0);
        let [_, [overridden, _], ..] = &self.services;
        self.stage.wait_for_status(overridden.app, &overridden.id, OVERRIDDEN);
        remove_override(overridden, self.stage.eureka_servers[0].addr);
        self.stage.wait_for_status(overridden.app, &overridden.id, UP);
        self.stage.events.assert_no_violations();
    }

    fn move_clients(&mut self) {
        let eureka_side = self.stage.eureka_side();
        for service in &mut self.services {
            *service = move_both(&mut self.stage, service, &eureka_side);
        }
        self.stage.wait_for_convergence();
    }

    fn stop_rs_registry(&mut self) {
        for index in 0..self.stage.cluster.nodes.len() {
            self.stage.stop_node(index);
        }
        sleep(OBSERVATION_PERIOD);
        self.stage.wait_for_convergence();
        self.stage.events.assert_no_violations();
    }
}
