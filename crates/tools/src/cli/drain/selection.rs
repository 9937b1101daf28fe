//! Selects the instances to drain from a registry response.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::cli::instances::shown;
use crate::cli::table::plain;

/// A condition on an instance's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Match {
    name: String,
    value: String,
}

impl std::str::FromStr for Match {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, value) =
            text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("expected KEY=VALUE")?;
        Ok(Self { name: name.to_owned(), value: value.to_owned() })
    }
}

/// An instance to drain.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instance {
    pub app: String,
    pub id: String,
}

impl std::fmt::Display for Instance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {}", plain(&self.id), plain(&self.app))
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Selection {
    pub instances: Vec<Instance>,
    /// Applications that would be left with no UP instance.
    pub emptied: BTreeSet<String>,
}

/// Selects the instance with `id` if there is one, otherwise all instances that satisfy every match.
pub fn select(document: &Value, id: Option<&str>, matches: &[Match]) -> Selection {
    let mut selection = Selection::default();
    let mut left_up = BTreeSet::new();
    for instance in shown::instances(document) {
        let text = |name: &str| instance[name].as_str().unwrap_or_default().to_owned();
        let app = text("app");
        let found_id = shown::id(instance);
        let is_selected = match id {
            Some(id) => found_id == id,
            None => matches.iter().all(|wanted| is_met(wanted, &instance["metadata"])),
        };
        let is_up = instance["status"] == "UP";
        if is_selected {
            if is_up {
                selection.emptied.insert(app.clone());
            }
            selection.instances.push(Instance { app, id: found_id });
        } else if is_up {
            left_up.insert(app);
        }
    }
    selection.emptied.retain(|app| !left_up.contains(app));
    selection.instances.sort_unstable();
    selection
}

fn is_met(wanted: &Match, metadata: &Value) -> bool {
    metadata[&wanted.name].as_str() == Some(&wanted.value)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn document() -> Value {
        let instance = |app: &str, id: &str, status: &str, zone: &str| {
            json!({"app": app, "instanceId": id, "hostName": "h", "status": status,
                   "metadata": {"zone": zone, "version": "1"}})
        };
        json!({"applications": {"application": [
            {"name": "ORDERS", "instance": [
                instance("ORDERS", "o-1", "UP", "a"), instance("ORDERS", "o-2", "UP", "b"),
                instance("ORDERS", "o-3", "DOWN", "b"),
            ]},
            {"name": "CART", "instance": [instance("CART", "c-1", "UP", "a"), instance("CART", "c-2", "DOWN", "b")]},
        ]}})
    }

    fn ids(selection: &Selection) -> Vec<&str> {
        selection.instances.iter().map(|instance| instance.id.as_str()).collect()
    }

    fn matches(texts: &[&str]) -> Vec<Match> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn instances_are_selected_by_id_or_metadata() {
        assert_eq!(ids(&select(&document(), Some("o-2"), &[])), ["o-2"]);
        assert!(ids(&select(&document(), Some("o-9"), &[])).is_empty());
        assert_eq!(ids(&select(&document(), None, &matches(&["zone=b"]))), ["c-2", "o-2", "o-3"]);
        assert!(ids(&select(&document(), None, &matches(&["zone=b", "version=2"]))).is_empty());
        assert!("zone".parse::<Match>().is_err() && "=a".parse::<Match>().is_err());
    }

    #[test]
    fn an_application_is_emptied_if_its_last_instance_that_is_up_goes() {
        let emptied = |id, matching: &[&str]| select(&document(), id, &matches(matching)).emptied;
        assert!(emptied(Some("o-1"), &[]).is_empty());
        assert_eq!(emptied(Some("c-1"), &[]), BTreeSet::from(["CART".to_owned()]));
        assert!(emptied(Some("c-2"), &[]).is_empty(), "it is already down");
        assert_eq!(emptied(None, &["zone=a"]), BTreeSet::from(["CART".to_owned()]));
        assert_eq!(emptied(None, &["version=1"]).len(), 2);
    }
}
