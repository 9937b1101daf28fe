//! Exercises every library call in every format, on a healthy cluster and after killing the connected node.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rs_registry_testkit::{Cluster, until};
use serde_json::{Value, json};

use super::super::odd_instances;
use super::Library;
use super::calls::{Access, Answer, Calls, FORMS, Form};
use super::entity::{assert_kept, compare};
use super::registered::{APP, SECURE_VIP, VIP, with_everything, with_what_is_needed};

const REGIONS: [&str; 2] = ["us-east-1", "eu-west-1"];

/// Makes every call in every format, rotating through the nodes, with transports that do not retry.
pub fn in_every_form(library: &Library) {
    let cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    odd_instances::register(addrs[0]);
    let mut calls = start(library, &cluster);
    for (form, addr) in FORMS.into_iter().zip(addrs.iter().cycle()) {
        calls.connect(Access::Direct, form, &[*addr]);
        let registered = with_everything(library.id);
        let mut run = Run { calls: &mut calls, access: Access::Direct, form, id: library.id, registered };
        run.every_call();
        run.registered = with_what_is_needed(library.id);
        run.comes();
        run.goes();
    }
    calls.stop();
}

/// Kills each node in turn while it is in use, then makes every call with transports that can fail over.
pub fn after_every_kill(library: &Library) {
    let mut cluster = Cluster::start(3);
    let addrs = cluster.addrs();
    odd_instances::register(addrs[0]);
    let mut calls = start(library, &cluster);
    for (place, addr) in addrs.iter().enumerate() {
        let mut ordered = addrs.clone();
        ordered.rotate_left(place);
        for form in FORMS {
            until(&format!("{} connects to the first node", form.name()), || {
                calls.connect(Access::Retrying, form, &ordered);
                calls.call(&["cancel", APP, library.id])?;
                match calls.node() {
                    node if node == *addr => Ok(()),
                    other => Err(format!("got {other}, expected {addr}")),
                }
            });
        }
        cluster.nodes[place].kill();
        for form in FORMS {
            calls.select(form);
            let registered = with_everything(library.id);
            Run { calls: &mut calls, access: Access::Retrying, form, id: library.id, registered }
                .every_call();
            assert_ne!(calls.node(), *addr, "{} did not fail over from the killed node", form.name());
        }
        odd_instances::renew(ordered[1]);
        cluster.nodes[place].start();
        cluster.nodes[place].wait_ready();
    }
    calls.stop();
    cluster.assert_states_equal();
}

fn start(library: &Library, cluster: &Cluster) -> Calls {
    Calls::start(library.program("client.Calls"), cluster.scratch("calls.log"))
}

/// Runs all calls against one instance.
struct Run<'a> {
    calls: &'a mut Calls,
    access: Access,
    form: Form,
    id: &'a str,
    registered: Value,
}

impl Run<'_> {
    fn every_call(&mut self) {
        self.assert_unknown();
        self.comes();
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
        self.goes();
        self.assert_unknown();
    }

    fn comes(&mut self) {
        self.write(204, "register", &[]);
        self.write(200, "renew", &[]);
        let path = format!("/apps/{APP}/{}", encoded(self.id));
        assert_kept(self.calls.node(), &path, self.form, &self.registered);
        self.assert_reads();
    }

    fn goes(&mut self) {
        self.assert_reads();
        self.cancel();
        self.assert_read(&["delta"], "/apps/delta", "DELETED");
    }

    /// Checks the responses for an unregistered instance. Some calls are checked only in direct mode, because
    /// the library treats their 404 as a node failure and tries the next node.
    fn assert_unknown(&mut self) {
        let id = self.id;
        self.write(404, "renew", &[]);
        self.assert_answer(404, &["cancel", APP, id]);
        self.assert_read(&["vip", VIP], &format!("/vips/{}", encoded(VIP)), "\"apps__hashcode\":\"\"");
        self.assert_read(
            &["svip", SECURE_VIP],
            &format!("/svips/{}", encoded(SECURE_VIP)),
            "\"apps__hashcode\":\"\"",
        );
        if self.access == Access::Direct {
            self.write(404, "override", &["DOWN"]);
            self.write(404, "remove-override", &[]);
            self.assert_answer(404, &["app", APP]);
            self.assert_answer(404, &["instance", APP, id]);
            self.assert_answer(404, &["instance-by-id", id]);
        }
    }

    /// Deregisters the instance. A retry may find that it is already deregistered.
    fn cancel(&mut self) {
        let mut again = self.access == Access::Retrying;
        until("the instance is deregistered", || match self.calls.call(&["cancel", APP, self.id]) {
            Ok(Answer { status: 200, entity: Value::Null }) => Ok(()),
            Ok(Answer { status: 404, entity: Value::Null }) if again => Ok(()),
            other => {
                again = true;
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
        let own = json!(id).to_string();
        self.assert_read(&["all"], "/apps", &own);
        self.assert_read(&["all", region, other_region], "/apps", &own);
        self.assert_read(&["delta"], "/apps/delta", &own);
        self.assert_read(&["delta", region], "/apps/delta", &own);
        self.assert_read(&["app", APP], &app_path, &own);
        self.assert_read(&["vip", VIP], &vip_path, &own);
        self.assert_read(&["vip", VIP, region], &vip_path, &own);
        self.assert_read(&["svip", SECURE_VIP], &secure_vip_path, &own);
        self.assert_read(&["svip", SECURE_VIP, region], &secure_vip_path, &own);
        self.assert_read(&["instance", APP, id], &format!("{app_path}/{}", encoded(id)), &own);
        self.assert_read(&["instance-by-id", id], &format!("/instances/{}", encoded(id)), &own);
        let (odd_app, odd_vip) = (odd_instances::APP, odd_instances::VIP);
        self.assert_read(&["app", odd_app], &format!("/apps/{odd_app}"), odd_vip);
        self.assert_read(&["vip", odd_vip], &format!("/vips/{odd_vip}"), odd_vip);
        self.assert_read(&["svip", odd_vip], &format!("/svips/{odd_vip}"), odd_vip);
    }

    /// Asserts that a read matches the queried node's state and contains `text`. Retries, because a newly
    /// selected node may lag briefly.
    fn assert_read(&mut self, line: &[&str], path: &str, text: &str) {
        until(&format!("{line:?} via {} matches the node and contains {text}", self.form.name()), || {
            let answer = self.calls.call(line)?;
            assert_eq!(answer.status, 200, "{line:?} via {}", self.form.name());
            compare(self.calls.node(), path, self.form, &answer.entity)?;
            if answer.entity.to_string().contains(text) { Ok(()) } else { Err(answer.entity.to_string()) }
        });
    }

    fn assert_status(&mut self, status: &str) {
        until(&format!("the status is {status}"), || {
            let answer = self.calls.call(&["instance", APP, self.id])?;
            if answer.entity["status"] == status { Ok(()) } else { Err(format!("{answer:?}")) }
        });
    }

    /// Updates the document so that it is newer than the registered one.
    fn make_newer(&mut self) {
        self.registered["lastDirtyTimestamp"] = json!("1700000000001");
        self.registered["hostName"] = json!("newer.local");
    }

    /// Sends the document with `command` and expects `status` with no entity.
    fn write(&mut self, status: u16, command: &str, names: &[&str]) {
        let document = self.registered.to_string();
        let line: Vec<&str> = [command, &document].into_iter().chain(names.iter().copied()).collect();
        self.assert_answer(status, &line);
    }

    fn assert_answer(&mut self, status: u16, line: &[&str]) {
        let answer = self.answer(line);
        assert_eq!(answer, Answer { status, entity: Value::Null }, "{line:?} via {}", self.form.name());
    }

    /// Makes a call, retrying while there is no leader (direct transports get a 503; retrying ones fail).
    fn answer(&mut self, line: &[&str]) -> Answer {
        until(&format!("{line:?} gets a response"), || match self.calls.call(line)? {
            Answer { status: 503, .. } => Err("503".to_owned()),
            answer => Ok(answer),
        })
    }
}

fn encoded(segment: &str) -> String {
    utf8_percent_encode(segment, NON_ALPHANUMERIC).to_string()
}
