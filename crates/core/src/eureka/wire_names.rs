//! Wire-format constants shared by the JSON and XML codecs.

use crate::registry::{Action, DataCenter};

/// The key that holds a map's Java class in JSON. It is never treated as a metadata key.
pub(super) const CLASS_KEY: &str = "@class";

/// The AWS metadata keys included in the compact formats.
pub(super) const COMPACT_AMAZON_KEYS: [&str; 5] =
    ["instance-id", "public-ipv4", "public-hostname", "local-ipv4", "availability-zone"];

pub(super) const fn action_name(action: Action) -> &'static str {
    match action {
        Action::Added => "ADDED",
        Action::Modified => "MODIFIED",
        Action::Deleted => "DELETED",
    }
}

pub(super) const fn data_center_name(data_center: &DataCenter) -> &'static str {
    match data_center {
        DataCenter::MyOwn => "MyOwn",
        DataCenter::Netflix => "Netflix",
        DataCenter::Amazon(_) => "Amazon",
    }
}
