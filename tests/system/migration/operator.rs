//! An operator's actions: overriding statuses, and moving clients to the other registry one at a time.
//!
//! A replacement started alongside the old instance gets a new ID; one started after the old instance stops
//! reuses its ID. Either way, the operator waits until every server reflects each change: until then, clients
//! on the other side cannot see it, and a late deregistration could remove the replacement with the same ID.

use std::net::SocketAddr;

use rs_registry_testkit::{Document, Request, run, run_ok};

use super::environment::{MigrationEnv, poll_slowly_until};
use super::eureka_server;
use super::fleet::{Instance, RegistrySide};

/// Moves a service's two instances, one with each method, and returns the replacements.
pub fn move_both(env: &mut MigrationEnv, service: &[Instance; 2], to: &RegistrySide) -> [Instance; 2] {
    let [first, second] = service;
    let replacement = Instance { id: format!("{}-moved", first.id), ..first.clone() };
    start(env, &replacement, to);
    stop(env, first);
    stop(env, second);
    start(env, second, to);
    [replacement, second.clone()]
}

fn start(env: &mut MigrationEnv, instance: &Instance, side: &RegistrySide) {
    env.fleet.start(std::slice::from_ref(instance), side);
    env.wait_for_status(instance.app, &instance.id, UP);
    env.events.assert_no_violations();
}

fn stop(env: &mut MigrationEnv, instance: &Instance) {
    env.fleet.stop(instance);
    env.wait_for_status(instance.app, &instance.id, None);
    env.events.assert_no_violations();
}

/// The status and overridden status of an instance in service.
pub const UP: Option<(&str, &str)> = Some(("UP", "UNKNOWN"));

/// The status and overridden status of an instance taken out of service.
pub const OVERRIDDEN: Option<(&str, &str)> = Some(("OUT_OF_SERVICE", "OUT_OF_SERVICE"));

pub fn override_status(instance: &Instance, addr: SocketAddr) {
    send("PUT", instance, "OUT_OF_SERVICE", addr);
}

/// Removes the override and sets the status to `UP`. Without an explicit status, Eureka would use `UNKNOWN`
/// and reject the next renewal with 404 to force a re-registration.
pub fn remove_override(instance: &Instance, addr: SocketAddr) {
    send("DELETE", instance, "UP", addr);
}

fn send(method: &str, instance: &Instance, status: &str, addr: SocketAddr) {
    let path = Document::new(instance.app, &instance.id).path();
    let response = Request::new(method, &format!("{path}/status?value={status}")).expect(addr);
    assert_eq!(response.status, 200, "{method} {status} of {instance:?} at {addr}");
}

/// Clears the outage that the stopped Eureka server's own registration causes once its lease has expired.
pub fn clear_retired_server(node: SocketAddr) {
    let url = format!("http://{node}");
    let wait_for_alert = |expected: bool| {
        poll_slowly_until(&format!("the retired server has an alert: {expected}"), || {
            let alerts =
                String::from_utf8_lossy(&run(&["get", "alerts", "--urls", &url]).stdout).into_owned();
            (alerts.contains(eureka_server::APP) == expected).then_some(()).ok_or(alerts)
        });
    };
    poll_slowly_until("the retired server's lease expires", || {
        let response = Request::get(&format!("/eureka/apps/{}", eureka_server::APP)).expect(node);
        (response.status == 404).then_some(()).ok_or_else(|| response.text())
    });
    wait_for_alert(true);
    run_ok(&["alert", "clear", eureka_server::APP, "--urls", &url]);
    wait_for_alert(false);
    run_ok(&["get", "alerts", "--exit-code", "--urls", &url]);
}
