//! An overlay must read like a registry that has applied its entries, and must leave its base alone.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use super::java_client::{JavaClientModel, ReadScope, STEP_MS, applications};
use super::lanes::{command, layered};
use super::*;
use crate::command::Command;
use crate::registry::Registry;
use crate::registry::arbitrary::{START_MS, search_size};
use crate::view::{AppOverlay, FetchKind, LaneSelection, OverlayEntry};

#[derive(Debug, Clone)]
enum Step {
    Commit(Command),
    Overlay(Command),
    RevertAll,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![5 => command().prop_map(Step::Commit), 5 => command().prop_map(Step::Overlay), 1 => Just(Step::RevertAll)]
}

fn overlay_entry(command: &Command, registry: &Registry) -> Option<(InstanceKey, Arc<Registration>)> {
    match command {
        Command::Register { key, instance, .. } => {
            Some((key.clone(), registry.preview_registration(key, instance.clone(), None)?))
        }
        Command::Cancel { key, .. } => Some((key.clone(), Arc::new(registry.get(key)?.as_deleted()))),
        _ => unreachable!(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search_size(6, 32)))]

    #[test]
    fn deltas_of_overlays_keep_every_kind_of_reader_in_sync(steps in vec(step(), 1..40)) {
        let scopes = [
            ReadScope::All,
            ReadScope::Only(vec![AppName::parse("PAY").unwrap()]),
            ReadScope::Lanes(LaneSelection::All),
            layered(Some("a"), &["b-2"]),
        ];
        let mut clients = scopes.map(|pages| JavaClientModel { pages, applications: BTreeMap::new() });
        let mut registry = Registry::default();
        let mut base = View::default();
        let mut overlay = View::default();
        let mut entries: BTreeMap<AppName, AppOverlay> = BTreeMap::new();
        let mut uncommitted = BTreeMap::new();
        for (index, step) in (1_u64..).zip(steps) {
            let mut changed_apps = Vec::new();
            match step {
                Step::Commit(command) => {
                    let mut changes = Vec::new();
                    registry.advance_time(START_MS + STEP_MS * index as i64, &mut changes);
                    command.apply(&mut registry, &mut changes);
                    let next = base.update(&changes, index);
                    changed_apps.extend(next.apps_changed_since(&base));
                    base = next;
                }
                Step::Overlay(command) => {
                    let Some((key, registration)) = overlay_entry(&command, &registry) else { continue };
                    entries.entry(key.app.clone()).or_default().insert(key.id.clone(), OverlayEntry::Active(registration));
                    changed_apps.push(key.app.clone());
                    uncommitted.insert(key, command);
                }
                Step::RevertAll => {
                    for entry in entries.values_mut().flat_map(AppOverlay::values_mut) {
                        if let OverlayEntry::Active(registration) = entry {
                            *entry = OverlayEntry::Reverted(registration.clone());
                        }
                    }
                    changed_apps.extend(entries.keys().cloned());
                    uncommitted.clear();
                }
            }
            let apps = changed_apps.iter().map(|app| (app.clone(), entries.get(app).cloned().unwrap_or_default()));
            overlay = overlay.overlay(&base, &apps.collect(), 1000 + index);

            let mut expected = registry.clone();
            for command in uncommitted.values() {
                command.clone().apply(&mut expected, &mut Vec::new());
            }
            let expected = View::from_registry(&expected, index);
            for client in &mut clients {
                client.read(&overlay);
                prop_assert_eq!(&client.applications, &applications(&client.page(&expected, FetchKind::Full)));
                prop_assert_eq!(&client.applications, &applications(&client.page(&overlay, FetchKind::Full)));
            }
            let vip = |view: &View| applications(&serde_json::from_str(&text(view.vip("pay", WireFormat::Json))).unwrap());
            prop_assert_eq!(vip(&overlay), vip(&expected));
            prop_assert_eq!(overlay.instance_count(), expected.instance_count());
        }
    }
}

#[test]
fn renewals_reach_a_hidden_instance_and_show_after_it_is_restored() {
    let instance = TestInstance::new("ORDERS", "1");
    let base = view_of(&[instance.clone(), TestInstance::new("MAIL", "1")]);
    let InstanceKey { app, id } = instance.key();
    let removal = OverlayEntry::Active(Arc::new(instance.registration().as_deleted()));
    let hidden = base.overlay(&base, &[(app.clone(), [(id, removal)].into())].into(), 1000);
    assert!(hidden.application("ORDERS").is_none());
    assert_eq!(hidden.apps_changed_since(&base), [app.clone()].into(), "other applications are shared");

    let restored = hidden.overlay(&base, &[(app, AppOverlay::new())].into(), 1001);
    base.apply_renewals(&[renewed(&instance, 7)]);
    for view in [&base, &restored] {
        assert_eq!(view.application("ORDERS").unwrap().instance("1").unwrap().renewed_ms(), 7);
    }
}
