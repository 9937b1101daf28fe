//! A client that applies deltas like Netflix's Java client must stay in sync without a full fetch.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::Value;

use super::*;
use crate::command::Command;
use crate::registry::arbitrary::{APPS, IDS, START_MS, key_of, plain_instance, search_size};
use crate::registry::{DELTA_RETENTION_MS, Registry};
use crate::view::{FetchKind, LaneSelection};

/// Time between log entries. A client that polls every fifth entry stays within the delta's retention.
pub(super) const STEP_MS: i64 = 30_000;
pub(super) const MAX_ENTRIES_BETWEEN_READS: usize = 5;
const _: () = assert!(STEP_MS * (MAX_ENTRIES_BETWEEN_READS as i64) < DELTA_RETENTION_MS);

/// Maps instance ID to status.
pub(super) type CachedApplication = BTreeMap<String, String>;

/// Which pages a client reads.
#[derive(Debug, Clone)]
pub(super) enum ReadScope {
    All,
    Only(Vec<AppName>),
    Lanes(LaneSelection),
}

/// A port of the registry cache logic in `com.netflix.discovery.DiscoveryClient`.
pub(super) struct JavaClientModel {
    pub(super) pages: ReadScope,
    pub(super) applications: BTreeMap<String, CachedApplication>,
}

impl JavaClientModel {
    /// `fetchRegistry`: a full fetch if the cache is empty, otherwise a delta fetch.
    pub(super) fn read(&mut self, view: &View) {
        if self.applications.is_empty() {
            self.applications = applications(&self.page(view, FetchKind::Full));
            return;
        }
        let delta = self.page(view, FetchKind::Delta);
        self.update(&delta);
        let hash = delta["applications"]["apps__hashcode"].as_str().unwrap();
        assert_eq!(self.hash(), hash, "hash mismatch would force a full fetch after {delta:#}");
    }

    /// `updateDelta`, with `Application.addInstance` and `removeInstance`.
    fn update(&mut self, delta: &Value) {
        for application in array_field(&delta["applications"], "application") {
            let name = string_field(application, "name");
            for instance in array_field(application, "instance") {
                let id = string_field(instance, "instanceId");
                if instance["actionType"] == "DELETED" {
                    let Some(cached) = self.applications.get_mut(&name) else { continue };
                    cached.remove(&id);
                    if cached.is_empty() {
                        self.applications.remove(&name);
                    }
                } else {
                    let all = || array_field(application, "instance").map(id_and_status).collect();
                    let cached = self.applications.entry(name.clone()).or_insert_with(all);
                    cached.insert(id, string_field(instance, "status"));
                }
            }
        }
    }

    /// `getReconcileHashCode`.
    fn hash(&self) -> String {
        let mut counts = BTreeMap::<&str, usize>::new();
        for status in self.applications.values().flat_map(CachedApplication::values) {
            *counts.entry(status).or_default() += 1;
        }
        counts.iter().map(|(status, count)| format!("{status}_{count}_")).collect()
    }

    pub(super) fn page(&self, view: &View, bulk: FetchKind) -> Value {
        let page = match &self.pages {
            ReadScope::All => view.bulk(bulk, WireFormat::Json, false),
            ReadScope::Only(only) => view.selected(only, bulk, WireFormat::Json, false),
            ReadScope::Lanes(lanes) => view.bulk_for_lanes(lanes, bulk, WireFormat::Json, false),
        };
        serde_json::from_str(&text(page)).unwrap()
    }
}

pub(super) fn applications(document: &Value) -> BTreeMap<String, CachedApplication> {
    let applications = array_field(&document["applications"], "application");
    let named = |application| {
        (string_field(application, "name"), array_field(application, "instance").map(id_and_status).collect())
    };
    applications.map(named).collect()
}

fn id_and_status(instance: &Value) -> (String, String) {
    (string_field(instance, "instanceId"), string_field(instance, "status"))
}

fn array_field<'v>(parent: &'v Value, name: &str) -> impl Iterator<Item = &'v Value> + use<'v> {
    parent[name].as_array().unwrap().iter()
}

fn string_field(parent: &Value, name: &str) -> String {
    parent[name].as_str().unwrap().to_string()
}

/// Registrations and cancellations are equally likely, so applications often have zero or one instance.
fn command() -> impl Strategy<Value = Command> {
    let key = || (select(APPS.to_vec()), select(IDS.to_vec())).prop_map(|(app, id)| key_of(app, id));
    let status = || select(vec![Status::Up, Status::Up, Status::Down]);
    let register = (key(), status()).prop_map(|(key, status)| {
        let instance = Instance { status, ..plain_instance(&key) }.into();
        Command::Register { key, instance, last_dirty_ms: None, origin: Origin::Client }
    });
    let cancel = key().prop_map(|key| Command::Cancel { key, origin: Origin::Client });
    let set_status = (key(), status()).prop_map(|(key, status)| Command::SetStatus {
        key,
        status,
        last_dirty_ms: None,
        until_removed: false,
        origin: Origin::Client,
    });
    prop_oneof![4 => register, 4 => cancel, 1 => set_status]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(search_size(32, 256)))]

    #[test]
    fn client_stays_in_sync_using_only_deltas(entries in vec(vec(command(), 1..6), 1..30)) {
        let selections = [ReadScope::All, ReadScope::Only(vec![AppName::parse(APPS[0]).unwrap()])];
        let client = |pages| JavaClientModel { pages, applications: BTreeMap::new() };
        // One client per combination of selection and polling interval.
        let mut clients: Vec<(usize, JavaClientModel)> = selections
            .into_iter()
            .flat_map(|pages| (1..=MAX_ENTRIES_BETWEEN_READS).map(move |interval| (interval, client(pages.clone()))))
            .collect();
        let (mut registry, mut view) = (Registry::default(), View::default());
        for (index, commands) in (1_usize..).zip(entries) {
            let mut changes = Vec::new();
            registry.advance_time(START_MS + STEP_MS * index as i64, &mut changes);
            for command in commands {
                command.apply(&mut registry, &mut changes);
            }
            view = view.update(&changes, index as u64);
            for (_, client) in clients.iter_mut().filter(|(interval, _)| index.is_multiple_of(*interval)) {
                client.read(&view);
                prop_assert_eq!(&client.applications, &applications(&client.page(&view, FetchKind::Full)));
            }
        }
    }
}
