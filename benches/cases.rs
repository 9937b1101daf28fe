//! Benchmark cases shared by `hot` (wall time) and `instructions` (instruction counts).

/// Commands per log entry under load.
pub const BATCH_SIZE: usize = 64;

const INSTANCES_PER_APP: usize = 100;

use std::hint::black_box;
use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::http::Method;
use futures_util::{FutureExt, stream};
use openraft::alias::EntryOf;
use openraft::storage::RaftStateMachine;
use openraft::{EntryPayload, LogId};
use rs_registry::http::{QueryParameters, resolve_route};
use rs_registry::leases::lessor::Lessor;
use rs_registry::raft::TypeConfig;
use rs_registry::state_machine::StateMachine;
use rs_registry::storage::{SnapshotDir, StateStore};
use rs_registry_client_cli::bench::documents::InstanceGenerator;
use rs_registry_client_cli::bench::plan::DocumentKind;
use rs_registry_core::cluster::{StorageFormat, StorageFormatRange};
use rs_registry_core::command::Command;
use rs_registry_core::encoding::{EncodedBatch, EncodedCommands};
use rs_registry_core::eureka::{
    RequestFormat, ValidatedInstance, WireFormat, application_fragment, decode_document, instance_document,
    response_format,
};
use rs_registry_core::registry::{
    AppName, DELTA_RETENTION_MS, ExpiryPolicy, InstanceId, InstanceKey, Origin, Registration, Registry,
    SelfPreservationSettings, Status,
};
use rs_registry_core::view::View;
use tempfile::TempDir;

/// The `lastDirtyTimestamp` of every document.
pub const DIRTY_MS: i64 = 1_700_000_000_000;

/// Upper bound on the instances per application in any benchmark.
const MAX_INSTANCES_PER_APP: usize = 100_000;

static DOCUMENTS: LazyLock<InstanceGenerator> =
    LazyLock::new(|| InstanceGenerator::new(DocumentKind::Spring, "SERVICE", MAX_INSTANCES_PER_APP, 90));

/// A synthetic instance. Consecutive numbers belong to different applications.
#[derive(Clone, Copy)]
pub struct SyntheticInstance {
    pub number: usize,
    pub apps: usize,
}

impl SyntheticInstance {
    /// The instance's index when instances are sorted by application.
    fn document_index(self) -> usize {
        self.number % self.apps * MAX_INSTANCES_PER_APP + self.number / self.apps
    }

    pub fn app(self) -> String {
        DOCUMENTS.app(self.document_index())
    }

    fn id(self) -> String {
        DOCUMENTS.id(self.document_index())
    }

    pub fn key(self) -> InstanceKey {
        InstanceKey::new(AppName::parse(&self.app()).unwrap(), InstanceId::parse(&self.id()).unwrap())
    }

    /// The path and query of a renewal.
    pub fn renewal(self) -> (String, String) {
        let path = format!("/eureka/apps/{}/{}", self.app(), self.id());
        (path, format!("status=UP&lastDirtyTimestamp={DIRTY_MS}"))
    }

    /// The body of a registration.
    pub fn json(self) -> String {
        DOCUMENTS.json(self.document_index())
    }
}

/// Decodes and validates a registration body, as the handler does.
pub fn decode_registration(format: RequestFormat, body: &[u8], app: &str) -> ValidatedInstance {
    decode_document(format, body).unwrap().into_registration(app).unwrap()
}

/// Converts a renewal's path and query to an encoded command, as the handler does.
pub fn encode_renewal_request((path, query): &(String, String)) -> EncodedCommands {
    let (_, names) = resolve_route(&Method::PUT, path).unwrap();
    let [app, id]: [String; 2] = names.try_into().unwrap();
    black_box(response_format(Some("application/json, application/*+json"), None).unwrap());
    let key = InstanceKey::new(AppName::parse(&app).unwrap(), InstanceId::parse(&id).unwrap());
    let last_dirty_ms = QueryParameters::new(Some(query)).last_dirty_ms().unwrap();
    EncodedCommands::single(&Command::Renew {
        key,
        last_dirty_ms,
        overridden: None,
        reported: None,
        origin: Origin::Client,
    })
}

pub fn renewal(service: SyntheticInstance) -> Command {
    let last_dirty_ms = Some(DIRTY_MS);
    Command::Renew {
        key: service.key(),
        last_dirty_ms,
        overridden: None,
        reported: None,
        origin: Origin::Client,
    }
}

pub fn registration(service: SyntheticInstance) -> Command {
    let instance =
        decode_registration(RequestFormat::Json, service.json().as_bytes(), &service.app()).instance;
    Command::Register {
        key: service.key(),
        instance: instance.into(),
        last_dirty_ms: Some(DIRTY_MS),
        origin: Origin::Client,
    }
}

/// Encodes commands as a batch for the log.
pub fn batch(commands: impl IntoIterator<Item = Command>, now_ms: i64) -> EncodedBatch {
    let mut encoded = EncodedCommands::default();
    commands.into_iter().for_each(|command| encoded.append(&EncodedCommands::single(&command)));
    encoded.into_batch(now_ms, StorageFormat::FIRST)
}

pub type Entry = EntryOf<TypeConfig>;

/// Maximum number of instances registered on top of the initial ones.
const MAX_EXTRA_INSTANCES: usize = 2048;

pub struct BenchNode {
    machine: StateMachine,
    instances: usize,
    extra_instances: usize,
    index: u64,
    now_ms: i64,
    /// Index of the next instance to write.
    cursor: usize,
    status: Status,
    _dir: TempDir,
}

impl BenchNode {
    /// Creates a node with `instances` registrations, all old enough to have left the delta.
    pub fn with_instances(instances: usize) -> Self {
        // Next to the executable, because the temp directory may be a tmpfs.
        let dir = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let store = StateStore::open(&dir.path().join("state"), StorageFormatRange::SUPPORTED).unwrap();
        let snapshots =
            SnapshotDir::open(&dir.path().join("snapshot"), StorageFormatRange::SUPPORTED).unwrap();
        let lessor =
            Arc::new(Lessor::new(Duration::from_millis(250), ExpiryPolicy::default(), self_preservation()));
        let machine = StateMachine::open(store, None, snapshots, lessor.clone(), Arc::default()).unwrap();
        machine.with_registry(|registry| lessor.promote(registry));
        let mut node = Self {
            machine,
            instances,
            extra_instances: 0,
            index: 0,
            now_ms: DIRTY_MS,
            cursor: 0,
            status: Status::OutOfService,
            _dir: dir,
        };
        for first in (0..instances).step_by(BATCH_SIZE) {
            let entry = node.entry(first..instances.min(first + BATCH_SIZE), registration);
            node.apply(entry);
        }
        node.now_ms += DELTA_RETENTION_MS + 1;
        let expire_delta = node.entry(0..0, registration);
        node.apply(expire_delta);
        node.machine.flush().unwrap();
        node
    }

    /// Builds a log entry that renews the next `count` instances.
    pub fn renewals(&mut self, count: usize) -> Entry {
        let range = self.next_range(count);
        self.entry(range, renewal)
    }

    /// Builds a log entry that changes the status of the next `count` instances.
    pub fn status_changes(&mut self, count: usize) -> Entry {
        let range = self.next_range(count);
        let status = self.status;
        self.entry(range, |service| Command::SetStatus {
            key: service.key(),
            status,
            last_dirty_ms: None,
            until_removed: false,
            origin: Origin::Client,
        })
    }

    /// Builds a log entry that registers `count` new instances.
    pub fn registrations(&mut self, count: usize) -> Entry {
        if self.extra_instances + count > MAX_EXTRA_INSTANCES {
            let extra_instances = self.instances..self.instances + self.extra_instances;
            let cancellations = self.entry(extra_instances, |service| Command::Cancel {
                key: service.key(),
                origin: Origin::Client,
            });
            self.apply(cancellations);
            self.extra_instances = 0;
        }
        let first = self.instances + self.extra_instances;
        self.extra_instances += count;
        self.entry(first..first + count, registration)
    }

    pub fn apply(&mut self, entry: Entry) {
        let entries = stream::iter([Ok((entry, None))]);
        self.machine.apply(entries).now_or_never().expect("apply should complete without yielding").unwrap();
    }

    fn entry(&mut self, numbers: Range<usize>, command: impl Fn(SyntheticInstance) -> Command) -> Entry {
        self.index += 1;
        self.now_ms += 1;
        let services =
            numbers.map(|number| SyntheticInstance { number, apps: self.instances / INSTANCES_PER_APP });
        let batch = batch(services.map(command), self.now_ms);
        Entry { log_id: LogId::new_term_index(1, self.index), payload: EntryPayload::Normal(batch) }
    }

    fn next_range(&mut self, count: usize) -> Range<usize> {
        if self.cursor + count > self.instances {
            self.cursor = 0;
            self.status = if self.status == Status::Up { Status::OutOfService } else { Status::Up };
            // In production, the state is persisted many times between two renewals of the same instance.
            self.machine.flush().unwrap();
        }
        self.cursor += count;
        self.cursor - count..self.cursor
    }
}

fn self_preservation() -> SelfPreservationSettings {
    SelfPreservationSettings { enabled: true, threshold_percent: 15, window: Duration::from_secs(30) }
}

pub struct ViewFixture {
    registry: Registry,
    view: View,
    instances: usize,
    changes: usize,
}

impl ViewFixture {
    pub fn with_instances(instances: usize) -> Self {
        let mut fixture =
            Self { registry: Registry::default(), view: View::default(), instances, changes: 0 };
        for number in 0..instances {
            registration(fixture.service(number)).apply(&mut fixture.registry, &mut Vec::new());
        }
        fixture.view = View::from_registry(&fixture.registry, 1);
        fixture
    }

    fn service(&self, number: usize) -> SyntheticInstance {
        SyntheticInstance { number, apps: self.instances / INSTANCES_PER_APP }
    }

    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns the first application and its instances.
    pub fn application(&self) -> (AppName, Vec<Registration>) {
        let (app, instances) = self.registry.applications().next().unwrap();
        (app.clone(), instances.map(|(_, registration)| (**registration).clone()).collect())
    }

    /// Toggles the status of the next instance and updates the view.
    pub fn toggle_next_status(&mut self) {
        let is_odd_round = (self.changes / self.instances).is_multiple_of(2);
        let command = Command::SetStatus {
            key: self.service(self.changes % self.instances).key(),
            status: if is_odd_round { Status::OutOfService } else { Status::Up },
            last_dirty_ms: None,
            until_removed: false,
            origin: Origin::Client,
        };
        self.changes += 1;
        let mut changes = Vec::new();
        command.apply(&mut self.registry, &mut changes);
        self.view = self.view.update(&changes, self.view.index() + 1);
    }
}

/// Encodes an application as a response fragment.
pub fn app_fragment(format: WireFormat, (app, instances): &(AppName, Vec<Registration>)) -> Vec<u8> {
    let mut out = Vec::new();
    application_fragment(format, app, instances.iter(), &mut out);
    out
}

/// Builds an XML registration body with the response encoder.
pub fn xml_body(service: SyntheticInstance) -> Vec<u8> {
    let mut registry = Registry::default();
    registration(service).apply(&mut registry, &mut Vec::new());
    instance_document(WireFormat::Xml, registry.get(&service.key()).unwrap())
}
