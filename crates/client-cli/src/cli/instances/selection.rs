//! Selects instances by ID or metadata, for the commands that act on a whole release or zone.

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use hyper::StatusCode;
use rs_registry_api::InstanceRef;
use rs_registry_api::readers::MAX_DRAIN_INSTANCES;
use rs_registry_core::registry::{MIN_INSTANCES_KEY, RemovalCandidate, Shortfall};

use super::listing::{self, ListedInstance};
use super::overdue::OverdueInstances;
use super::{encode_segment, no_instance, not_found_message};
use crate::cli::admin_client::AdminClient;
use crate::cli::plain;

/// A condition on an instance's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MetadataMatch {
    name: String,
    value: String,
}

impl MetadataMatch {
    fn is_met_by(&self, instance: &ListedInstance) -> bool {
        let value = if self.name == "zone" { instance.zone() } else { instance.metadata(&self.name) };
        value == Some(&self.value)
    }
}

impl std::str::FromStr for MetadataMatch {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, value) =
            text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("expected KEY=VALUE")?;
        Ok(Self { name: name.to_owned(), value: value.to_owned() })
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Selector<'a> {
    /// `None` selects from all applications.
    pub app: Option<&'a str>,
    pub id: Option<&'a str>,
    pub matches: &'a [MetadataMatch],
}

impl Selector<'_> {
    /// The Eureka resource that lists the candidates.
    pub(super) fn path(&self) -> String {
        self.app
            .map_or_else(|| "/eureka/apps".to_owned(), |app| format!("/eureka/apps/{}", encode_segment(app)))
    }

    pub(super) fn includes(&self, instance: &ListedInstance) -> bool {
        self.id.is_none_or(|id| instance.id() == id)
            && self.matches.iter().all(|condition| condition.is_met_by(instance))
    }

    /// Fails if no instance matches.
    pub(crate) async fn resolve(&self, client: &AdminClient) -> anyhow::Result<Selection> {
        // A stale read could show a just-drained instance as UP.
        let path = format!("{}?consistency=linearizable", self.path());
        let body = match (client.get_unparsed(&path).await?, self.app) {
            (Ok(body), _) => body,
            (Err(response), Some(app)) if response.status == StatusCode::NOT_FOUND => {
                bail!(not_found_message(client, app, None).await)
            }
            (Err(response), _) => return Err(response.into_error()),
        };
        let listed = listing::from_bytes(&body)?;
        if !listed.iter().any(|instance| self.includes(instance)) {
            match self.app.zip(self.id) {
                Some((app, id)) => bail!(no_instance(app, id, listed.iter().map(ListedInstance::id))),
                None => bail!("no instance matches this metadata"),
            }
        }
        Ok(self.select(&listed, &OverdueInstances::fetch(client, self.app).await))
    }

    fn select(&self, listed: &[ListedInstance], overdue: &OverdueInstances) -> Selection {
        let mut selection = Selection::default();
        for group in listed.chunk_by(|one, other| one.app == other.app) {
            let app = &group[0].app;
            let selected = group.iter().filter(|instance| self.includes(instance));
            selection.instances.extend(
                selected.map(|instance| InstanceRef { app: app.clone(), id: instance.id().to_owned() }),
            );
            let mut up = group.iter().filter(|instance| instance.status == "UP").peekable();
            if up.peek().is_some() && up.all(|instance| self.includes(instance)) {
                selection.emptied.insert(app.clone());
            }
            let candidates = group.iter().map(|instance| RemovalCandidate {
                is_selected: self.includes(instance),
                is_healthy: overdue.is_healthy(instance).unwrap_or(true),
                min_instances: instance.metadata(MIN_INSTANCES_KEY).and_then(|text| text.trim().parse().ok()),
            });
            selection.shortfalls.extend(Shortfall::of(&plain(app), candidates));
        }
        selection.instances.sort_unstable_by(|one, other| (&one.app, &one.id).cmp(&(&other.app, &other.id)));
        selection
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Selection {
    pub instances: Vec<InstanceRef>,
    /// Applications that would be left with no UP instance.
    pub emptied: BTreeSet<String>,
    /// A preview. The cluster decides again when it commits the change.
    shortfalls: Vec<Shortfall>,
}

impl Selection {
    /// Fails if these instances may not be changed. `action` starts the message.
    pub(crate) fn check(&self, action: &str, force: bool) -> anyhow::Result<()> {
        if !force && let Some(shortfalls) = self.describe_shortfalls() {
            bail!("{action} would leave {shortfalls}; start another instance first, or pass --force");
        }
        ensure!(
            self.instances.len() <= MAX_DRAIN_INSTANCES,
            "{} instances match, but one command is limited to {MAX_DRAIN_INSTANCES}; name an application or add --match",
            self.instances.len()
        );
        Ok(())
    }

    pub(crate) fn describe_shortfalls(&self) -> Option<String> {
        let listed: Vec<String> = self.shortfalls.iter().map(Shortfall::to_string).collect();
        (!listed.is_empty()).then(|| listed.join(", and "))
    }

    pub(crate) fn describe(&self) -> String {
        match self.instances.as_slice() {
            [one] => describe_instance(one),
            many => format!("{} instances", many.len()),
        }
    }
}

pub(crate) fn describe_instance(instance: &InstanceRef) -> String {
    format!("{} of {}", plain(&instance.id), plain(&instance.app))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cli::instances::listing;

    fn select(listed: &[ListedInstance], id: Option<&str>, matches: &[MetadataMatch]) -> Selection {
        Selector { app: None, id, matches }.select(listed, &OverdueInstances::default())
    }

    fn document() -> Vec<ListedInstance> {
        let instance = |app: &str, id: &str, status: &str, zone: &str| {
            json!({"app": app, "instanceId": id, "hostName": "h", "status": status,
                   "metadata": {"zone": zone, "version": "1"}})
        };
        let document = json!({"applications": {"application": [
            {"name": "ORDERS", "instance": [
                instance("ORDERS", "o-1", "UP", "a"), instance("ORDERS", "o-2", "UP", "b"),
                instance("ORDERS", "o-3", "DOWN", "b"),
            ]},
            {"name": "CART", "instance": [instance("CART", "c-1", "UP", "a"), instance("CART", "c-2", "DOWN", "b")]}]}});
        listing::instances(&document).unwrap()
    }

    fn ids(selection: &Selection) -> Vec<&str> {
        selection.instances.iter().map(|instance| instance.id.as_str()).collect()
    }

    fn matches(texts: &[&str]) -> Vec<MetadataMatch> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn instances_are_selected_by_id_or_metadata() {
        assert_eq!(ids(&select(&document(), Some("o-2"), &[])), ["o-2"]);
        assert!(ids(&select(&document(), Some("o-9"), &[])).is_empty());
        assert_eq!(ids(&select(&document(), None, &matches(&["zone=b"]))), ["c-2", "o-2", "o-3"]);
        assert!(ids(&select(&document(), None, &matches(&["zone=b", "version=2"]))).is_empty());
        assert!("zone".parse::<MetadataMatch>().is_err() && "=a".parse::<MetadataMatch>().is_err());
    }

    #[test]
    fn zone_matches_the_availability_zone_unless_the_metadata_has_one() {
        let amazon = json!({"name": "Amazon", "metadata": {"availability-zone": "b"}});
        let document = json!({"application": {"instance": [
            {"app": "A", "instanceId": "1", "status": "UP", "dataCenterInfo": amazon},
            {"app": "A", "instanceId": "2", "status": "UP", "dataCenterInfo": amazon, "metadata": {"zone": "a"}},
        ]}});
        let listed = listing::instances(&document).unwrap();
        assert_eq!(ids(&select(&listed, None, &matches(&["zone=b"]))), ["1"]);
    }

    #[test]
    fn force_does_not_lift_the_instance_limit() {
        let check = |count| {
            Selection { instances: vec![InstanceRef::default(); count], ..Selection::default() }
                .check("draining", true)
        };
        assert!(check(10_000).is_ok());
        assert!(check(10_001).unwrap_err().to_string().contains("limited to 10000"));
    }

    #[test]
    fn draining_the_last_up_instance_empties_the_application() {
        let emptied = |id, matching: &[&str]| select(&document(), id, &matches(matching)).emptied;
        assert!(emptied(Some("o-1"), &[]).is_empty());
        assert_eq!(emptied(Some("c-1"), &[]), BTreeSet::from(["CART".to_owned()]));
        assert!(emptied(Some("c-2"), &[]).is_empty(), "it is already down");
        assert_eq!(emptied(None, &["zone=a"]), BTreeSet::from(["CART".to_owned()]));
        assert_eq!(emptied(None, &["version=1"]).len(), 2);
    }
}
