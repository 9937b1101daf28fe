use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::registry::{Instance, InstanceKey, Metadata, Registry, Status};
use rs_registry_testkit::arbitrary::{START_MS, key_of, plain_instance};

use super::map::MAX_ENTRIES;
use super::*;

const MAX_DOCUMENT_BYTES: usize = 32 << 20;
/// Ten intervals of backoff, plus the lease.
const MAX_RETRY_GAP_SECS: u64 = 390;

struct TestNode {
    registry: Registry,
    committed: Arc<View>,
    map: ProvisionalMap,
    now: Instant,
}

impl TestNode {
    /// Has committed the instance `old`.
    fn new() -> Self {
        let mut registry = Registry::default();
        registry.raise_format(StorageFormat::HEARTBEATS);
        let mut node = Self {
            registry,
            committed: Arc::default(),
            map: ProvisionalMap::new(1000, MAX_DOCUMENT_BYTES),
            now: Instant::now(),
        };
        node.commit(register("old", Status::Up, 10));
        node
    }

    fn commit(&mut self, command: Command) {
        let mut changes = Vec::new();
        self.registry.advance_time(self.registry.now_ms().max(START_MS) + 1, &mut changes);
        command.apply(&mut self.registry, &mut changes);
        if View::is_visible(&changes) {
            self.committed = Arc::new(self.committed.update(&changes, self.committed.index() + 1));
        }
    }

    fn expire(&mut self, id: &str) {
        let renew_seq = self.registry.get(&key(id)).unwrap().lease.renew_seq;
        self.commit(Command::Expire { leases: vec![(key(id), renew_seq)] });
    }

    fn fail(&mut self, command: Command) {
        self.map.record(&command, self.now, &self.registry);
    }

    fn wait(&mut self, secs: u64, quorum: QuorumState) {
        self.now += Duration::from_secs(secs);
        self.map.sweep(&self.registry, quorum, self.now);
    }

    fn view(&mut self) -> Arc<ProvisionalView> {
        self.map.cached_view(&self.committed).unwrap_or_else(|| {
            self.map.reconcile(&self.registry, &self.committed, self.now);
            self.map.build_view(self.committed.clone())
        })
    }

    fn listed(&mut self) -> String {
        let provisional = self.view();
        let instances = provisional.view.applications().flat_map(|app| app.named_instances());
        let listed: Vec<_> =
            instances.map(|(_, id, instance)| format!("{id}:{}", instance.registration().status)).collect();
        listed.join(" ")
    }
}

fn key(id: &str) -> InstanceKey {
    key_of("ORDERS", id)
}

fn register(id: &str, status: Status, dirty_ms: i64) -> Command {
    let instance = Instance { status, ..plain_instance(&key(id)) }.into();
    Command::Register { key: key(id), instance, last_dirty_ms: Some(dirty_ms), origin: Origin::Client }
}

fn cancel(id: &str) -> Command {
    Command::Cancel { key: key(id), origin: Origin::Client }
}

fn renew(id: &str) -> Command {
    Command::Renew {
        key: key(id),
        last_dirty_ms: None,
        overridden: None,
        reported: None,
        origin: Origin::Client,
    }
}

fn take_out_of_service(id: &str) -> Command {
    let status = Status::OutOfService;
    Command::SetStatus {
        key: key(id),
        status,
        last_dirty_ms: None,
        until_removed: true,
        origin: Origin::Client,
    }
}

#[test]
fn replacement_stays_visible_until_the_log_reflects_it() {
    let mut node = TestNode::new();
    node.fail(register("new", Status::Up, 20));
    node.fail(cancel("old"));
    assert_eq!(node.listed(), "new:UP");
    node.wait(300, QuorumState::CaughtUp);
    assert_eq!(node.listed(), "new:UP");
    node.commit(register("new", Status::Up, 20));
    assert_eq!((node.listed().as_str(), node.map.active_entries()), ("new:UP", 1));
    node.expire("old");
    assert_eq!((node.listed().as_str(), node.map.active_entries()), ("new:UP", 0));
    node.wait(181, QuorumState::CaughtUp);
    assert!(node.map.is_empty());
}

#[test]
fn registration_lasts_while_its_client_keeps_trying() {
    let mut node = TestNode::new();
    for attempt in [register("new", Status::Up, 20), renew("new"), register("new", Status::Up, 20)] {
        node.fail(attempt);
        node.wait(MAX_RETRY_GAP_SECS, QuorumState::Behind);
        assert_eq!(node.listed(), "new:UP old:UP");
        assert_eq!(node.view().cached_version(), Some(1000), "a retry is not a change");
    }
    node.wait(1, QuorumState::Behind);
    assert_eq!(node.listed(), "old:UP", "only the provisional lease may end locally");
}

#[test]
fn only_a_heartbeat_after_catching_up_brings_back_a_stopped_instance() {
    for (last_request, expected) in [(cancel("old"), ""), (register("old", Status::Down, 20), "old:DOWN")] {
        let mut node = TestNode::new();
        node.fail(last_request);
        node.wait(86_400, QuorumState::Behind);
        // The majority committed this one at an unknown time during the partition.
        node.commit(renew("old"));
        node.wait(1, QuorumState::CaughtUp);
        assert_eq!(node.listed(), expected);
        node.commit(renew("old"));
        node.wait(1, QuorumState::CaughtUp);
        assert_eq!(node.listed(), "old:UP");
    }
}

#[test]
fn deregistered_instance_returns_if_it_keeps_sending_heartbeats() {
    let mut node = TestNode::new();
    node.fail(cancel("old"));
    for (delay_secs, expected) in [(3, ""), (30, "old:UP")] {
        node.wait(delay_secs, QuorumState::Behind);
        node.fail(renew("old"));
        node.wait(1, QuorumState::Behind);
        assert_eq!(node.listed(), expected);
    }
}

#[test]
fn newer_heartbeat_ends_an_entry_that_it_contradicts() {
    for (write, dirty_ms, reported, expected) in [
        (register("old", Status::Down, 20), 30, Some(Status::Up), "old:UP"),
        (register("old", Status::Down, 20), 30, None, "old:UP"),
        (register("old", Status::Down, 20), 20, Some(Status::Up), "old:DOWN"),
        (register("old", Status::Down, 20), 30, Some(Status::Down), "old:DOWN"),
        (cancel("old"), 30, Some(Status::Up), "old:UP"),
        (cancel("old"), 30, Some(Status::Down), ""),
        (cancel("old"), 10, Some(Status::Up), ""),
        (register("new", Status::Up, 20), 30, Some(Status::Up), "new:UP old:UP"),
        (register("new", Status::Up, 20), 30, Some(Status::Down), "old:UP"),
    ] {
        let mut node = TestNode::new();
        let (Command::Register { key, .. } | Command::Cancel { key, .. }) = write.clone() else {
            unreachable!()
        };
        node.fail(write.clone());
        node.fail(Command::Renew {
            key,
            last_dirty_ms: Some(dirty_ms),
            overridden: None,
            reported,
            origin: Origin::Client,
        });
        assert_eq!(node.listed(), expected, "{dirty_ms} {reported:?} after {write:?}");
    }
}

#[test]
fn registration_yields_only_to_newer_writes() {
    for (quorum, committed, expected) in [
        (QuorumState::Behind, register("old", Status::Starting, 19), "old:UP"),
        (QuorumState::Behind, register("old", Status::Starting, 21), "old:STARTING"),
        (QuorumState::CaughtUp, register("old", Status::Starting, 19), "old:STARTING"),
        (QuorumState::Behind, cancel("old"), "old:UP"),
        (QuorumState::CaughtUp, cancel("old"), ""),
    ] {
        let mut node = TestNode::new();
        node.fail(register("old", Status::Up, 20));
        node.wait(1, quorum);
        node.commit(committed.clone());
        assert_eq!(node.listed(), expected, "{quorum:?} {committed:?}");
    }
}

#[test]
fn restarted_process_outlives_the_lease_of_its_predecessor_whatever_its_clock() {
    for dirty_ms in [5, 20] {
        let mut node = TestNode::new();
        node.fail(cancel("old"));
        node.fail(register("old", Status::Up, dirty_ms));
        node.wait(1, QuorumState::CaughtUp);
        node.expire("old");
        assert_eq!(node.listed(), "old:UP");
    }
}

#[test]
fn committed_overrides_keep_their_precedence_and_failed_ones_are_ignored() {
    let mut node = TestNode::new();
    node.fail(register("old", Status::Up, 20));
    node.fail(take_out_of_service("old"));
    assert_eq!(node.listed(), "old:UP");
    node.commit(take_out_of_service("old"));
    assert_eq!(node.listed(), "old:OUT_OF_SERVICE");
    node.expire("old");
    node.fail(register("old", Status::Up, 30));
    assert_eq!(node.listed(), "old:OUT_OF_SERVICE");
}

#[test]
fn writes_that_change_nothing_or_come_from_other_servers_leave_no_entry() {
    let mut node = TestNode::new();
    node.fail(register("old", Status::Up, 10));
    node.fail(cancel("unknown"));
    node.fail(renew("old"));
    node.fail(Command::Cancel { key: key("old"), origin: Origin::Replication });
    assert!(node.map.is_empty());
}

#[test]
fn latest_request_wins_whichever_fails_last() {
    let mut node = TestNode::new();
    let registered_at = node.now;
    node.fail(register("new", Status::Up, 20));
    node.wait(1, QuorumState::Behind);
    node.fail(cancel("new"));
    node.map.record(&register("new", Status::Up, 20), registered_at, &node.registry);
    assert_eq!(node.listed(), "old:UP");
}

#[test]
fn delta_covers_a_version_until_an_entry_that_it_showed_is_forgotten() {
    let mut node = TestNode::new();
    node.fail(cancel("old"));
    node.fail(register("new", Status::Up, 20));
    let with_new = node.view().cached_version().unwrap();
    node.fail(cancel("new"));
    let without_new = node.view().cached_version().unwrap();
    node.wait(180, QuorumState::Behind);
    assert!(node.view().covered_versions.contains(&with_new));
    node.wait(1, QuorumState::Behind);
    assert_eq!(
        [with_new, without_new, 999, 5000].map(|version| node.view().covered_versions.contains(&version)),
        [false, true, false, false]
    );
    node.wait(1, QuorumState::PastLimit);
    assert_eq!((node.listed().as_str(), node.view().cached_version()), ("old:UP", None));
}

#[test]
fn full_map_ignores_other_instances_but_updates_its_own() {
    let mut node = TestNode::new();
    for id in 0..=MAX_ENTRIES {
        node.fail(register(&id.to_string(), Status::Up, 20));
    }
    node.fail(register("0", Status::Down, 21));
    assert_eq!(node.map.active_entries(), MAX_ENTRIES);
    let warning = warning(&node.map).unwrap();
    assert!(
        warning.contains("ORDERS/0 is DOWN") && warning.contains("9995 more; others exceeded"),
        "{warning}"
    );
}

#[test]
fn large_documents_fill_the_map_sooner() {
    let mut node = TestNode::new();
    let metadata = Metadata::from_pairs([("padding", "x".repeat(MAX_DOCUMENT_BYTES / 1000))]);
    for id in 0..1000 {
        let key = key(&id.to_string());
        let instance = Instance { metadata: metadata.clone(), ..plain_instance(&key) }.into();
        node.fail(Command::Register { key, instance, last_dirty_ms: None, origin: Origin::Client });
    }
    assert!((990..1000).contains(&node.map.active_entries()), "{}", node.map.active_entries());
}
