//! The fields of an instance document that listings and rules use, read in place. Scans of the registry read one per
//! instance, so it allocates nothing.

use prost::Message;

use super::app_history::MIN_INSTANCES_KEY;
use super::encoded_instance::{
    AMAZON_FIELD, EncodedInstance, METADATA_FIELD, VERSION_KEY, VIP_FIELDS, non_blank, pair_value, pairs,
    raw_pair,
};
use super::raw_fields::raw_fields;
use crate::encoding::message;

// Field numbers of the `Instance` message.
const HOST_NAME_FIELD: u32 = 2;
pub(super) const IP_ADDR_FIELD: u32 = 4;
const PORT_FIELD: u32 = 8;
const SECURE_PORT_FIELD: u32 = 9;
const RENEWAL_INTERVAL_FIELD: u32 = 13;
const DURATION_FIELD: u32 = 14;
const VIP_FIELD: u32 = VIP_FIELDS[0];
const SECURE_VIP_FIELD: u32 = VIP_FIELDS[1];

const ZONE_KEY: &str = "zone";

#[derive(Debug, Clone, Copy, Default)]
pub struct InstanceSummary<'i> {
    pub host_name: &'i str,
    pub ip_addr: &'i str,
    /// `None` if disabled. The same applies to `secure_port`.
    pub port: Option<i32>,
    pub secure_port: Option<i32>,
    pub vip_address: Option<&'i str>,
    pub secure_vip_address: Option<&'i str>,
    /// The `zone` metadata that Spring Cloud sets, falling back to the AWS availability zone.
    pub zone: Option<&'i str>,
    pub(super) version: Option<&'i str>,
    pub(super) min_instances: Option<&'i str>,
    pub(super) renewal_interval_secs: u32,
    pub(super) duration_secs: u32,
    /// The fields of the document from its first metadata entry to its last.
    pub(super) metadata: &'i [u8],
}

impl<'i> InstanceSummary<'i> {
    /// The trimmed metadata value, or `None` if it is missing or blank. Secrets are not redacted.
    pub fn metadata_value(&self, name: &str) -> Option<&'i str> {
        pair_value(self.metadata, METADATA_FIELD, name)
    }

    /// The metadata entries. Secrets are not redacted.
    pub fn metadata(&self) -> impl Iterator<Item = (&'i str, &'i str)> + use<'i> {
        pairs(self.metadata, METADATA_FIELD)
    }

    pub fn has_version(&self) -> bool {
        self.version.is_some()
    }

    /// Reads the entries that every scan needs, as [`Self::metadata_value`] would.
    fn read_common_metadata(&mut self, [name, value]: [&'i [u8]; 2]) {
        let slot = if name == ZONE_KEY.as_bytes() {
            &mut self.zone
        } else if name == VERSION_KEY.as_bytes() {
            &mut self.version
        } else if name == MIN_INSTANCES_KEY.as_bytes() {
            &mut self.min_instances
        } else {
            return;
        };
        *slot = slot.or_else(|| non_blank(value));
    }
}

impl EncodedInstance {
    /// As in protobuf, the last occurrence of a string wins, and the occurrences of a port are merged.
    pub fn summary(&self) -> InstanceSummary<'_> {
        let document = self.bytes();
        let mut summary = InstanceSummary::default();
        let mut port = message::Port::default();
        let mut secure_port = message::Port::default();
        let mut metadata_start = None;
        let mut has_amazon_metadata = false;
        let mut end = 0;
        for field in raw_fields(document) {
            let Ok(field) = field else { break };
            let start = end;
            end += field.bytes.len();
            match field.number {
                HOST_NAME_FIELD => summary.host_name = field.text().unwrap_or_default(),
                IP_ADDR_FIELD => summary.ip_addr = field.text().unwrap_or_default(),
                PORT_FIELD => drop(port.merge(field.payload.unwrap_or_default())),
                SECURE_PORT_FIELD => drop(secure_port.merge(field.payload.unwrap_or_default())),
                AMAZON_FIELD => has_amazon_metadata = true,
                RENEWAL_INTERVAL_FIELD => summary.renewal_interval_secs = field.uint32(),
                DURATION_FIELD => summary.duration_secs = field.uint32(),
                METADATA_FIELD => {
                    summary.metadata = &document[*metadata_start.get_or_insert(start)..end];
                    summary.read_common_metadata(raw_pair(field));
                }
                VIP_FIELD => summary.vip_address = field.text(),
                SECURE_VIP_FIELD => summary.secure_vip_address = field.text(),
                _ => {}
            }
        }
        summary.port = port.enabled.then_some(port.number);
        summary.secure_port = secure_port.enabled.then_some(secure_port.number);
        if has_amazon_metadata {
            summary.zone = summary.zone.or_else(|| pair_value(document, AMAZON_FIELD, "availability-zone"));
        }
        summary
    }

    /// See [`InstanceSummary::zone`].
    pub fn zone(&self) -> Option<&str> {
        self.summary().zone
    }
}
