//! Takes instances out of service and returns them to service, as an operator would.

use std::net::SocketAddr;

use rs_registry_testkit::{Document, Request};

use super::fleet::Instance;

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
