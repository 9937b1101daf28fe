//! Lists status overrides, including those retained for instances that are not currently registered.

use std::collections::BTreeMap;

use rs_registry_api::instances::{OverrideEnd, OverrideList, OverrideRow};
use rs_registry_core::registry::{
    AppName, InstanceKey, OperatorOverride, OverrideLifetime, OverrideOrigin, Status,
};
use rs_registry_core::view::{AppView, View};

use super::changes::author_and_reason;

/// Maximum number of overrides in a response.
const MAX_OVERRIDES: usize = 10_000;

/// Lists the overrides in `view` and those pending for unregistered instances, optionally for one `app`.
pub(crate) fn override_list(
    view: &View,
    pending: &[(InstanceKey, OperatorOverride)],
    app: Option<&AppName>,
    now_ms: i64,
) -> OverrideList {
    let mut rows = BTreeMap::new();
    for (key, OperatorOverride { status, origin }) in pending {
        rows.insert(key.clone(), row(key, *status, Some(origin), false, true));
    }
    for (name, id, instance) in view.applications().flat_map(AppView::named_instances) {
        let (key, registration) = (InstanceKey::new(name.clone(), id.clone()), instance.registration());
        if let Some(status) = registration.overridden {
            let origin = registration.override_origin.as_deref();
            let row = row(&key, status, origin, instance.is_drained(), false);
            rows.insert(key, row);
        }
    }
    rows.retain(|key, _| app.is_none_or(|app| key.app == *app));
    OverrideList { now_ms, total: rows.len(), overrides: rows.into_values().take(MAX_OVERRIDES).collect() }
}

fn row(
    key: &InstanceKey,
    status: Status,
    origin: Option<&OverrideOrigin>,
    is_drained: bool,
    is_away: bool,
) -> OverrideRow {
    let (who, reason) = origin.map(|origin| author_and_reason(&origin.author)).unwrap_or_default();
    let until = match origin.map(|origin| origin.lifetime).unwrap_or_default() {
        OverrideLifetime::UntilRemoved => OverrideEnd::Removed,
        OverrideLifetime::UntilProcessExit if !is_drained => OverrideEnd::ProcessEnds,
        OverrideLifetime::UntilProcessExit | OverrideLifetime::UntilNextRegistration => {
            OverrideEnd::NextRegistration
        }
    };
    OverrideRow {
        app: key.app.to_string(),
        id: key.id.to_string(),
        status: status.to_string(),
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
    use rs_registry_core::registry::{Author, Origin, Registry};
    use rs_registry_testkit::arbitrary::{key_of, plain_instance};
    use serde_json::json;

    use super::*;

    #[test]
    fn lists_pending_overrides_and_end_conditions() {
        let (mut registry, changes) = (Registry::default(), &mut Vec::new());
        registry.raise_format(StorageFormat::STATUS_PRECEDENCE);
        registry.set_author(Author { user: "oncall".into(), reason: "new disk".into() });
        for (id, until_removed) in [("away", true), ("held", true), ("hooked", false), ("plain", false)] {
            let key = key_of("ORDERS", id);
            registry.register(key.clone(), plain_instance(&key).into(), None, Origin::Client, changes);
            if id != "plain" {
                registry.set_status(&key, Status::OutOfService, None, until_removed, Origin::Client, changes);
            }
        }
        registry.cancel(&key_of("ORDERS", "away"), Origin::Client, changes);
        let pending = registry.pending_overrides();
        let list =
            |app: &AppName| json!(override_list(&View::from_registry(&registry, 1), &pending, Some(app), 5));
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
