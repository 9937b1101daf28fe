//! Tests a live migration of clients from Eureka servers to rs-registry.

use std::thread::sleep;

use super::OBSERVATION_PERIOD;
use super::environment::{MigrationEnv, poll_slowly_until};
use super::eureka_server::EurekaServer;
use super::event_log::report;
use super::fleet::{Instance, Library};
use super::operator::{OVERRIDDEN, UP, move_both, override_status, remove_override};

struct MigrationScenario {
    env: MigrationEnv,
    /// Spring clients, which observe the others through Eureka until they are migrated themselves.
    orders: [Instance; 2],
    stock: [Instance; 2],
    shop: [Instance; 2],
    ledger: [Instance; 2],
    /// Clients that use rs-registry from the start.
    billing: [Instance; 2],
}

#[test]
#[ignore = "needs a Eureka server and clients: tests/system/migration/run.sh"]
fn clients_migrate_from_eureka_without_downtime() {
    let two = |app, first, second| [Instance::new(app, 1, first), Instance::new(app, 2, second)];
    let mut run = MigrationScenario {
        env: MigrationEnv::new("cutover", 2),
        orders: two("ORDERS", Library::SpringBoot4, Library::SpringBoot3),
        stock: two("STOCK", Library::Python, Library::Python),
        shop: two("SHOP", Library::JavaScript, Library::JavaScript),
        ledger: two("LEDGER", Library::FargoXml, Library::FargoJson),
        billing: two("BILLING", Library::JavaScript, Library::Python),
    };
    run.start_on_one_eureka_server();
    run.add_rs_registry();
    run.add_second_eureka_server();
    run.check_cross_side_discovery();
    run.check_cross_side_overrides();
    run.kill_leader();
    run.kill_eureka_server();
    run.move_clients();
    run.decommission_eureka();
    report("cutover", &run.env.events.text(), &run.env.totals());
}

impl MigrationScenario {
    fn start_on_one_eureka_server(&mut self) {
        self.env.start_eureka(0);
        let clients =
            [&self.orders, &self.stock, &self.shop, &self.ledger].map(|pair| pair.to_vec()).concat();
        self.env.fleet.start(&clients, &self.env.eureka_side());
        self.env.wait_for_convergence();
        let [overridden, _] = &self.stock;
        override_status(overridden, self.env.eureka_servers[0].addr);
        self.env.wait_for_status(overridden.app, &overridden.id, OVERRIDDEN);
        self.env.events.assert_no_violations();
    }

    fn add_rs_registry(&mut self) {
        self.env.start_cluster();
        self.env.wait_for_convergence();
        let [overridden, _] = &self.stock;
        self.env.wait_for_status(overridden.app, &overridden.id, OVERRIDDEN);
        self.env.events.record("the nodes match the Eureka server");
        self.env.events.assert_no_violations();
    }

    fn add_second_eureka_server(&mut self) {
        self.env.fleet.start(&self.billing, &self.env.cluster_side());
        self.env.start_eureka(1);
        // The first server retries a batch that timed out on this one, which can restore a removed override.
        sleep(OBSERVATION_PERIOD / 3);
        self.env.events.assert_no_violations();
    }

    fn check_cross_side_discovery(&mut self) {
        let Self { ref mut env, ref orders, ref shop, ref ledger, ref billing, .. } = *self;
        for (client, service) in [
            (&orders[0], billing),
            (&orders[1], billing),
            (&shop[0], billing),
            // eureka-js-client merges instances with the same host and port, as all other services here have.
            (&billing[0], shop),
            (&billing[1], orders),
            (&billing[1], ledger),
        ] {
            wait_for_discovery(env, client, service);
        }
        self.env.events.record("clients of both sides see each other");
        self.env.events.assert_no_violations();
    }

    fn check_cross_side_overrides(&mut self) {
        let (eureka_addr, node_addr) = (self.env.eureka_servers[1].addr, self.env.cluster.addrs()[2]);
        let [overridden_before, _] = &self.stock;
        remove_override(overridden_before, node_addr);
        self.env.wait_for_status(overridden_before.app, &overridden_before.id, UP);
        for (instance, set_at, removed_at) in
            [(&self.shop[0], eureka_addr, node_addr), (&self.billing[0], node_addr, eureka_addr)]
        {
            override_status(instance, set_at);
            self.env.wait_for_status(instance.app, &instance.id, OVERRIDDEN);
            self.env.wait_for_outgoing_replication();
            remove_override(instance, removed_at);
            self.env.wait_for_status(instance.app, &instance.id, UP);
        }
        self.env.wait_for_convergence();
        self.env.events.record("overrides were set and removed at either side");
        self.env.events.assert_no_violations();
    }

    fn kill_leader(&mut self) {
        let leader = self.env.cluster.leader();
        self.env.events.record(&format!("node {}, the leader, is killed", leader + 1));
        self.env.node_targets[leader].mark_stopped();
        self.env.cluster.nodes[leader].kill();
        sleep(OBSERVATION_PERIOD);
        self.env.events.assert_no_violations();
        self.env.cluster.nodes[leader].start();
        self.env.cluster.nodes[leader].wait_ready();
        self.env.node_targets[leader].mark_running();
        self.env.events.record(&format!("node {} has restarted", leader + 1));
        self.env.wait_for_convergence();
        self.env.events.assert_no_violations();
    }

    fn kill_eureka_server(&mut self) {
        self.env.stop_eureka(0, EurekaServer::kill, "is killed");
        sleep(OBSERVATION_PERIOD / 3);
        self.env.start_eureka(0);
        self.env.events.assert_no_violations();
    }

    fn move_clients(&mut self) {
        let cluster_side = self.env.cluster_side();
        for service in [&mut self.stock, &mut self.orders, &mut self.shop, &mut self.ledger] {
            *service = move_both(&mut self.env, service, &cluster_side);
        }
        self.env.wait_for_convergence();
    }

    fn decommission_eureka(&mut self) {
        for index in [0, 1] {
            self.env.stop_eureka(index, EurekaServer::terminate, "is stopped");
            sleep(OBSERVATION_PERIOD / 4);
            self.env.events.assert_no_violations();
        }
        for index in 0..self.env.cluster.nodes.len() {
            self.env.restart_node_without_peers(index);
            self.env.events.assert_no_violations();
        }
        sleep(OBSERVATION_PERIOD);
        self.env.wait_for_convergence();
        wait_for_discovery(&mut self.env, &self.billing[1], &self.orders);
        wait_for_discovery(&mut self.env, &self.orders[0], &self.billing);
        self.env.cluster.assert_states_equal();
        self.env.events.assert_no_violations();
    }
}

fn wait_for_discovery(env: &mut MigrationEnv, client: &Instance, service: &[Instance; 2]) {
    let mut expected = service.each_ref().map(|instance| instance.id.as_str());
    expected.sort_unstable();
    poll_slowly_until(&format!("{client:?} sees {expected:?}"), || {
        let seen = env.fleet.discovered_ids(client, service[0].app)?;
        if seen == expected { Ok(()) } else { Err(format!("{seen:?}")) }
    });
}
