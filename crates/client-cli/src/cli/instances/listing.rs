//! Extracts instances from Eureka responses and formats them as a table.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use crate::cli::admin_client::parse;
use crate::cli::{plain, table};

const HEADER: [&str; 5] = ["application", "instance", "status", "address", "zone"];

/// The part of a Eureka instance document that the commands use. Servers send numbers as either numbers or strings.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ListedInstance {
    instance_id: Option<String>,
    pub app: String,
    host_name: Option<String>,
    data_center_info: Value,
    pub ip_addr: Option<String>,
    pub status: String,
    overridden_status: Option<String>,
    #[serde(rename = "overriddenstatus")]
    legacy_overridden_status: Option<String>,
    port: Option<ListedPort>,
    metadata: Option<BTreeMap<String, Value>>,
    last_dirty_timestamp: Value,
}

#[derive(Debug, Deserialize)]
struct ListedPort {
    #[serde(default, rename = "$")]
    number: Value,
}

/// A full registry, application or single-instance response.
#[derive(Deserialize)]
struct Listing {
    applications: Option<ListedRegistry>,
    application: Option<ListedApplication>,
    instance: Option<ListedInstance>,
}

#[derive(Deserialize)]
struct ListedRegistry {
    #[serde(default)]
    application: Vec<ListedApplication>,
}

#[derive(Deserialize)]
struct ListedApplication {
    #[serde(default)]
    instance: Vec<ListedInstance>,
}

/// The instance IDs in the response for one application.
pub(super) fn application_ids(body: &[u8]) -> serde_json::Result<Vec<String>> {
    let listing: Listing = serde_json::from_slice(body)?;
    let instances = listing.application.iter().flat_map(|application| &application.instance);
    Ok(instances.map(|instance| instance.id().to_owned()).collect())
}

impl ListedInstance {
    /// The ID under which the instance is registered. As in Eureka, an empty value counts as missing.
    pub(crate) fn id(&self) -> &str {
        let is_amazon = self.data_center_info["name"] == "Amazon";
        let amazon_id =
            if is_amazon { self.data_center_info["metadata"]["instance-id"].as_str() } else { None };
        let candidates = [self.instance_id.as_deref(), amazon_id, self.host_name.as_deref()];
        candidates.into_iter().flatten().find(|id| !id.is_empty()).unwrap_or_default()
    }

    pub(crate) fn is_overridden(&self) -> bool {
        let status = self.overridden_status.as_ref().or(self.legacy_overridden_status.as_ref());
        status.is_some_and(|status| status != "UNKNOWN")
    }

    pub(crate) fn port(&self) -> String {
        unquoted(self.port.as_ref().map_or(&Value::Null, |port| &port.number))
    }

    pub(crate) fn metadata(&self, name: &str) -> Option<&str> {
        self.metadata.as_ref()?.get(name)?.as_str()
    }

    /// The zone that alerts and the dashboard show.
    pub(crate) fn zone(&self) -> Option<&str> {
        let candidates =
            [self.metadata("zone"), self.data_center_info["metadata"]["availability-zone"].as_str()];
        candidates.into_iter().flatten().map(str::trim).find(|zone| !zone.is_empty())
    }

    pub(crate) fn last_dirty_ms(&self) -> i64 {
        unquoted(&self.last_dirty_timestamp).parse().unwrap_or_default()
    }
}

fn unquoted(number: &Value) -> String {
    number.as_str().map_or_else(|| number.to_string(), str::to_owned)
}

/// The instances in any Eureka response.
pub(crate) fn instances(document: &Value) -> anyhow::Result<Vec<ListedInstance>> {
    let Listing { applications, application, instance } = parse(document)?;
    let applications = applications.into_iter().flat_map(|all| all.application).chain(application);
    Ok(applications.flat_map(|application| application.instance).chain(instance).collect())
}

pub(crate) fn instance_table(instances: &[ListedInstance]) -> String {
    let mut lines = vec![HEADER.map(str::to_owned)];
    lines.extend(instances.iter().map(line));
    table(&lines, "")
}

pub(crate) fn application_table(instances: &[ListedInstance]) -> String {
    let mut lines = vec![["application", "up", "instances"].map(str::to_owned)];
    lines.extend(instances.chunk_by(|one, other| one.app == other.app).map(|group| {
        let up = group.iter().filter(|instance| instance.status == "UP").count();
        [plain(&group[0].app), up.to_string(), group.len().to_string()]
    }));
    table(&lines, "")
}

fn line(instance: &ListedInstance) -> [String; 5] {
    let status = format!("{}{}", instance.status, if instance.is_overridden() { " (set)" } else { "" });
    let address = format!("{}:{}", instance.host_name.as_deref().unwrap_or_default(), instance.port());
    [&instance.app, instance.id(), &status, &address, instance.zone().unwrap_or_default()].map(plain)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn instance(id: &str, overridden: &str) -> Value {
        json!({
            "instanceId": id, "app": "ORDERS", "hostName": "h", "status": "UP", "overriddenStatus": overridden,
            "port": {"$": 80, "@enabled": "true"}, "metadata": {"zone": "a"},
        })
    }

    #[test]
    fn empty_id_falls_back_as_in_the_registry() {
        for (id, data_center, expected) in
            [("own", "Amazon", "own"), ("", "Amazon", "i-1"), ("", "MyOwn", "host")]
        {
            let data_center = json!({"name": data_center, "metadata": {"instance-id": "i-1"}});
            let body =
                json!({"instance": {"instanceId": id, "hostName": "host", "dataCenterInfo": data_center}});
            assert_eq!(instances(&body).unwrap()[0].id(), expected);
        }
    }

    #[test]
    fn instances_are_extracted_from_every_response_type() {
        let instances = |document: &Value| instances(document).unwrap();
        let one = instance("i-1", "UNKNOWN");
        let application = json!({"name": "ORDERS", "instance": [one, instance("i-2", "UP")]});
        let all = json!({"applications": {"application": [application.clone(), application.clone()]}});
        assert_eq!(instances(&json!({"instance": instance("i-1", "UP")})).len(), 1);
        assert_eq!(instances(&json!({"application": application})).len(), 2);
        assert_eq!(instances(&all).len(), 4);
        assert!(instances(&json!({"applications": {"application": []}})).is_empty());
    }

    #[test]
    fn table_lists_each_instance() {
        let (one, other) = (instance("i-1", "UNKNOWN"), instance("i\u{1b}[2J", "UP"));
        assert_eq!(
            instance_table(&[parse(&one).unwrap(), parse(&other).unwrap()]),
            "application  instance  status    address  zone\n\
             ORDERS       i-1       UP        h:80     a\n\
             ORDERS       i\u{fffd}[2J     UP (set)  h:80     a\n"
        );
    }
}
