//! The failover scenario that every client library must pass.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document, Node, until};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::application::ClientProcess;
use super::client::{ClientLibrary, ReadOperation};
use super::{edge_cases, registry_view};

/// Longer than the lease duration, so an instance that stops renewing expires within this period.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(6);

const PROVIDER: &str = "ORDERS";
const CONSUMER: &str = "SHOP";
const CONSUMER_ID: &str = "shop-1";

/// Two applications discover each other while every node is killed and restarted in turn, so each client
/// loses its connected node at some point. After each kill, all client calls must recover and no lease may
/// expire. Finally, both applications deregister.
pub fn run_failover_scenario(client: ClientLibrary) {
    let mut run = FailoverScenario { cluster: Cluster::start_on_separate_hosts(3), client };
    edge_cases::register(run.addr(0));
    let [first, second] = run.client.ids;
    let mut provider = run.start(PROVIDER, first, 0);
    let mut consumer = run.start(CONSUMER, CONSUMER_ID, 1);
    run.wait_for_providers(&mut consumer, &[first]);
    run.assert_metadata(&mut consumer, first);
    run.check_calls(&mut provider, &mut consumer, 0);

    for index in 0..3 {
        run.cluster.nodes[index].kill();
        let survivor = (index + 1) % 3;
        run.check_calls(&mut provider, &mut consumer, survivor);
        run.assert_stay_registered(&[(PROVIDER, first), (CONSUMER, CONSUMER_ID)]);
        edge_cases::renew(run.addr(survivor));
        if index == 1 {
            let another = run.start(PROVIDER, second, 0);
            run.wait_for_providers(&mut consumer, &[first, second]);
            another.stop();
            run.wait_until_deregistered(PROVIDER, second);
            run.wait_for_providers(&mut consumer, &[first]);
        }
        run.cluster.nodes[index].start();
        run.cluster.nodes[index].wait_ready();
    }

    run.assert_reregisters(&mut consumer, first);
    run.assert_override_can_be_removed(&mut provider, &mut consumer);
    run.assert_late_registration_is_corrected(&mut consumer);
    run.assert_hash_after_deltas(&mut provider, &mut consumer);
    provider.stop();
    run.wait_until_deregistered(PROVIDER, first);
    run.wait_for_providers(&mut consumer, &[]);
    run.wait_for_empty_vip(&mut consumer);
    consumer.stop();
    run.wait_until_deregistered(CONSUMER, CONSUMER_ID);
    run.cluster.assert_states_equal();
}

/// The metadata that the applications register, if their library supports it.
fn metadata() -> Map<String, Value> {
    let metadata = json!({"zone": "a", "odd key_$": "ż <&> \"it's\"", "9lives": "cat", "a:b": "colon"});
    let Value::Object(metadata) = metadata else { unreachable!("an object literal") };
    metadata
}

fn vip(app: &str) -> String {
    format!("{}-vip", app.to_lowercase())
}

/// A client's full and delta fetch counts.
#[derive(Debug, Deserialize)]
struct FetchCounts {
    full: u64,
    delta: u64,
}

struct FailoverScenario {
    cluster: Cluster,
    client: ClientLibrary,
}

impl FailoverScenario {
    fn addr(&self, index: usize) -> SocketAddr {
        self.cluster.nodes[index].spec.http
    }

    /// Starts an application whose service URL list begins with `first_node`.
    fn start(&self, app: &str, id: &str, first_node: usize) -> ClientProcess {
        let template = &self.client.command;
        let mut command = Command::new(template.get_program());
        command.args(template.get_args());
        for (name, value) in template.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command.args([app, id, &vip(app), &self.urls(first_node)]);
        command.arg(Value::Object(metadata()).to_string());
        ClientProcess::start(&mut command, self.log_file(app, id))
    }

    fn log_file(&self, app: &str, id: &str) -> PathBuf {
        let plain: String = id.chars().filter(char::is_ascii_alphanumeric).collect();
        self.cluster.scratch(&format!("{app}-{plain}.log"))
    }

    fn urls(&self, first_node: usize) -> String {
        let addrs = self.cluster.addrs();
        let ordered = addrs.iter().cycle().skip(first_node).take(addrs.len());
        ordered.map(|addr| format!("http://{addr}/eureka/")).collect::<Vec<_>>().join(",")
    }

    /// Makes every call of the library and compares the results with the node's.
    fn check_calls(&self, provider: &mut ClientProcess, consumer: &mut ClientProcess, index: usize) {
        let addr = self.addr(index);
        let id = self.client.ids[0];
        for read in self.client.reads {
            self.wait_for_matching_read(*read, consumer, addr);
        }
        self.wait_for_providers(consumer, &[id]);
        // Rotate the order each time: only the last status may take effect.
        let statuses = self.client.statuses;
        for status in statuses.iter().cycle().skip(index).take(statuses.len()) {
            self.change_status(provider, status, addr);
            self.wait_for_providers(consumer, &[]);
        }
        if !self.client.statuses.is_empty() {
            self.change_status(provider, "UP", addr);
            self.wait_for_providers(consumer, &[id]);
        }
        self.wait_for_edge_cases(consumer);
    }

    fn wait_for_matching_read(&self, read: ReadOperation, consumer: &mut ClientProcess, addr: SocketAddr) {
        let id = self.client.ids[0];
        let provider = Document::new(PROVIDER, id);
        let instance_path = provider.path().replace("/eureka", "");
        let vip = vip(PROVIDER);
        let secure_vip = format!("{vip}-secure");
        let (names, path) = match read {
            ReadOperation::All => (vec!["all"], "/apps".to_owned()),
            ReadOperation::Delta => {
                // A client that polls often gets the whole delta only if most of it is new.
                edge_cases::register(addr);
                (vec!["delta"], "/apps/delta".to_owned())
            }
            ReadOperation::Application => (vec!["app", PROVIDER], format!("/apps/{PROVIDER}")),
            ReadOperation::Instance => (vec!["instance", PROVIDER, id], instance_path),
            ReadOperation::Vip => (vec!["vip", &vip], format!("/vips/{vip}")),
            ReadOperation::SecureVip => (vec!["svip", &secure_vip], format!("/svips/{secure_vip}")),
        };
        until(&format!("the client's read matches the node: {read:?}"), || {
            let listed = registry_view::ids(addr, &path)?;
            let mut read: Vec<String> = consumer.query("read", &names)?;
            read.sort();
            if read == listed && !read.is_empty() {
                Ok(())
            } else {
                Err(format!("got {read:?}, expected {listed:?}"))
            }
        });
    }

    fn change_status(&self, provider: &mut ClientProcess, status: &str, addr: SocketAddr) {
        until(&format!("the client sets status {status}"), || provider.execute("status", &[status]));
        self.wait_for_field("status", &json!(status), addr);
    }

    /// Waits until the node reports `value` for field `name` of the provider instance.
    fn wait_for_field(&self, name: &str, value: &Value, addr: SocketAddr) {
        until(&format!("the instance's {name} is {value}"), || {
            let instance = self.provider_at(addr)?;
            if instance[name] == *value { Ok(()) } else { Err(instance[name].to_string()) }
        });
    }

    fn provider_at(&self, addr: SocketAddr) -> Result<Value, String> {
        let document = Document::new(PROVIDER, self.client.ids[0]);
        registry_view::instance(addr, &document.path().replace("/eureka", ""))
    }

    fn wait_for_providers(&self, consumer: &mut ClientProcess, expected: &[&str]) {
        let mut expected = expected.to_vec();
        expected.sort_unstable();
        until("the consumer sees the registered providers", || {
            let mut seen: Vec<String> = consumer.query("see", &[PROVIDER])?;
            seen.sort();
            if seen == expected { Ok(()) } else { Err(format!("got {seen:?}, expected {expected:?}")) }
        });
    }

    fn wait_for_edge_cases(&self, consumer: &mut ClientProcess) {
        let mut expected = edge_cases::up_ids();
        expected.retain(|id| !self.client.unlisted_ids.contains(&id.as_str()));
        until("the consumer sees the edge-case instances", || {
            let mut seen: Vec<String> = consumer.query("see", &[edge_cases::APP])?;
            seen.sort();
            if seen == expected { Ok(()) } else { Err(format!("got {seen:?}, expected {expected:?}")) }
        });
    }

    /// Checks that one client's metadata reaches the other unchanged.
    fn assert_metadata(&self, consumer: &mut ClientProcess, id: &str) {
        let document = Document::new(PROVIDER, id);
        document.read().expect_eventually(self.addr(2), 200);
        let instance = registry_view::instance(self.addr(2), &document.path().replace("/eureka", ""));
        let stored = instance.unwrap_or_else(|error| panic!("{error}"))["metadata"].take();
        for (key, value) in metadata() {
            assert_eq!(stored[&key], value, "{key} in {stored}");
        }
        let listed: Map<String, Value> =
            consumer.query("metadata", &[PROVIDER, id]).unwrap_or_else(|error| panic!("{error}"));
        for (key, value) in metadata() {
            assert_eq!(listed[&(self.client.map_metadata_key)(&key)], value, "{key} in {listed:?}");
        }
    }

    /// Checks that a client re-registers after a third party deregisters its instance.
    fn assert_reregisters(&self, consumer: &mut ClientProcess, id: &str) {
        let document = Document::new(PROVIDER, id);
        // Read from the node that handled the write: another node might briefly serve the old lease.
        let addr = self.addr(0);
        assert_eq!(document.cancel().expect(addr).status, 200, "deregistering {id}");
        until("the client re-registers", || match status(&document, addr) {
            200 => Ok(()),
            other => Err(other.to_string()),
        });
        self.wait_for_providers(consumer, &[id]);
    }

    /// Checks that an instance is discoverable again after its client removes its own override.
    fn assert_override_can_be_removed(&self, provider: &mut ClientProcess, consumer: &mut ClientProcess) {
        if !self.client.supports_overrides {
            return;
        }
        let execute = |provider: &mut ClientProcess, command, names: &[&str]| {
            provider.execute(command, names).unwrap_or_else(|error| panic!("{error}"));
        };
        execute(provider, "override", &["OUT_OF_SERVICE"]);
        self.wait_for_providers(consumer, &[]);
        execute(provider, "remove-override", &[]);
        self.wait_for_providers(consumer, &[self.client.ids[0]]);
    }

    /// Checks that a client re-registers if a stale registration arrives after its current one.
    fn assert_late_registration_is_corrected(&self, consumer: &mut ClientProcess) {
        if !self.client.supports_overrides {
            return;
        }
        let addr = self.addr(0);
        let current = self.provider_at(addr).unwrap_or_else(|error| panic!("{error}"));
        let registered_ms = current["lastDirtyTimestamp"].as_str().and_then(|text| text.parse::<i64>().ok());
        let earlier = json!((registered_ms.expect("a numeric lastDirtyTimestamp") - 40).to_string());
        let mut late = Document::new(PROVIDER, self.client.ids[0]);
        for (name, value) in current.as_object().expect("an instance object") {
            late = late.set(name, value.clone());
        }
        let late = late.set("lastDirtyTimestamp", earlier).set("status", json!("STARTING"));
        let late = late.set("port", json!({"$": 1, "@enabled": "true"}));
        assert_eq!(late.register().expect(addr).status, 204);
        self.wait_for_field("port", &current["port"], addr);
        self.wait_for_field("status", &json!("UP"), addr);
        self.wait_for_providers(consumer, &[self.client.ids[0]]);
    }

    /// Checks that a VIP with no instances yields an empty result rather than an error.
    fn wait_for_empty_vip(&self, consumer: &mut ClientProcess) {
        if !self.client.reads.contains(&ReadOperation::Vip) {
            return;
        }
        until("the client reads an empty VIP", || {
            let read: Vec<String> = consumer.query("read", &["vip", &vip(PROVIDER)])?;
            if read.is_empty() { Ok(()) } else { Err(format!("{read:?}")) }
        });
    }

    /// Checks that the client tracks changes through deltas alone and ends up with the server's hash code.
    fn assert_hash_after_deltas(&self, provider: &mut ClientProcess, consumer: &mut ClientProcess) {
        if !self.client.uses_deltas {
            return;
        }
        let mut equal_hashes = |description: &str, since: &FetchCounts| {
            until(&format!("{description}, and the client's hash matches the server's"), || {
                let client_hash: String = consumer.query("hash", &[])?;
                let fetches: FetchCounts = consumer.query("fetches", &[])?;
                let expected = registry_view::hash(self.addr(0))?;
                if client_hash == expected && fetches.delta >= since.delta + 3 {
                    Ok(fetches)
                } else {
                    Err(format!(
                        "got {client_hash}, expected {expected}; fetches: {fetches:?}, before: {since:?}"
                    ))
                }
            })
        };
        let [only, replacement] = ["1", "2"].map(|number| {
            let ip = json!(format!("10.2.3.{number}"));
            Document::new("ONLY", &format!("only-{number}")).set("ipAddr", ip)
        });
        // The Python client does a full fetch whenever a new application appears.
        assert_eq!(only.register().expect(self.addr(0)).status, 204);
        let before = equal_hashes("all nodes have restarted", &FetchCounts { full: 0, delta: 0 });
        for status in self.client.statuses {
            self.change_status(provider, status, self.addr(0));
        }
        let document = Document::new(CONSUMER, "shop-later");
        assert_eq!(document.register().expect(self.addr(1)).status, 204);
        let after = equal_hashes("an instance was added", &before);
        // The client receives both changes to this application in one delta.
        assert_eq!(only.cancel().expect(self.addr(2)).status, 200);
        assert_eq!(replacement.register().expect(self.addr(2)).status, 204);
        assert_eq!(document.cancel().expect(self.addr(2)).status, 200);
        let last =
            equal_hashes("an instance was removed and an application's only instance was replaced", &after);
        assert_eq!(before.full, last.full, "the client did a full fetch although deltas suffice");
        if !self.client.statuses.is_empty() {
            self.change_status(provider, "UP", self.addr(0));
        }
    }

    fn wait_until_deregistered(&mut self, app: &str, id: &str) {
        let document = Document::new(app, id);
        let running =
            self.cluster.nodes.iter_mut().filter_map(|node| node.is_running().then_some(node.spec.http));
        for addr in running.collect::<Vec<_>>() {
            until(&format!("{id} is removed from {addr}"), || match status(&document, addr) {
                404 => Ok(()),
                other => Err(other.to_string()),
            });
        }
    }

    /// Asserts that every running node lists these instances throughout the observation period.
    fn assert_stay_registered(&mut self, instances: &[(&str, &str)]) {
        let start = Instant::now();
        while start.elapsed() < OBSERVATION_PERIOD {
            for node in self.cluster.nodes.iter_mut() {
                if node.is_running() {
                    instances.iter().for_each(|(app, id)| assert_registered(node, app, id));
                }
            }
        }
    }
}

fn assert_registered(node: &Node, app: &str, id: &str) {
    let status = status(&Document::new(app, id), node.spec.http);
    assert_eq!(status, 200, "{id} at node {}", node.spec.id);
}

fn status(document: &Document, addr: SocketAddr) -> u16 {
    document.read().send(addr).map_or(0, |response| response.status)
}
