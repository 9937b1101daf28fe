//! Proptest strategies for log entries. Few keys and close timestamps make the commands interact.

use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use rs_registry_core::cluster::{ClusterId, StorageFormat};
use rs_registry_core::command::Command;
use rs_registry_core::encoding::{EncodedBatch, EncodedCommands};
use rs_registry_core::registry::{
    Action, AppName, Change, CommandOutcome, DELTA_RETENTION_MS, DataCenter, Instance, InstanceId,
    InstanceKey, Lease, Metadata, Origin, OverdueStats, PeerProgress, Port, PreservationScope, Registration,
    Registry, Status,
};

/// Log time before the first entry, in epoch milliseconds.
pub const START_MS: i64 = 1_700_000_000_000;

pub const APPS: [&str; 3] = ["BILLING", "CART", "LEDGER"];
pub const IDS: [&str; 3] = ["a", "b", "c"];

/// Over half the instance size limit, so one such value fits but two do not.
const LARGE_VALUE_BYTES: usize = 40 * 1024;

/// The number of cases, seeds or bytes that a search covers: `quick` by default, and `long` with `LONG_SEARCHES=1`,
/// which CI sets.
pub fn search_size<T>(quick: T, long: T) -> T {
    if std::env::var_os("LONG_SEARCHES").is_some_and(|value| value == "1") { long } else { quick }
}

#[derive(Debug, Clone)]
pub struct TestEntry {
    pub stamped_ms: i64,
    pub ops: Vec<TestOp>,
}

/// A command whose lease sequences are resolved when it is applied, since they are not known in advance.
#[derive(Debug, Clone)]
pub enum TestOp {
    Command(Command),
    Expire(Vec<(InstanceKey, ObservedSequence)>),
    CancelUnrenewed(InstanceKey, ObservedSequence),
}

/// Which lease sequence a conditional command refers to.
#[derive(Debug, Clone, Copy)]
pub enum ObservedSequence {
    Current,
    Previous,
    Invalid,
}

impl TestOp {
    pub fn command(&self, registry: &Registry) -> Command {
        let sequence = |key: &InstanceKey, observed: &ObservedSequence| {
            let current = registry.get(key).map_or(1, |registration| registration.lease.renew_seq);
            match observed {
                ObservedSequence::Current => current,
                ObservedSequence::Previous => current - 1,
                ObservedSequence::Invalid => u64::MAX,
            }
        };
        match self {
            TestOp::Command(command) => command.clone(),
            TestOp::Expire(leases) => {
                let lease = |(key, observed): &(InstanceKey, ObservedSequence)| {
                    (key.clone(), sequence(key, observed))
                };
                Command::Expire { leases: leases.iter().map(lease).collect() }
            }
            TestOp::CancelUnrenewed(key, observed) => {
                Command::CancelUnrenewed { key: key.clone(), renew_seq: sequence(key, observed) }
            }
        }
    }
}

impl TestEntry {
    pub fn apply(&self, registry: &mut Registry) -> (Vec<CommandOutcome>, Vec<Change>) {
        let mut changes = Vec::new();
        registry.advance_time(self.stamped_ms, &mut changes);
        let apply = |op: &TestOp| op.command(registry).apply(registry, &mut changes);
        let outcomes = self.ops.iter().map(apply).collect();
        (outcomes, changes)
    }

    /// Encodes the entry, resolving sequences against `registry` as it is before the entry is applied.
    pub fn encode(&self, registry: &Registry) -> EncodedBatch {
        let mut encoded = EncodedCommands::default();
        for op in &self.ops {
            encoded.append(&EncodedCommands::single(&op.command(registry)));
        }
        encoded.into_batch(self.stamped_ms, StorageFormat::FIRST)
    }
}

pub fn key_of(app: &str, id: &str) -> InstanceKey {
    InstanceKey::new(AppName::parse(app).unwrap(), InstanceId::parse(id).unwrap())
}

/// A registration of [`plain_instance`] with an empty lease.
pub fn plain_registration(key: &InstanceKey) -> Registration {
    Registration {
        instance: plain_instance(key).into(),
        status: Status::Up,
        overridden: None,
        override_origin: None,
        client_dirty_ms: None,
        lost_address: false,
        reported: None,
        drained: false,
        last_dirty_ms: 0,
        last_updated_ms: 0,
        action: Action::Added,
        lease: Lease::default(),
    }
}

/// An instance with typical field values.
pub fn plain_instance(key: &InstanceKey) -> Instance {
    Instance {
        instance_id: Some(key.id.as_str().into()),
        host_name: "node-a.example.org".into(),
        app: key.app.clone(),
        ip_addr: "10.1.2.3".into(),
        sid: None,
        status: Status::Up,
        overridden_status: Status::Unknown,
        port: Port { number: 8080, enabled: true },
        secure_port: Port { number: 8443, enabled: false },
        country_id: 1,
        data_center: DataCenter::MyOwn,
        renewal_interval_secs: 30,
        duration_secs: 90,
        metadata: Metadata::default(),
        app_group_name: None,
        home_page_url: None,
        status_page_url: None,
        health_check_url: None,
        secure_health_check_url: None,
        vip_address: None,
        secure_vip_address: None,
        asg_name: None,
    }
}

/// Generates up to `max_len` entries with a clock that stalls, jumps and runs backward.
pub fn entries(max_len: usize) -> impl Strategy<Value = Vec<TestEntry>> {
    vec((step_ms(), vec(op(), 1..4)), 1..=max_len).prop_map(|steps| {
        let mut stamped_ms = START_MS;
        let entry = |(step_ms, ops)| {
            stamped_ms += step_ms;
            TestEntry { stamped_ms, ops }
        };
        steps.into_iter().map(entry).collect()
    })
}

pub fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        6 => register(),
        6 => (key(), dirty_ms(), option::of(override_status()), option::of(status()), origin()).prop_map(
            |(key, last_dirty_ms, overridden, reported, origin)| {
                Command::Renew { key, last_dirty_ms, overridden, reported, origin }
            }
        ),
        2 => (key(), origin()).prop_map(|(key, origin)| Command::Cancel { key, origin }),
        3 => (key(), status(), dirty_ms(), any::<bool>(), origin()).prop_map(
            |(key, status, last_dirty_ms, until_removed, origin)| {
                Command::SetStatus { key, status, last_dirty_ms, until_removed, origin }
            }
        ),
        2 => (key(), option::of(status()), dirty_ms(), origin()).prop_map(
            |(key, status, last_dirty_ms, origin)| {
                Command::RemoveStatus { key, status, last_dirty_ms, origin }
            }
        ),
        2 => key().prop_map(|key| Command::FinishDrain { key }),
        2 => (key(), metadata()).prop_map(|(key, pairs)| Command::PutMetadata { key, pairs }),
        2 => (scope(), option::of(overdue_stats()))
            .prop_map(|(scope, overdue_stats)| Command::SetSelfPreservation { scope, stats: overdue_stats }),
        1 => peer_progress().prop_map(|progress| Command::SetPeerProgress { progress }),
        1 => (cluster_id(), option::of(cluster_id()))
            .prop_map(|(id, replaces)| Command::SetClusterId { id, replaces }),
        1 => select(vec![StorageFormat::AUTHORITATIVE_CLIENTS, StorageFormat::STATUS_PRECEDENCE, StorageFormat::LEGACY_ALERTS, StorageFormat::SHARED_ADDRESSES])
            .prop_map(|to| Command::RaiseFormat { to }),
    ]
}

fn op() -> impl Strategy<Value = TestOp> {
    let observed = || {
        select(vec![
            ObservedSequence::Current,
            ObservedSequence::Current,
            ObservedSequence::Previous,
            ObservedSequence::Invalid,
        ])
    };
    prop_oneof![
        20 => command().prop_map(TestOp::Command),
        2 => vec((key(), observed()), 0..4).prop_map(TestOp::Expire),
        1 => (key(), observed()).prop_map(|(key, observed)| TestOp::CancelUnrenewed(key, observed)),
    ]
}

fn register() -> impl Strategy<Value = Command> {
    let declared = (status(), declared_override(), select(vec![1, 30, 90]), metadata());
    let addresses =
        (select(vec!["10.1.2.3", "10.1.2.4", "127.0.0.1"]), option::of(select(vec!["x", "x,y", "y"])));
    (key(), declared, addresses, dirty_ms(), origin()).prop_map(
        |(key, declared, addresses, last_dirty_ms, origin)| {
            let (status, overridden_status, duration_secs, metadata) = declared;
            let (ip_addr, vip) = addresses;
            let vip_address = vip.map(Box::from);
            let instance = Instance {
                status,
                overridden_status,
                duration_secs,
                metadata,
                vip_address,
                ip_addr: ip_addr.into(),
                ..plain_instance(&key)
            };
            Command::Register { key, instance: instance.into(), last_dirty_ms, origin }
        },
    )
}

fn step_ms() -> impl Strategy<Value = i64> {
    const R: i64 = DELTA_RETENTION_MS;
    prop_oneof![
        4 => Just(0),
        4 => 1..2000_i64,
        2 => select(vec![R / 3, R - 1, R, R + 1]),
        1 => select(vec![-1, -2000, -R, -10 * R]),
        1 => Just(10 * R),
    ]
}

fn key() -> impl Strategy<Value = InstanceKey> {
    (select(APPS.to_vec()), select(IDS.to_vec())).prop_map(|(app, id)| key_of(app, id))
}

fn scope() -> impl Strategy<Value = PreservationScope> {
    let site = PreservationScope::Site(
        rs_registry_core::registry::LaneName::parse("us").expect("a valid lane name"),
    );
    prop_oneof![
        select(vec![PreservationScope::Cluster, site]),
        key().prop_map(|key| PreservationScope::Application(key.app))
    ]
}

fn overdue_stats() -> impl Strategy<Value = OverdueStats> {
    (0..3_u32, 3..5_u32).prop_map(|(silent, leases)| OverdueStats { overdue: silent, leases })
}

/// `lastDirtyTimestamp` values before and after log time.
fn dirty_ms() -> impl Strategy<Value = Option<i64>> {
    option::of(select(vec![0, START_MS - 1, START_MS, START_MS + 1, START_MS + 400_000, i64::MAX / 2]))
}

fn status() -> impl Strategy<Value = Status> {
    prop_oneof![3 => Just(Status::Up), 2 => Just(Status::OutOfService), 3 => select(Status::ALL.to_vec())]
}

fn override_status() -> impl Strategy<Value = Status> {
    select(vec![Status::Up, Status::Up, Status::OutOfService, Status::Down, Status::Starting])
}

fn declared_override() -> impl Strategy<Value = Status> {
    prop_oneof![4 => Just(Status::Unknown), 1 => override_status()]
}

fn origin() -> impl Strategy<Value = Origin> {
    select(vec![Origin::Client, Origin::Client, Origin::Replication, Origin::Replication, Origin::Import])
}

fn peer_progress() -> impl Strategy<Value = PeerProgress> {
    let url = (0..20_u8).prop_map(|number| format!("http://eureka-{number}:8761/eureka").into());
    btree_map(url, 0..START_MS, 0..20)
}

fn cluster_id() -> impl Strategy<Value = ClusterId> {
    (1..3_u128).prop_map(ClusterId::new)
}

fn metadata() -> impl Strategy<Value = Metadata> {
    let small = (select(vec!["zone", "weight", "build"]), select(vec!["1", "2"]));
    let small = vec(small, 0..3).prop_map(Metadata::from_pairs);
    let large = select(vec!["left", "right"])
        .prop_map(|name| Metadata::from_pairs([(name.to_string(), "v".repeat(LARGE_VALUE_BYTES))]));
    prop_oneof![12 => small, 1 => large]
}

/// Text that compresses as poorly as a key or a token.
pub fn noise(seed: u64, bytes: usize) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let mut state = seed;
    let characters = (0..bytes).map(|_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        char::from(ALPHABET[(state >> 58) as usize])
    });
    characters.collect()
}
