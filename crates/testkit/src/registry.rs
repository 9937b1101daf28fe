//! Reads a node's registry.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde_json::Value;

use crate::http::Request;

/// Instance documents, keyed by application name and instance ID.
pub type Applications = BTreeMap<String, BTreeMap<String, Value>>;

/// Fetches a node's registry from `/eureka/apps`.
///
/// # Panics
/// If the response is not a 200 with a valid registry, or lists an application or instance twice.
pub fn applications(addr: SocketAddr) -> Applications {
    let response = Request::get("/eureka/apps").accept_json().expect(addr);
    assert_eq!(response.status, 200, "GET /eureka/apps at {addr}");
    let body = response.value();
    let mut all = Applications::new();
    for app in list(&body["applications"]["application"]) {
        let name = text(&app["name"]);
        let mut instances = BTreeMap::new();
        for instance in list(&app["instance"]) {
            let id = id_of(instance);
            assert!(instances.insert(id.clone(), instance.clone()).is_none(), "{name} lists {id} twice");
        }
        assert!(all.insert(name.clone(), instances).is_none(), "{name} is listed twice");
    }
    all
}

/// Returns an instance's effective ID: `instanceId`, then the Amazon instance ID, then the host name.
fn id_of(instance: &Value) -> String {
    let names = ["/instanceId", "/dataCenterInfo/metadata/instance-id", "/hostName"];
    let mut ids = names.iter().filter_map(|name| instance.pointer(name)?.as_str());
    let id = ids.find(|id| !id.is_empty());
    id.unwrap_or_else(|| panic!("instance has no ID: {instance}")).to_owned()
}

fn list(value: &Value) -> &Vec<Value> {
    value.as_array().unwrap_or_else(|| panic!("not a list: {value}"))
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}")).to_owned()
}
