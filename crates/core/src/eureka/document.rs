//! An instance as sent by a client, before defaults are applied, so omitted fields can still be detected.

use crate::registry::{DataCenter, LaneName, Metadata, Port, Status};

/// A decoded but unvalidated instance. `None` means that the field was absent or null.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InstanceDocument {
    pub instance_id: Option<Box<str>>,
    pub host_name: Option<Box<str>>,
    /// Not case-normalized. This is the only field that the decoder requires.
    pub app: Box<str>,
    pub ip_addr: Option<Box<str>>,
    pub sid: Option<Box<str>>,
    /// An unrecognized status decodes as `Unknown`.
    pub status: Option<Status>,
    pub overridden_status: Option<Status>,
    pub port: Option<Port>,
    pub secure_port: Option<Port>,
    pub country_id: Option<i32>,
    pub data_center: Option<DeclaredDataCenter>,
    /// Not range-checked; may be zero or negative.
    pub renewal_interval_secs: Option<i64>,
    /// Not range-checked; may be zero or negative.
    pub duration_secs: Option<i64>,
    pub metadata: Metadata,
    pub app_group_name: Option<Box<str>>,
    pub home_page_url: Option<Box<str>>,
    pub status_page_url: Option<Box<str>>,
    pub health_check_url: Option<Box<str>>,
    pub secure_health_check_url: Option<Box<str>>,
    pub vip_address: Option<Box<str>>,
    pub secure_vip_address: Option<Box<str>>,
    pub asg_name: Option<Box<str>>,
    /// Epoch milliseconds on the client's clock.
    pub last_dirty_ms: Option<i64>,
}

/// A document's `dataCenterInfo`, whose name may be missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeclaredDataCenter {
    Unnamed,
    Named(DataCenter),
}

impl InstanceDocument {
    /// Looks up a string field by its wire name (the same in JSON and XML). Returns `None` for other fields.
    pub(super) fn string_field_mut(&mut self, name: &str) -> Option<&mut Option<Box<str>>> {
        Some(match name {
            "instanceId" => &mut self.instance_id,
            "hostName" => &mut self.host_name,
            "ipAddr" => &mut self.ip_addr,
            "sid" => &mut self.sid,
            "appGroupName" => &mut self.app_group_name,
            "homePageUrl" => &mut self.home_page_url,
            "statusPageUrl" => &mut self.status_page_url,
            "healthCheckUrl" => &mut self.health_check_url,
            "secureHealthCheckUrl" => &mut self.secure_health_check_url,
            "vipAddress" => &mut self.vip_address,
            "secureVipAddress" => &mut self.secure_vip_address,
            "asgName" => &mut self.asg_name,
            _ => return None,
        })
    }

    /// Qualifies the application name and VIP addresses with `lane` and adds the lane's metadata.
    #[must_use]
    pub fn in_lane(self, lane: &LaneName) -> Self {
        if self.app.is_empty() {
            return self;
        }
        let qualify = |address: Option<Box<str>>| address.map(|address| lane.qualify_vip(&address).into());
        Self {
            metadata: self.metadata.merged(&lane.metadata(&self.app)),
            app: lane.qualify_app(&self.app).into(),
            vip_address: qualify(self.vip_address),
            secure_vip_address: qualify(self.secure_vip_address),
            ..self
        }
    }

    /// The ID to register under: the first non-empty of `instanceId`, the AWS `instance-id` and the host
    /// name.
    pub fn effective_id(&self) -> Option<&str> {
        let amazon_id = match &self.data_center {
            Some(DeclaredDataCenter::Named(DataCenter::Amazon(metadata))) => metadata.get("instance-id"),
            _ => None,
        };
        [self.instance_id.as_deref(), amazon_id, self.host_name.as_deref()]
            .into_iter()
            .flatten()
            .find(|id| !id.is_empty())
    }
}

/// Parses a status case-insensitively, falling back to `Unknown`.
pub(super) fn status(word: &str) -> Status {
    let exact = Status::from_exact(word);
    exact.or_else(|| Status::from_exact(&word.trim().to_uppercase())).unwrap_or(Status::Unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_is_case_insensitive() {
        for (word, expected) in [
            ("UP", Status::Up),
            ("up", Status::Up),
            (" Out_of_service\n", Status::OutOfService),
            ("Foo", Status::Unknown),
            ("", Status::Unknown),
        ] {
            assert_eq!(status(word), expected, "{word:?}");
        }
    }

    #[test]
    fn effective_id_is_first_non_empty_candidate() {
        let mut document = InstanceDocument::default();
        assert_eq!(document.effective_id(), None);
        document.host_name = Some("host".into());
        assert_eq!(document.effective_id(), Some("host"));
        let amazon = |id: &str| {
            let metadata = Metadata::from_pairs([("instance-id", id)]);
            Some(DeclaredDataCenter::Named(DataCenter::Amazon(metadata)))
        };
        document.data_center = amazon("i-1");
        assert_eq!(document.effective_id(), Some("i-1"));
        document.instance_id = Some("own".into());
        assert_eq!(document.effective_id(), Some("own"));
        document.instance_id = Some("".into());
        assert_eq!(document.effective_id(), Some("i-1"));
        document.data_center = amazon("");
        assert_eq!(document.effective_id(), Some("host"));
        document.host_name = Some("".into());
        assert_eq!(document.effective_id(), None);
    }
}
