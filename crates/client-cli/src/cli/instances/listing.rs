//! Extracts instances from Eureka responses and formats them as a table.

use std::collections::BTreeMap;
use std::mem::take;

use anyhow::Context;
use serde::{Deserialize, Serialize, Serializer, ser};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::overdue::OverdueInstances;
use super::selection::Selector;
use crate::cli::admin_client::{UNEXPECTED_RESPONSE, parse};
use crate::cli::{plain, table};

/// The part of a Eureka instance document that the commands use. Servers send numbers as either numbers or strings.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ListedInstance {
    instance_id: Option<String>,
    pub app: String,
    host_name: Option<String>,
    data_center_info: Option<ListedDataCenter>,
    pub ip_addr: Option<String>,
    pub status: String,
    overridden_status: Option<String>,
    #[serde(rename = "overriddenstatus")]
    legacy_overridden_status: Option<String>,
    port: Option<ListedPort>,
    metadata: Option<BTreeMap<String, Value>>,
    last_dirty_timestamp: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ListedDataCenter {
    name: Value,
    metadata: Value,
}

#[derive(Debug, Deserialize)]
struct ListedPort {
    #[serde(default, rename = "$")]
    number: Value,
}

/// A full registry, application or single-instance response, with each instance as an `I`.
#[derive(Deserialize, Serialize)]
struct Listing<I> {
    #[serde(skip_serializing_if = "Option::is_none")]
    applications: Option<ListedRegistry<I>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    application: Option<ListedApplication<I>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    instance: Option<I>,
}

#[derive(Deserialize, Serialize)]
struct ListedRegistry<I> {
    #[serde(default, rename = "versions__delta")]
    version: Value,
    #[serde(default, rename = "apps__hashcode")]
    hash_code: Value,
    #[serde(default = "Vec::new")]
    application: Vec<ListedApplication<I>>,
}

#[derive(Deserialize, Serialize)]
struct ListedApplication<I> {
    #[serde(default)]
    name: Value,
    #[serde(default = "Vec::new")]
    instance: Vec<I>,
}

impl<I> Listing<I> {
    fn into_instances(self) -> Vec<I> {
        let applications =
            self.applications.into_iter().flat_map(|all| all.application).chain(self.application);
        applications.flat_map(|application| application.instance).chain(self.instance).collect()
    }
}

/// An instance document that stays text until it is printed, because a tree of the whole registry is ten times as large.
#[derive(Deserialize)]
#[serde(transparent)]
struct AnnotatedInstance<'a> {
    #[serde(borrow)]
    document: &'a RawValue,
    #[serde(skip)]
    is_healthy: Option<bool>,
}

impl Serialize for AnnotatedInstance<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields: Map<String, Value> =
            serde_json::from_str(self.document.get()).map_err(ser::Error::custom)?;
        fields.insert("healthy".to_owned(), self.is_healthy.into());
        fields.serialize(serializer)
    }
}

/// A Eureka response with only the selected instances, each with the field `healthy`.
pub(super) fn to_json(
    body: &[u8],
    selector: &Selector<'_>,
    overdue: &OverdueInstances,
) -> anyhow::Result<String> {
    let mut listing: Listing<AnnotatedInstance<'_>> =
        serde_json::from_slice(body).context(UNEXPECTED_RESPONSE)?;
    let annotate = |annotated: &mut AnnotatedInstance<'_>| -> anyhow::Result<bool> {
        let instance = serde_json::from_str(annotated.document.get()).context(UNEXPECTED_RESPONSE)?;
        annotated.is_healthy = overdue.is_healthy(&instance);
        Ok(selector.includes(&instance))
    };
    let all = listing.applications.iter_mut().flat_map(|all| &mut all.application);
    for application in all.chain(&mut listing.application) {
        for mut instance in take(&mut application.instance) {
            if annotate(&mut instance)? {
                application.instance.push(instance);
            }
        }
    }
    if let Some(all) = &mut listing.applications {
        all.application.retain(|application| !application.instance.is_empty());
    }
    listing.instance.as_mut().map(annotate).transpose()?;
    Ok(serde_json::to_string_pretty(&listing)? + "\n")
}

/// The instance IDs in the response for one application.
pub(super) fn application_ids(body: &[u8]) -> anyhow::Result<Vec<String>> {
    Ok(from_bytes(body)?.iter().map(|instance| instance.id().to_owned()).collect())
}

impl ListedInstance {
    /// The ID under which the instance is registered. As in Eureka, an empty value counts as missing.
    pub(crate) fn id(&self) -> &str {
        let is_amazon =
            self.data_center_info.as_ref().is_some_and(|data_center| data_center.name == "Amazon");
        let amazon_id = if is_amazon { self.data_center_metadata("instance-id") } else { None };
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

    fn data_center_metadata(&self, name: &str) -> Option<&str> {
        self.data_center_info.as_ref()?.metadata[name].as_str()
    }

    /// The zone that alerts and the dashboard show.
    pub(crate) fn zone(&self) -> Option<&str> {
        let candidates = [self.metadata("zone"), self.data_center_metadata("availability-zone")];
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
    Ok(parse::<Listing<ListedInstance>>(document)?.into_instances())
}

pub(super) fn from_bytes(body: &[u8]) -> anyhow::Result<Vec<ListedInstance>> {
    // Validating the whole text is faster than validating each string.
    let text = str::from_utf8(body).context(UNEXPECTED_RESPONSE)?;
    let listing: Listing<ListedInstance> = serde_json::from_str(text).context(UNEXPECTED_RESPONSE)?;
    Ok(listing.into_instances())
}

pub(super) fn instance_table(instances: &[ListedInstance], overdue: &OverdueInstances) -> String {
    let has_versions = instances.iter().any(|instance| instance.metadata("version").is_some());
    let version = if has_versions { "version" } else { "" };
    let mut lines =
        vec![["application", "instance", "status", "address", "zone", "healthy", version].map(str::to_owned)];
    lines.extend(instances.iter().map(|instance| line(instance, overdue)));
    table(&lines, "")
}

pub(super) fn application_table(instances: &[ListedInstance], overdue: &OverdueInstances) -> String {
    let mut lines = vec![["application", "up", "instances", "healthy"].map(str::to_owned)];
    lines.extend(instances.chunk_by(|one, other| one.app == other.app).map(|group| {
        let up = group.iter().filter(|instance| instance.status == "UP").count();
        let healthy: Option<usize> =
            group.iter().map(|instance| overdue.is_healthy(instance).map(usize::from)).sum();
        let healthy = healthy.map_or_else(|| "unknown".to_owned(), |count| count.to_string());
        [plain(&group[0].app), up.to_string(), group.len().to_string(), healthy]
    }));
    table(&lines, "")
}

fn line(instance: &ListedInstance, overdue: &OverdueInstances) -> [String; 7] {
    let status = format!("{}{}", instance.status, if instance.is_overridden() { " (set)" } else { "" });
    let address = format!("{}:{}", instance.host_name.as_deref().unwrap_or_default(), instance.port());
    let healthy = match overdue.is_healthy(instance) {
        Some(true) => "yes",
        Some(false) if instance.status == "UP" => "no (missing heartbeats)",
        Some(false) => "no",
        None => "unknown",
    };
    [
        &instance.app,
        instance.id(),
        &status,
        &address,
        instance.zone().unwrap_or("-"),
        healthy,
        instance.metadata("version").unwrap_or_default(),
    ]
    .map(plain)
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
        let overdue = OverdueInstances::from_page(parse(&json!({"ids": {"ORDERS": ["i-1"]}})).unwrap());
        assert_eq!(
            instance_table(&[parse(&one).unwrap(), parse(&other).unwrap()], &overdue),
            "application  instance  status    address  zone  healthy\n\
             ORDERS       i-1       UP        h:80     a     no (missing heartbeats)\n\
             ORDERS       i\u{fffd}[2J     UP (set)  h:80     a     yes\n"
        );
    }

    #[test]
    fn health_is_unknown_unless_the_node_lists_the_overdue_instances() {
        let listed: [ListedInstance; 2] = ["i-1", "i-2"].map(|id| parse(&instance(id, "UNKNOWN")).unwrap());
        for (page, healthy) in [(json!({"ids": {"ORDERS": ["i-1"]}}), "1"), (json!({}), "unknown")] {
            assert_eq!(
                application_table(&listed, &OverdueInstances::from_page(parse(&page).unwrap())),
                format!("application  up  instances  healthy\nORDERS       2   2          {healthy}\n")
            );
        }
    }
}
