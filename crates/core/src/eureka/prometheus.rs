//! Encodes an instance as a target for Prometheus' `http_sd_configs`. The labels match those of `eureka_sd_configs`, so
//! existing relabeling rules keep working. Secrets are redacted.

use std::collections::BTreeMap;

use super::format::data_center_name;
use super::json::encode::JsonObjectWriter;
use super::xml::names;
use crate::registry::{AppName, DataCenter, Instance, InstanceId, Metadata, Registration, scoped_ipv6};

const LABEL_PREFIX: &str = "__meta_eureka_app_instance_";

/// Appends a target group with one target.
pub fn prometheus_target(app: &AppName, id: &InstanceId, registration: &Registration, out: &mut Vec<u8>) {
    let instance = registration.instance.decode().redacted();
    let endpoint = registration.instance.summary().endpoint();
    // Like `eureka_sd_configs`, include instances that have no enabled port.
    let port = endpoint.port.map_or(instance.port.number, i32::from);
    let mut group = JsonObjectWriter::open(out);
    group.field("targets", [address(&instance.host_name, port)]);
    let mut labels = JsonObjectWriter::open(group.name("labels"));
    labels.field("instance", id.as_str());
    labels.field("__meta_eureka_app_name", app.as_str());
    labels.optional("__scheme__", endpoint.is_secure.then_some("https"));
    add_fields(&mut labels, id, registration, &instance);
    if let DataCenter::Amazon(metadata) = &instance.data_center {
        add_metadata(&mut labels, "datacenterinfo_metadata", metadata);
    }
    add_metadata(&mut labels, "metadata", &instance.metadata);
    labels.close();
    group.close();
}

fn add_fields(
    labels: &mut JsonObjectWriter<'_>,
    id: &InstanceId,
    registration: &Registration,
    instance: &Instance,
) {
    let fields: [(&str, &str); _] = [
        ("hostname", &instance.host_name),
        ("homepage_url", instance.home_page_url.as_deref().unwrap_or_default()),
        ("statuspage_url", instance.status_page_url.as_deref().unwrap_or_default()),
        ("healthcheck_url", instance.health_check_url.as_deref().unwrap_or_default()),
        ("ip_addr", &instance.ip_addr),
        ("vip_address", instance.vip_address.as_deref().unwrap_or_default()),
        ("secure_vip_address", instance.secure_vip_address.as_deref().unwrap_or_default()),
        ("status", registration.served_status().as_str()),
        ("country_id", &instance.country_id.to_string()),
        ("id", id.as_str()),
        ("port", &instance.port.number.to_string()),
        ("port_enabled", &instance.port.enabled.to_string()),
        ("secure_port", &instance.secure_port.number.to_string()),
        ("secure_port_enabled", &instance.secure_port.enabled.to_string()),
        ("datacenterinfo_name", data_center_name(&instance.data_center)),
    ];
    for (name, value) in fields {
        labels.field(&[LABEL_PREFIX, name].concat(), value);
    }
}

/// Label names match `eureka_sd_configs`, which reads XML, where `_` is escaped as `__` and `:` as `_.003a`.
/// Characters that are invalid in a label name then become `_`. Of the keys that share a label, the last one wins.
fn add_metadata(labels: &mut JsonObjectWriter<'_>, prefix: &str, metadata: &Metadata) {
    let mut by_label = BTreeMap::new();
    for (name, value) in metadata.iter() {
        let name = names::encode(name).replace(|character: char| !character.is_ascii_alphanumeric(), "_");
        by_label.insert(name, value);
    }
    for (name, value) in by_label {
        labels.field(&[LABEL_PREFIX, prefix, "_", &name].concat(), value);
    }
}

fn address(host: &str, port: i32) -> String {
    // Like Prometheus, put IPv6 addresses in brackets.
    if let Some(address) = scoped_ipv6(host) {
        format!("[{address}]:{port}")
    } else if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::registry::Port;
    use crate::registry::arbitrary::{key_of, plain_instance, plain_registration};

    fn target(change: impl FnOnce(&mut Instance)) -> String {
        let key = key_of("ORDERS", "orders-1");
        let mut instance = plain_instance(&key);
        change(&mut instance);
        let registration = Registration { instance: instance.into(), ..plain_registration(&key) };
        let mut text = Vec::new();
        prometheus_target(&key.app, &key.id, &registration, &mut text);
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn metadata_becomes_labels_and_secure_port_is_the_fallback() {
        let text = target(|instance| {
            instance.metadata = Metadata::from_pairs([("prometheus.port", "9090"), ("token", "hunter2")]);
            instance.port = Port { number: 80, enabled: false };
            instance.secure_port = Port { number: 8443, enabled: true };
            instance.host_name = "fd00::1".into();
        });
        let group: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(group["targets"], json!(["[fd00::1]:8443"]));
        let labels = &group["labels"];
        assert_eq!(labels["__scheme__"], "https");
        assert_eq!(labels["__meta_eureka_app_name"], "ORDERS");
        assert_eq!(labels["__meta_eureka_app_instance_metadata_prometheus_port"], "9090");
        assert_eq!(labels["__meta_eureka_app_instance_metadata_token"], "******");
        assert_eq!(labels["__meta_eureka_app_instance_status"], "UP");
    }

    #[test]
    fn keys_with_the_same_label_produce_it_once() {
        let text =
            target(|instance| instance.metadata = Metadata::from_pairs([("a-b", "\"1"), ("a.b", "\"2")]));
        assert_eq!(text.matches("metadata_a_b").count(), 1);
        assert!(text.contains(r#"metadata_a_b":"\"2""#), "{text}");
    }

    #[test]
    fn target_omits_ipv6_zone() {
        assert_eq!(address("2001:db8::7%eth0", 80), "[2001:db8::7]:80");
    }
}
