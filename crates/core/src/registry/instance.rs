//! The instance document that a client registers, and its status. The document is immutable: an update
//! replaces all of it.

use std::collections::HashMap;
use std::fmt;

use super::name::AppName;

/// Eureka's defaults for omitted fields (`InstanceInfo` and `LeaseInfo` in eureka-client).
pub const DEFAULT_PORT: Port = Port { number: 7001, enabled: true };
pub const DEFAULT_SECURE_PORT: Port = Port { number: 7002, enabled: false };
pub const DEFAULT_COUNTRY_ID: i32 = 1;
pub const DEFAULT_RENEWAL_INTERVAL_SECS: u32 = 30;
pub const DEFAULT_DURATION_SECS: u32 = 90;

/// Maximum document size, as measured by [`Instance::stored_bytes`].
pub const MAX_INSTANCE_BYTES: usize = 64 * 1024;

/// The end of the year 9999 in epoch milliseconds. Some clients cannot parse a later `lastDirtyTimestamp`.
pub const MAX_DIRTY_MS: i64 = 253_402_300_799_999;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// Verbatim from the client, even if empty. The registry key ([`super::InstanceKey::id`]) may differ: it falls
    /// back to `hostName` or the AWS instance ID.
    pub instance_id: Option<Box<str>>,
    pub host_name: Box<str>,
    pub app: AppName,
    pub ip_addr: Box<str>,
    /// Never `na` or `unknown`, which clients send for an absent value.
    pub sid: Option<Box<str>>,
    pub status: Status,
    /// The override declared in the document; `Unknown` for none.
    pub overridden_status: Status,
    pub port: Port,
    pub secure_port: Port,
    pub country_id: i32,
    pub data_center: DataCenter,
    pub renewal_interval_secs: u32,
    pub duration_secs: u32,
    pub metadata: Metadata,
    pub app_group_name: Option<Box<str>>,
    pub home_page_url: Option<Box<str>>,
    pub status_page_url: Option<Box<str>>,
    pub health_check_url: Option<Box<str>>,
    pub secure_health_check_url: Option<Box<str>>,
    pub vip_address: Option<Box<str>>,
    pub secure_vip_address: Option<Box<str>>,
    pub asg_name: Option<Box<str>>,
}

impl Instance {
    /// The size that counts toward [`MAX_INSTANCE_BYTES`]: all strings plus a small overhead per metadata
    /// pair.
    ///
    /// Every node must compute the same value, so never count newly added fields, which older versions do not
    /// know. Limit their length on input instead.
    pub fn stored_bytes(&self) -> usize {
        let optional_fields = [
            &self.instance_id,
            &self.sid,
            &self.app_group_name,
            &self.home_page_url,
            &self.status_page_url,
            &self.health_check_url,
            &self.secure_health_check_url,
            &self.vip_address,
            &self.secure_vip_address,
            &self.asg_name,
        ];
        let optional: usize = optional_fields.into_iter().flatten().map(|text| text.len()).sum();
        let amazon = match &self.data_center {
            DataCenter::Amazon(metadata) => metadata.stored_bytes(),
            DataCenter::MyOwn | DataCenter::Netflix => 0,
        };
        let required = self.host_name.len() + self.app.as_str().len() + self.ip_addr.len();
        required + optional + amazon + self.metadata.stored_bytes()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Port {
    pub number: i32,
    pub enabled: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DataCenter {
    MyOwn,
    Netflix,
    Amazon(Metadata),
}

/// Up to this many pairs, a linear search is faster than a hash index.
const MAX_LINEAR_SEARCH_PAIRS: usize = 16;

/// Name-value pairs with unique names, in the client's order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metadata(Vec<(Box<str>, Box<str>)>);

impl Metadata {
    /// Collects pairs. A duplicate name keeps its first position and its last value.
    pub fn from_pairs<K, V>(pairs: impl IntoIterator<Item = (K, V)>) -> Self
    where
        K: Into<Box<str>>,
        V: Into<Box<str>>,
    {
        let pairs = pairs.into_iter();
        let mut unique: Vec<(Box<str>, Box<str>)> = Vec::with_capacity(pairs.size_hint().0);
        let mut positions: HashMap<Box<str>, usize> = HashMap::new();
        for (name, value) in pairs {
            let (name, value) = (name.into(), value.into());
            let position = match unique.len() {
                ..=MAX_LINEAR_SEARCH_PAIRS => unique.iter().position(|(unique, _)| *unique == name),
                _ => positions.get(&name).copied(),
            };
            if let Some(position) = position {
                unique[position].1 = value;
                continue;
            }
            unique.push((name, value));
            if unique.len() > MAX_LINEAR_SEARCH_PAIRS {
                let missing = unique.iter().enumerate().skip(positions.len());
                positions.extend(missing.map(|(position, (name, _))| (name.clone(), position)));
            }
        }
        unique.shrink_to_fit();
        Self(unique)
    }

    /// Returns the union of both. Values from `other` win.
    pub fn merged(&self, other: &Metadata) -> Self {
        Self::from_pairs(self.iter().chain(other.iter()))
    }

    fn stored_bytes(&self) -> usize {
        const PAIR_OVERHEAD_BYTES: usize = 8;
        self.0.iter().map(|(name, value)| name.len() + value.len() + PAIR_OVERHEAD_BYTES).sum()
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(existing, _)| *existing == name).map(|(_, value)| value)
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    pub(super) fn into_pairs(self) -> impl Iterator<Item = (Box<str>, Box<str>)> {
        self.0.into_iter()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }
}

/// Splits a VIP address on commas. Like Eureka, does not trim or case-fold the names.
pub fn vip_names(address: &str) -> impl Iterator<Item = &str> {
    address.split(',')
}

/// The five statuses in Eureka's protocol, in alphabetical order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Status {
    Down,
    OutOfService,
    Starting,
    Unknown,
    Up,
}

impl Status {
    pub const ALL: [Status; 5] =
        [Status::Down, Status::OutOfService, Status::Starting, Status::Unknown, Status::Up];

    /// The wire representation.
    pub const fn as_str(self) -> &'static str {
        match self {
            Status::Down => "DOWN",
            Status::OutOfService => "OUT_OF_SERVICE",
            Status::Starting => "STARTING",
            Status::Unknown => "UNKNOWN",
            Status::Up => "UP",
        }
    }

    /// Parses the wire representation, case-sensitively.
    pub fn from_exact(text: &str) -> Option<Self> {
        Status::ALL.into_iter().find(|status| status.as_str() == text)
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The kind of sender that a change came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Origin {
    Client,
    /// Another Eureka server replicating a request from one of its clients.
    Replication,
    /// An import from another registry. It never modifies instances registered by clients or Eureka peers.
    Import,
}

/// Computes the status that readers see. The first matching rule wins.
///
/// `declared` is the status in the instance's document, `overridden` is the active override, and `existing`
/// is the status of the previous lease, if any.
///
/// This is eureka-core's `InstanceStatusOverrideRule` chain.
pub fn effective_status(
    declared: Status,
    overridden: Option<Status>,
    existing: Option<Status>,
    origin: Origin,
) -> Status {
    if !matches!(declared, Status::Up | Status::OutOfService) {
        return declared;
    }
    if let Some(status) = overridden {
        return status;
    }
    match (origin, existing) {
        (Origin::Client, Some(status @ (Status::Up | Status::OutOfService))) => status,
        _ => declared,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_metadata_name_keeps_first_position_and_last_value() {
        for names in 1..MAX_LINEAR_SEARCH_PAIRS * 3 {
            let pairs =
                |round: usize| (0..names).map(move |name| (format!("n{name}"), format!("{round}.{name}")));
            let metadata = Metadata::from_pairs(pairs(1).chain(pairs(2)));
            let unique: Vec<(String, String)> =
                metadata.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            assert_eq!(unique, pairs(2).collect::<Vec<_>>());
            let merged = metadata.merged(&Metadata::from_pairs(pairs(3)));
            assert_eq!(merged, Metadata::from_pairs(pairs(3)), "merged");
        }
    }
}
