//! An in-memory Eureka server for import tests.

use std::time::Instant;

use rs_registry_core::command::Command;
use rs_registry_core::eureka::{
    BatchAction, BatchItem, DeclaredDataCenter, InstanceDocument, ListedInstance, MAX_OUTGOING_ITEMS,
    OutgoingBatch, StatusCounts, WireFormat, application_fragment, applications_header, applications_trailer,
    decode_batch,
};
use rs_registry_core::registry::{
    AppName, CommandOutcome as Applied, DataCenter, InstanceId, InstanceKey, Origin, Registration, Registry,
    Status,
};

use crate::import::merge::{ImportReconciler, ListingTimes, RequiredReads, TaskOutcome};
use crate::import::source::{self, SourceInstance, SourceListing};
use crate::import::writer::ImportTask;

#[derive(Debug, Default)]
pub(crate) struct ModelServer(pub Registry);

impl ModelServer {
    pub(crate) fn apply(&mut self, command: Command) -> Applied {
        command.apply(&mut self.0, &mut Vec::new())
    }

    pub(crate) fn advance(&mut self, ms: i64) {
        let now_ms = self.0.now_ms() + ms;
        self.0.advance_time(now_ms, &mut Vec::new());
    }

    /// The response to `GET apps/`.
    pub(crate) fn all(&self) -> SourceListing {
        let registrations: Vec<Registration> =
            self.0.registrations().map(|(_, registration)| (**registration).clone()).collect();
        source::decode_full(&self.page(&registrations)).expect("a registry")
    }

    /// The response to `GET apps/delta`.
    pub(crate) fn delta(&self) -> SourceListing {
        let last = |key: &InstanceKey| self.0.get(key).map(|registration| (**registration).clone());
        let entries = self.0.delta().entries().filter_map(|(_, entry)| {
            entry.deleted.as_ref().map(|deleted| (**deleted).clone()).or_else(|| last(&entry.key))
        });
        source::decode_delta(&self.page(&entries.collect::<Vec<_>>())).expect("a delta")
    }

    fn instance(&self, key: &InstanceKey) -> Option<std::sync::Arc<SourceInstance>> {
        self.all().listed.into_iter().find_map(|(listed, copy)| (listed == *key).then_some(copy))
    }

    /// Executes tasks until none remain.
    pub(crate) fn run_tasks(
        &mut self,
        source: &Self,
        reconciler: &mut ImportReconciler,
        now: Instant,
    ) -> Vec<TaskOutcome> {
        let mut outcomes = Vec::new();
        loop {
            let mut tasks = reconciler.tasks(now, MAX_OUTGOING_ITEMS);
            for reads in [RequiredReads::Cluster, RequiredReads::BothSides] {
                for mut update in reconciler.held_updates(reads, None).collect::<Vec<_>>() {
                    update.cluster = self.instance(&update.key);
                    update.uncached =
                        source.instance(&update.key).filter(|_| reads == RequiredReads::BothSides);
                    tasks.extend(reconciler.confirm_update(
                        &update,
                        ListingTimes { cluster: None, source: now },
                        now,
                    ));
                }
            }
            if tasks.is_empty() {
                assert_eq!(reconciler.pending_count(), 0);
                return outcomes;
            }
            for task in tasks {
                let statuses = self.statuses(&task);
                outcomes.push(reconciler.record_result(&task, &statuses, now));
            }
        }
    }

    fn statuses(&mut self, task: &ImportTask) -> Vec<u16> {
        let mut batch = OutgoingBatch::default();
        assert!(batch.push(&task.items()));
        let items = decode_batch(&batch.finish()).expect("a batch");
        items.into_iter().map(|item| self.status(item)).collect()
    }

    fn status(&mut self, item: BatchItem) -> u16 {
        let key = key(&item.app, &item.id);
        let known = |word: Option<rs_registry_core::eureka::BatchStatus>| word.and_then(|word| word.valid());
        let (origin, last_dirty_ms) = (Origin::Import, item.last_dirty_ms);
        let command = match item.action.expect("an action") {
            BatchAction::Register => {
                let document = item.instance.expect("an instance");
                let accepted = document.into_registration(&item.app).expect("valid registration");
                Command::Register {
                    key: accepted.key,
                    instance: accepted.instance.into(),
                    last_dirty_ms: accepted.last_dirty_ms,
                    origin,
                }
            }
            BatchAction::Cancel => Command::Cancel { key, origin },
            BatchAction::StatusUpdate => Command::SetStatus {
                key,
                status: known(item.status).expect("a status"),
                last_dirty_ms,
                until_removed: false,
                origin,
            },
            BatchAction::DeleteStatusOverride => {
                Command::RemoveStatus { key, status: known(item.status), last_dirty_ms, origin }
            }
            BatchAction::Heartbeat => {
                let overridden = known(item.overridden_status);
                Command::Renew { key, last_dirty_ms, overridden, reported: None, origin }
            }
        };
        match self.apply(command) {
            Applied::NotFound => 404,
            Applied::Conflict(_) => 409,
            _ => 200,
        }
    }

    fn page(&self, registrations: &[Registration]) -> Vec<u8> {
        let counts: StatusCounts =
            self.0.registrations().map(|(_, registration)| registration.status).collect();
        let mut page = applications_header(WireFormat::Json, "1", &counts.hashcode());
        if !registrations.is_empty() {
            // The name is irrelevant, because each instance carries its own application name.
            let name = AppName::parse("ANY").expect("a name");
            application_fragment(WireFormat::Json, &name, registrations.iter(), &mut page);
        }
        page.extend(applications_trailer(WireFormat::Json, "1", &counts.hashcode()));
        page
    }
}

pub(crate) fn key(app: &str, id: &str) -> InstanceKey {
    InstanceKey::new(AppName::parse(app).expect("a name"), InstanceId::parse(id).expect("an id"))
}

/// A registration command from the instance's own client.
pub(crate) fn register_command(id: &str, status: Status, last_dirty_ms: i64) -> Command {
    let accepted = document(id, status, last_dirty_ms).into_registration("APP").expect("valid registration");
    Command::Register {
        key: accepted.key,
        instance: accepted.instance.into(),
        last_dirty_ms: accepted.last_dirty_ms,
        origin: Origin::Client,
    }
}

/// An instance of APP as listed by a source.
pub(crate) fn listed(
    id: &str,
    status: Status,
    last_dirty_ms: i64,
    renewed_ms: i64,
) -> (InstanceKey, std::sync::Arc<SourceInstance>) {
    let document = document(id, status, last_dirty_ms);
    SourceInstance::validate(ListedInstance { document, action: None, renewed_ms, updated_ms: 0 })
        .expect("valid instance")
}

fn document(id: &str, status: Status, last_dirty_ms: i64) -> InstanceDocument {
    InstanceDocument {
        app: "APP".into(),
        instance_id: Some(id.into()),
        host_name: Some("host".into()),
        ip_addr: Some("10.0.0.1".into()),
        status: Some(status),
        data_center: Some(DeclaredDataCenter::Named(DataCenter::MyOwn)),
        last_dirty_ms: Some(last_dirty_ms),
        ..InstanceDocument::default()
    }
}
