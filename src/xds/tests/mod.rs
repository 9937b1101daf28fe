mod catalog;
mod clusters;
mod delta;
mod endpoints;
mod scope;
mod state_of_the_world;
mod stream;
mod strict_client;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use proptest::sample::select;
use protocol::ResourceType;
use rs_registry_core::registry::{
    AppName, Change, ChangeCause, Lease, Metadata, Origin, Port, Registration, Status,
};
use rs_registry_core::view::View;
use rs_registry_testkit::arbitrary::{key_of, plain_instance, plain_registration};
use rs_registry_testkit::search_size;

use super::scope::WatchScope;
use super::*;

/// Three applications, a VIP address and an unregistered name.
const NAMES: [&str; 5] = ["A", "B", "C", "a-vip", "unknown"];

/// A test instance with the fields that affect endpoints.
#[derive(Debug, Clone)]
struct XdsTestInstance {
    app: &'static str,
    id: &'static str,
    address: &'static str,
    port: i32,
    status: Status,
    metadata: Vec<(&'static str, &'static str)>,
    registered_ms: i64,
}

impl XdsTestInstance {
    fn new(id: &'static str, address: &'static str) -> Self {
        Self { app: "A", id, address, port: 80, status: Status::Up, metadata: Vec::new(), registered_ms: 1 }
    }

    fn status(self, status: Status) -> Self {
        Self { status, ..self }
    }

    fn with(mut self, name: &'static str, value: &'static str) -> Self {
        self.metadata.push((name, value));
        self
    }

    fn registration(&self) -> Registration {
        let key = key_of(self.app, self.id);
        let mut instance = plain_instance(&key);
        instance.ip_addr = self.address.into();
        instance.port = Port { number: self.port, enabled: true };
        instance.metadata = Metadata::from_pairs(self.metadata.clone());
        instance.vip_address = Some(format!("{}-Vip", self.app).into());
        Registration {
            instance: instance.into(),
            status: self.status,
            lease: Lease { registered_ms: self.registered_ms, ..Lease::default() },
            ..plain_registration(&key)
        }
    }

    fn put(&self) -> Change {
        Change::Put {
            key: key_of(self.app, self.id),
            registration: Arc::new(self.registration()),
            previous: None,
            cause: ChangeCause::Registered(Origin::Client),
        }
    }

    fn removed(&self) -> Change {
        let previous = Arc::new(self.registration());
        Change::Removed { key: key_of(self.app, self.id), previous, cause: ChangeCause::Expired }
    }
}

fn view(samples: &[XdsTestInstance]) -> View {
    View::default().update(&samples.iter().map(XdsTestInstance::put).collect::<Vec<_>>(), 1)
}

fn client(zone: &str, is_grpc: bool) -> XdsClient {
    XdsClient { zone: zone.into(), is_grpc, ..XdsClient::default() }
}

fn sample() -> impl Strategy<Value = XdsTestInstance> {
    let names = (select(vec!["A", "B", "C"]), select(vec!["1", "2", "3", "4"]));
    let address = select(vec!["10.0.0.1", "10.0.0.2", "::1", "::ffff:10.0.0.1", "host.local", "0.0.0.0"]);
    let status = prop_oneof![4 => Just(Status::Up), 1 => select(Status::ALL.to_vec())];
    let zone = select(vec!["", "a", "b", "c"]);
    let weight = select(vec!["", "0", "3", "-1", "1e99", "NaN", "2.5"]);
    let extras = (select(vec!["", "", "least_request"]), select(vec!["", "", "81"]));
    (names, address, select(vec![80, 81, 0]), status, zone, (weight, extras), 0..3_i64).prop_map(
        |((app, id), address, port, status, zone, (weight, (lb, grpc_port)), registered_ms)| {
            let metadata = vec![("zone", zone), ("weight", weight), ("lb", lb), ("gRPC_port", grpc_port)];
            XdsTestInstance { app, id, address, port, status, metadata, registered_ms }
        },
    )
}

fn change() -> impl Strategy<Value = Change> {
    (sample(), 0..3).prop_map(|(sample, kind)| if kind == 0 { sample.removed() } else { sample.put() })
}

/// A registry's view and recent changes, as a stream sees them.
struct FakeRegistry {
    view: View,
    changed: Vec<(u64, AppName)>,
}

impl FakeRegistry {
    fn apply(&mut self, apply: &Change) {
        let (Change::Put { key, .. } | Change::Removed { key, .. }) = apply else { panic!("{apply:?}") };
        let index = self.view.index() + 1;
        self.changed.push((index, key.app.clone()));
        self.view = self.view.update(std::slice::from_ref(apply), index);
    }

    /// Returns `None` for every fourth index, to simulate a truncated change feed.
    fn changed_since(&self, index: u64) -> Option<BTreeSet<AppName>> {
        let later = self.changed.iter().filter(|(at, _)| *at > index);
        (!index.is_multiple_of(4)).then(|| later.map(|(_, app)| app.clone()).collect())
    }
}

/// Returns the encoded resource that an up-to-date client should have.
fn resource(view: &View, client: &XdsClient, resource_type: &ResourceType, name: &str) -> Option<Vec<u8>> {
    let catalog = ResourceCatalog::default();
    let source = ResourceSource { catalog: &catalog, view, client, changed_since: &|_| None };
    source.resource(resource_type, name, true).map(|resource| resource.value.to_vec())
}

/// Returns the clusters that a wildcard client should have.
fn clusters(view: &View, client: &XdsClient) -> BTreeMap<String, Vec<u8>> {
    let source =
        ResourceSource { catalog: &ResourceCatalog::default(), view, client, changed_since: &|_| None };
    let cluster = |name: &str| resource(view, client, &ResourceType::Clusters, name).expect("a cluster");
    let names = source.wildcard_names(&ResourceType::Clusters, None);
    names.map(|name| (name.to_string(), cluster(&name))).collect()
}
