//! Exercises every library call in every format, on a healthy cluster and after killing the connected node.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rs_registry_testkit::{Cluster, until};
use serde_json::{Value, json};

use super::super::edge_cases;
use super::NetflixClientVersion;
use super::calls::{CallResult, HttpClientDriver, TRANSPORT_FORMATS, TransportFormat, TransportMode};
use super::documents::{APP, SECURE_VIP, VIP, full_document, minimal_document};
use super::entity::{assert_stored, compare};

const REGIONS: [&str; 2] = ["us-east-1", "eu-west-1"];

/// Makes every call in every format, rotating through the nodes, with transports that do not retry.
pub fn run_in_every_format(library: &NetflixClientVersion) {
    let cluster = Cluster::start_on_separate_hosts(3);
    let addrs = cluster.addrs();
    edge_cases::register(addrs[0]);
    let mut calls = start(library, &cluster);
    for (form, addr) in TRANSPORT_FORMATS.into_iter().zip(addrs.iter().cycle()) {
        calls.connect(TransportMode::Direct, form, &[*addr]);
        let registered = full_document(library.id);
        let mut run = CallSequence {
            calls: &mut calls,
            access: TransportMode::Direct,
            form,
            id: library.id,
            registered,
        };
        run.every_call();
        run.registered = minimal_document(library.id);
        run.register_and_verify();
        run.deregister_and_verify();
    }
    calls.stop();
}

/// Kills each node in turn while it is in use, then makes every call with transports that can fail over.
pub fn run_after_each_node_failure(library: &NetflixClientVersion) {
    let mut cluster = Cluster::start_on_separate_hosts(3);
    let addrs = cluster.addrs();
    edge_cases::register(addrs[0]);
    let mut calls = start(library, &cluster);
    for (index, addr) in addrs.iter().enumerate() {
        let mut ordered = addrs.clone();
        ordered.rotate_left(index);
        for form in TRANSPORT_FORMATS {
            until(&format!("{} connects to the first node", form.name()), || {
                calls.connect(TransportMode::Retrying, form, &ordered);
                calls.call(&["cancel", APP, library.id])?;
                match calls.node() {
                    node if node == *addr => Ok(()),
                    other => Err(format!("got {other}, expected {addr}")),
                }
            });
        }
        cluster.nodes[index].kill();
        for form in TRANSPORT_FORMATS {
            calls.select(form);
            let registered = full_document(library.id);
            CallSequence {
                calls: &mut calls,
                access: TransportMode::Retrying,
                form,
                id: library.id,
                registered,
            }
            .every_call();
            assert_ne!(calls.node(), *addr, "{} did not fail over from the killed node", form.name());
        }
        edge_cases::renew(ordered[1]);
        cluster.nodes[index].start();
        cluster.nodes[index].wait_ready();
    }
    calls.stop();
    cluster.assert_states_equal();
}

fn start(library: &NetflixClientVersion, cluster: &Cluster) -> HttpClientDriver {
    HttpClientDriver::start(library.java_command("client.Calls"), cluster.scratch("calls.log"))
}

/// Runs all calls against one instance.
struct CallSequence<'a> {
    calls: &'a mut HttpClientDriver,
    access: TransportMode,
    form: TransportFormat,
    id: &'a str,
    registered: Value,
}

impl CallSequence<'_> {
    fn every_call(&mut self) {
        self.assert_not_registered();
        self.register_and_verify();
        self.write(200, "override", &["OUT_OF_SERVICE"]);
        self.assert_status("OUT_OF_SERVICE");
        self.write(200, "renew", &[]);
        self.make_newer();
        self.write(404, "renew", &[]);
        self.write(204, "register", &[]);
        self.assert_status("OUT_OF_SERVICE");
        self.write(200, "remove-override", &[]);
        self.assert_status("UP");
        self.write(200, "renew", &[]);
        self.deregister_and_verify();
        self.assert_not_registered();
    }

    fn register_and_verify(&mut self) {
        self.write(204, "register", &[]);
        self.write(200, "renew", &[]);
        let path = format!("/apps/{APP}/{}", encoded(self.id));
        assert_stored(self.calls.node(), &path, self.form, &self.registered);
        self.assert_reads();
    }

    fn deregister_and_verify(&mut self) {
        self.assert_reads();
        self.cancel();
        self.assert_read(&["delta"], "/apps/delta", "DELETED");
    }

    /// Checks the responses for an unregistered instance. Some calls are checked only in direct mode, because
    /// the library treats their 404 as a node failure and tries the next node.
    fn assert_not_registered(&mut self) {
        let id = self.id;
        self.write(404, "renew", &[]);
        self.assert_response(404, &["cancel", APP, id]);
        self.assert_read(&["vip", VIP], &format!("/vips/{}", encoded(VIP)), "\"apps__hashcode\":\"\"");
        self.assert_read(
            &["svip", SECURE_VIP],
            &format!("/svips/{}", encoded(SECURE_VIP)),
            "\"apps__hashcode\":\"\"",
        );
        if self.access == TransportMode::Direct {
            self.write(404, "override", &["DOWN"]);
            self.write(404, "remove-override", &[]);
            self.assert_response(404, &["app", APP]);
            self.assert_response(404, &["instance", APP, id]);
            self.assert_response(404, &["instance-by-id", id]);
        }
    }

    /// Deregisters the instance. A retry may find that it is already deregistered.
    fn cancel(&mut self) {
        let mut is_retry = self.access == TransportMode::Retrying;
        until("the instance is deregistered", || match self.calls.call(&["cancel", APP, self.id]) {
            Ok(CallResult { status: 200, entity: Value::Null }) => Ok(()),
            Ok(CallResult { status: 404, entity: Value::Null }) if is_retry => Ok(()),
            other => {
                is_retry = true;
                Err(format!("{other:?}"))
            }
        });
    }

    fn assert_reads(&mut self) {
        let id = self.id;
        let [region, other_region] = REGIONS;
        let app_path = format!("/apps/{APP}");
        let vip_path = format!("/vips/{}", encoded(VIP));
        let secure_vip_path = format!("/svips/{}", encoded(SECURE_VIP));
        let quoted_id = json!(id).to_string();
        self.assert_read(&["all"], "/apps", &quoted_id);
        self.assert_read(&["all", region, other_region], "/apps", &quoted_id);
        self.assert_read(&["delta"], "/apps/delta", &quoted_id);
        self.assert_read(&["delta", region], "/apps/delta", &quoted_id);
        self.assert_read(&["app", APP], &app_path, &quoted_id);
        self.assert_read(&["vip", VIP], &vip_path, &quoted_id);
        self.assert_read(&["vip", VIP, region], &vip_path, &quoted_id);
        self.assert_read(&["svip", SECURE_VIP], &secure_vip_path, &quoted_id);
        self.assert_read(&["svip", SECURE_VIP, region], &secure_vip_path, &quoted_id);
        self.assert_read(&["instance", APP, id], &format!("{app_path}/{}", encoded(id)), &quoted_id);
        self.assert_read(&["instance-by-id", id], &format!("/instances/{}", encoded(id)), &quoted_id);
        let (odd_app, odd_vip) = (edge_cases::APP, edge_cases::VIP);
        self.assert_read(&["app", odd_app], &format!("/apps/{odd_app}"), odd_vip);
        self.assert_read(&["vip", odd_vip], &format!("/vips/{odd_vip}"), odd_vip);
        self.assert_read(&["svip", odd_vip], &format!("/svips/{odd_vip}"), odd_vip);
    }

    /// Asserts that a read matches the queried node's state and contains `text`. Retries, because a newly
    /// selected node may lag briefly.
    fn assert_read(&mut self, line: &[&str], path: &str, text: &str) {
        until(&format!("{line:?} via {} matches the node and contains {text}", self.form.name()), || {
            let response = self.calls.call(line)?;
            assert_eq!(response.status, 200, "{line:?} via {}", self.form.name());
            compare(self.calls.node(), path, self.form, &response.entity)?;
            if response.entity.to_string().contains(text) { Ok(()) } else { Err(response.entity.to_string()) }
        });
    }

    fn assert_status(&mut self, status: &str) {
        until(&format!("the status is {status}"), || {
            let response = self.calls.call(&["instance", APP, self.id])?;
            if response.entity["status"] == status { Ok(()) } else { Err(format!("{response:?}")) }
        });
    }

    /// Updates the document so that it is newer than the registered one.
    fn make_newer(&mut self) {
        self.registered["lastDirtyTimestamp"] = json!("1700000000001");
        self.registered["hostName"] = json!("newer.local");
    }

    /// Sends the document with `command` and expects `status` with no entity.
    fn write(&mut self, status: u16, command: &str, args: &[&str]) {
        let document = self.registered.to_string();
        let line: Vec<&str> = [command, &document].into_iter().chain(args.iter().copied()).collect();
        self.assert_response(status, &line);
    }

    fn assert_response(&mut self, status: u16, line: &[&str]) {
        let response = self.response(line);
        assert_eq!(response, CallResult { status, entity: Value::Null }, "{line:?} via {}", self.form.name());
    }

    /// Makes a call, retrying while there is no leader (direct transports get a 503; retrying ones fail).
    fn response(&mut self, line: &[&str]) -> CallResult {
        until(&format!("{line:?} gets a response"), || match self.calls.call(line)? {
            CallResult { status: 503, .. } => Err("503".to_owned()),
            response => Ok(response),
        })
    }
}

fn encoded(segment: &str) -> String {
    utf8_percent_encode(segment, NON_ALPHANUMERIC).to_string()
}
