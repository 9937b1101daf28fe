//! Lists status overrides, including those retained for instances that are not currently registered.

use std::collections::BTreeMap;

use rs_registry_core::registry::{AppName, KeptOverride, Key, OverrideEnd, OverrideOrigin, Status};
use rs_registry_core::view::{AppView, View};
use serde::Serialize;

use super::changes::author;

/// Maximum number of overrides in a response.
const MOST: usize = 10_000;

/// Overrides, sorted by application name and instance ID.
#[derive(Debug, Serialize)]
pub struct OverrideList {
    now_ms: i64,
    total: usize,
    overrides: Vec<Row>,
}

#[derive(Debug, Serialize)]
struct Row {
    app: String,
    id: String,
    status: &'static str,
    since_ms: Option<i64>,
    who: Option<String>,
    reason: Option<String>,
    /// `removed`, `process_ends` or `next_registration`.
    until: &'static str,
    /// Expiry time of a timed override.
    expires_ms: Option<i64>,
    /// Whether the instance is unregistered. The override applies when it registers again.
    is_away: bool,
}

/// Lists the overrides in `view` and those pending for unregistered instances, optionally for one `app`.
pub fn override_list(
    view: &View,
    waiting: &[(Key, KeptOverride)],
    app: Option<&AppName>,
    now_ms: i64,
) -> OverrideList {
    let mut found = BTreeMap::new();
    for (key, KeptOverride { status, origin }) in waiting {
        found.insert(key.clone(), row(key, *status, Some(origin), false, true));
    }
    for (name, id, instance) in view.applications().flat_map(AppView::named_instances) {
        let (key, registration) = (Key::new(name.clone(), id.clone()), instance.registration());
        if let Some(status) = registration.overridden {
            let origin = registration.override_origin.as_deref();
            let row = row(&key, status, origin, instance.is_drained(), false);
            found.insert(key, row);
        }
    }
    found.retain(|key, _| app.is_none_or(|app| key.app == *app));
    OverrideList { now_ms, total: found.len(), overrides: found.into_values().take(MOST).collect() }
}

fn row(key: &Key, status: Status, origin: Option<&OverrideOrigin>, is_drained: bool, is_away: bool) -> Row {
    let (who, reason) = origin.map(|origin| author(&origin.author)).unwrap_or_default();
    let until = match origin.map(|origin| origin.ends_with).unwrap_or_default() {
        OverrideEnd::Removal => "removed",
        OverrideEnd::Process if !is_drained => "process_ends",
        OverrideEnd::Process | OverrideEnd::Registration => "next_registration",
    };
    Row {
        app: key.app.to_string(),
        id: key.id.to_string(),
        status: status.as_str(),
        since_ms: origin.map(|origin| origin.since_ms),
        who,
        reason,
        until,
        expires_ms: origin.and_then(|origin| origin.expires_ms),
        is_away,
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::cluster::StorageFormat;
    use rs_registry_core::registry::arbitrary::{key_of, plain_instance};
    use rs_registry_core::registry::{Author, Origin, Registry};
    use serde_json::json;

    use super::*;

    #[test]
    fn it_has_those_that_wait_and_says_what_ends_each() {
        let (mut registry, changes) = (Registry::default(), &mut Vec::new());
        registry.raise_format(StorageFormat::LAST_WORD);
        registry.act_for(Author { who: "oncall".into(), reason: "new disk".into() });
        for (id, until_removed) in [("away", true), ("held", true), ("hooked", false), ("plain", false)] {
            let key = key_of("ORDERS", id);
            registry.register(key.clone(), plain_instance(&key).into(), None, Origin::Client, changes);
            if id != "plain" {
                registry.set_status(&key, Status::OutOfService, None, until_removed, Origin::Client, changes);
            }
        }
        registry.cancel(&key_of("ORDERS", "away"), Origin::Client, changes);
        let waiting = registry.waiting_overrides();
        let list = |app: &AppName| json!(override_list(&View::of(&registry, 1), &waiting, Some(app), 5));
        let listed = list(&key_of("ORDERS", "a").app);
        let rows = listed["overrides"].as_array().expect("overrides should be an array").iter();
        let rows: Vec<_> = rows.map(|row| json!([row["id"], row["until"], row["is_away"]])).collect();
        assert_eq!(
            rows,
            [
                json!(["away", "removed", true]),
                json!(["held", "removed", false]),
                json!(["hooked", "process_ends", false])
            ]
        );
        assert_eq!(listed["overrides"][0]["who"], "oncall");
        assert_eq!(list(&key_of("OTHER", "a").app)["total"], 0);
    }
}
