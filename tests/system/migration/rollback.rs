//! Tests rolling back a migration: clients move from rs-registry to a Eureka server.

use std::thread::sleep;

use super::OBSERVATION_PERIOD;
use super::environment::MigrationEnv;
use super::event_log::report;
use super::fleet::{Instance, Library};
use super::operator::{OVERRIDDEN, UP, move_both, override_status, remove_override};

struct RollbackScenario {
    env: MigrationEnv,
    services: [[Instance; 2]; 4],
}

#[test]
#[ignore = "needs a Eureka server and clients: tests/system/migration/run.sh"]
fn clients_roll_back_to_eureka_without_downtime() {
    let two = |app, first, second| [Instance::new(app, 1, first), Instance::new(app, 2, second)];
    let services = [
        two("ORDERS", Library::SpringBoot4, Library::Python),
        two("STOCK", Library::Python, Library::Python),
        two("SHOP", Library::JavaScript, Library::JavaScript),
        two("LEDGER", Library::FargoJson, Library::FargoXml),
    ];
    let mut run = RollbackScenario { env: MigrationEnv::new("rollback", 1), services };
    run.start_on_rs_registry();
    run.add_eureka_server();
    run.move_clients();
    run.stop_rs_registry();
    report("rollback", &run.env.events.text(), &run.env.totals());
}

impl RollbackScenario {
    fn start_on_rs_registry(&mut self) {
        self.env.start_cluster();
        self.env.fleet.start(&self.services.concat(), &self.env.cluster_side());
        self.env.wait_for_convergence();
        let [_, [overridden, _], ..] = &self.services;
        override_status(overridden, self.env.cluster.addrs()[1]);
        self.env.wait_for_status(overridden.app, &overridden.id, OVERRIDDEN);
        self.env.events.assert_no_violations();
    }

    /// The new Eureka server copies the `UP` instances at startup and receives the rest through replication.
    fn add_eureka_server(&mut self) {
        self.env.start_eureka(0);
        let [_, [overridden, _], ..] = &self.services;
        self.env.wait_for_status(overridden.app, &overridden.id, OVERRIDDEN);
        self.env.wait_for_outgoing_replication();
        remove_override(overridden, self.env.eureka_servers[0].addr);
        self.env.wait_for_status(overridden.app, &overridden.id, UP);
        self.env.events.assert_no_violations();
    }

    fn move_clients(&mut self) {
        let eureka_side = self.env.eureka_side();
        for service in &mut self.services {
            *service = move_both(&mut self.env, service, &eureka_side);
        }
        self.env.wait_for_convergence();
    }

    fn stop_rs_registry(&mut self) {
        for index in 0..self.env.cluster.nodes.len() {
            self.env.stop_node(index);
        }
        sleep(OBSERVATION_PERIOD);
        self.env.wait_for_convergence();
        self.env.events.assert_no_violations();
    }
}
