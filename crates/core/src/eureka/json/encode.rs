//! Encodes an instance as full or compact JSON. Field names, order and types match Eureka's codecs. Clients
//! depend on all three, and some reject unknown fields.

use serde::Serialize;

use super::data_center::{AMAZON_CLASS, DEFAULT_CLASS};
use crate::eureka::format::{CLASS_KEY, COMPACT_AMAZON_KEYS, action_name, data_center_name};
use crate::registry::{DataCenter, Instance, Lease, Metadata, Port, Registration};

/// The `@class` of empty metadata.
const EMPTY_MAP_CLASS: &str = "java.util.Collections$EmptyMap";

/// Writes an instance with all fields.
pub(crate) fn instance(registration: &Registration, out: &mut Vec<u8>) {
    let instance = &registration.instance.decode();
    let mut json = JsonObjectWriter::open(out);
    json.optional("instanceId", instance.instance_id.as_deref());
    json.field("hostName", &*instance.host_name);
    json.field("app", instance.app.as_str());
    json.field("ipAddr", &*instance.ip_addr);
    json.optional("sid", instance.sid.as_deref());
    json.field("status", registration.served_status().as_str());
    json.field("overriddenStatus", registration.overridden_status().as_str());
    port(instance.port, json.name("port"));
    port(instance.secure_port, json.name("securePort"));
    json.field("countryId", instance.country_id);
    data_center(&instance.data_center, |_| true, json.name("dataCenterInfo"));
    lease(instance, &registration.lease, json.name("leaseInfo"));
    metadata(&instance.metadata, json.name("metadata"));
    addresses(instance, &mut json);
    json.field("isCoordinatingDiscoveryServer", "false");
    json.quoted_number("lastUpdatedTimestamp", registration.last_updated_ms);
    json.quoted_number("lastDirtyTimestamp", registration.last_dirty_ms);
    json.field("actionType", action_name(registration.action));
    json.optional("asgName", instance.asg_name.as_deref());
    json.close();
}

/// Writes only the fields needed to connect to the instance.
pub(crate) fn compact_instance(registration: &Registration, out: &mut Vec<u8>) {
    let instance = &registration.instance.decode();
    let mut json = JsonObjectWriter::open(out);
    json.optional("instanceId", instance.instance_id.as_deref());
    json.field("app", instance.app.as_str());
    json.field("ipAddr", &*instance.ip_addr);
    json.optional("vipAddress", instance.vip_address.as_deref());
    json.optional("secureVipAddress", instance.secure_vip_address.as_deref());
    let keep = |key: &str| COMPACT_AMAZON_KEYS.contains(&key);
    data_center(&instance.data_center, keep, json.name("dataCenterInfo"));
    json.field("hostName", &*instance.host_name);
    json.field("status", registration.served_status().as_str());
    json.field("lastUpdatedTimestamp", registration.last_updated_ms);
    json.field("actionType", action_name(registration.action));
    json.optional("asgName", instance.asg_name.as_deref());
    port(instance.port, json.name("port"));
    port(instance.secure_port, json.name("securePort"));
    json.close();
}

/// Appends a string or number.
pub(crate) fn scalar(value: impl Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(out, &value).expect("serializing a scalar to a Vec cannot fail");
}

fn addresses(instance: &Instance, json: &mut JsonObjectWriter<'_>) {
    json.optional("appGroupName", instance.app_group_name.as_deref());
    json.optional("homePageUrl", instance.home_page_url.as_deref());
    json.optional("statusPageUrl", instance.status_page_url.as_deref());
    json.optional("healthCheckUrl", instance.health_check_url.as_deref());
    json.optional("secureHealthCheckUrl", instance.secure_health_check_url.as_deref());
    json.optional("vipAddress", instance.vip_address.as_deref());
    json.optional("secureVipAddress", instance.secure_vip_address.as_deref());
}

fn port(port: Port, out: &mut Vec<u8>) {
    let mut json = JsonObjectWriter::open(out);
    json.field("$", port.number);
    json.field("@enabled", if port.enabled { "true" } else { "false" });
    json.close();
}

fn data_center(data_center: &DataCenter, keep: impl Fn(&str) -> bool, out: &mut Vec<u8>) {
    let amazon = matches!(data_center, DataCenter::Amazon(_));
    let mut json = JsonObjectWriter::open(out);
    json.field(CLASS_KEY, if amazon { AMAZON_CLASS } else { DEFAULT_CLASS });
    json.field("name", data_center_name(data_center));
    if let DataCenter::Amazon(pairs) = data_center {
        let mut inner = JsonObjectWriter::open(json.name("metadata"));
        for (key, value) in pairs.iter().filter(|(key, _)| keep(key)) {
            inner.escaped_name(key);
            scalar(value, inner.out);
        }
        inner.close();
    }
    json.close();
}

fn lease(instance: &Instance, lease: &Lease, out: &mut Vec<u8>) {
    let mut json = JsonObjectWriter::open(out);
    json.field("renewalIntervalInSecs", instance.renewal_interval_secs);
    json.field("durationInSecs", instance.duration_secs);
    json.field("registrationTimestamp", lease.registered_ms);
    json.field("lastRenewalTimestamp", lease.renewed_ms);
    json.field("evictionTimestamp", lease.evicted_ms);
    json.field("serviceUpTimestamp", lease.service_up_ms);
    json.close();
}

fn metadata(pairs: &Metadata, out: &mut Vec<u8>) {
    let mut json = JsonObjectWriter::open(out);
    if pairs.is_empty() {
        json.field(CLASS_KEY, EMPTY_MAP_CLASS);
    }
    for (key, value) in pairs.iter() {
        json.escaped_name(key);
        scalar(value, json.out);
    }
    json.close();
}

/// Writes the fields of a JSON object, inserting commas as needed.
pub(crate) struct JsonObjectWriter<'o> {
    out: &'o mut Vec<u8>,
    first: bool,
}

impl<'o> JsonObjectWriter<'o> {
    pub(crate) fn open(out: &'o mut Vec<u8>) -> Self {
        out.push(b'{');
        Self { out, first: true }
    }

    pub(crate) fn close(self) {
        self.out.push(b'}');
    }

    pub(crate) fn field(&mut self, name: &str, value: impl Serialize) {
        scalar(value, self.name(name));
    }

    pub(crate) fn optional(&mut self, name: &str, text: Option<&str>) {
        if let Some(text) = text {
            self.field(name, text);
        }
    }

    /// Appends a number as a quoted string, which is what clients expect.
    fn quoted_number(&mut self, name: &str, number: i64) {
        let out = self.name(name);
        out.push(b'"');
        scalar(number, out);
        out.push(b'"');
    }

    /// Appends a field name that needs no escaping. The caller appends the value.
    pub(crate) fn name(&mut self, name: &str) -> &mut Vec<u8> {
        self.comma();
        self.out.push(b'"');
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b"\":");
        self.out
    }

    /// Escapes and appends a client-supplied field name. The caller appends the value.
    fn escaped_name(&mut self, name: &str) {
        self.comma();
        scalar(name, self.out);
        self.out.push(b':');
    }

    fn comma(&mut self) {
        if !self.first {
            self.out.push(b',');
        }
        self.first = false;
    }
}
