//! Proptest strategies for log entries. Few keys and close timestamps make the commands interact.

use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use crate::cluster::{ClusterId, StorageFormat};
use crate::command::Command;
use crate::encoding::{EncodedBatch, EncodedCommands};
use crate::registry::{
    Action, AppName, Change, DELTA_RETENTION_MS, DataCenter, Instance, InstanceId, Key, Lease, Metadata,
    Origin, Outcome, PeerProgress, Port, Registration, Registry, Scope, Silence, Status,
};

/// Log time before the first entry, in epoch milliseconds.
pub const START_MS: i64 = 1_700_000_000_000;

pub const APPS: [&str; 3] = ["BILLING", "CART", "LEDGER"];
pub const IDS: [&str; 3] = ["a", "b", "c"];

/// Over half the instance size limit, so one such value fits but two do not.
const LARGE_VALUE_BYTES: usize = 40 * 1024;

#[derive(Debug, Clone)]
pub struct Entry {
    pub stamped_ms: i64,
    pub acts: Vec<Act>,
}

/// A command whose lease sequences are resolved when it is applied, since they are not known in advance.
#[derive(Debug, Clone)]
pub enum Act {
    Command(Command),
    Expire(Vec<(Key, Seen)>),
    CancelUnrenewed(Key, Seen),
}

/// Which lease sequence a conditional command refers to.
#[derive(Debug, Clone, Copy)]
pub enum Seen {
    Current,
    Former,
    Never,
}

impl Act {
    pub fn command(&self, registry: &Registry) -> Command {
        let sequence = |key: &Key, seen: &Seen| {
            let current = registry.get(key).map_or(1, |held| held.lease.renew_seq);
            match seen {
                Seen::Current => current,
                Seen::Former => current - 1,
                Seen::Never => u64::MAX,
            }
        };
        match self {
            Act::Command(command) => command.clone(),
            Act::Expire(leases) => {
                let lease = |(key, seen): &(Key, Seen)| (key.clone(), sequence(key, seen));
                Command::Expire { leases: leases.iter().map(lease).collect() }
            }
            Act::CancelUnrenewed(key, seen) => {
                Command::CancelUnrenewed { key: key.clone(), renew_seq: sequence(key, seen) }
            }
        }
    }
}

impl Entry {
    pub fn apply(&self, registry: &mut Registry) -> (Vec<Outcome>, Vec<Change>) {
        let mut changes = Vec::new();
        registry.advance(self.stamped_ms, &mut changes);
        let apply = |act: &Act| act.command(registry).apply(registry, &mut changes);
        let outcomes = self.acts.iter().map(apply).collect();
        (outcomes, changes)
    }

    /// Encodes the entry, resolving sequences against `registry` as it is before the entry is applied.
    pub fn encode(&self, registry: &Registry) -> EncodedBatch {
        let mut encoded = EncodedCommands::default();
        for act in &self.acts {
            encoded.join(&EncodedCommands::one(&act.command(registry)));
        }
        encoded.stamped(self.stamped_ms, StorageFormat::FIRST)
    }
}

pub fn key_of(app: &str, id: &str) -> Key {
    Key::new(AppName::parse(app).unwrap(), InstanceId::parse(id).unwrap())
}

/// A registration of [`plain_instance`] with an empty lease.
pub fn plain_registration(key: &Key) -> Registration {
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
pub fn plain_instance(key: &Key) -> Instance {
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
pub fn entries(longest: usize) -> impl Strategy<Value = Vec<Entry>> {
    vec((step_ms(), vec(act(), 1..4)), 1..=longest).prop_map(|steps| {
        let mut stamped_ms = START_MS;
        let entry = |(step_ms, acts)| {
            stamped_ms += step_ms;
            Entry { stamped_ms, acts }
        };
        steps.into_iter().map(entry).collect()
    })
}

pub fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        6 => register(),
        6 => (key(), dirty_ms(), option::of(override_asked()), option::of(status()), origin()).prop_map(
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
        2 => (scope(), option::of(silence()))
            .prop_map(|(scope, silence)| Command::SetSelfPreservation { scope, silence }),
        1 => peer_progress().prop_map(|progress| Command::SetPeerProgress { progress }),
        1 => (cluster_id(), option::of(cluster_id()))
            .prop_map(|(id, replaces)| Command::SetClusterId { id, replaces }),
        1 => select(vec![StorageFormat::TRUSTS_CLIENTS, StorageFormat::LAST_WORD, StorageFormat::REMEMBERS_LOSSES, StorageFormat::SHARED_ADDRESSES])
            .prop_map(|to| Command::RaiseFormat { to }),
    ]
}

fn act() -> impl Strategy<Value = Act> {
    let seen = || select(vec![Seen::Current, Seen::Current, Seen::Former, Seen::Never]);
    prop_oneof![
        20 => command().prop_map(Act::Command),
        2 => vec((key(), seen()), 0..4).prop_map(Act::Expire),
        1 => (key(), seen()).prop_map(|(key, seen)| Act::CancelUnrenewed(key, seen)),
    ]
}

fn register() -> impl Strategy<Value = Command> {
    let words = (status(), planted(), select(vec![1, 30, 90]), metadata());
    let places =
        (select(vec!["10.1.2.3", "10.1.2.4", "127.0.0.1"]), option::of(select(vec!["x", "x,y", "y"])));
    (key(), words, places, dirty_ms(), origin()).prop_map(|(key, words, places, last_dirty_ms, origin)| {
        let (status, overridden_status, duration_secs, metadata) = words;
        let (ip_addr, vip) = places;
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
    })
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

fn key() -> impl Strategy<Value = Key> {
    (select(APPS.to_vec()), select(IDS.to_vec())).prop_map(|(app, id)| key_of(app, id))
}

fn scope() -> impl Strategy<Value = Scope> {
    let site = Scope::Site(crate::registry::LaneName::parse("us").expect("a valid lane name"));
    prop_oneof![select(vec![Scope::Cluster, site]), key().prop_map(|key| Scope::Application(key.app))]
}

fn silence() -> impl Strategy<Value = Silence> {
    (0..3_u32, 3..5_u32).prop_map(|(silent, leases)| Silence { silent, leases })
}

/// `lastDirtyTimestamp` values before and after log time.
fn dirty_ms() -> impl Strategy<Value = Option<i64>> {
    option::of(select(vec![0, START_MS - 1, START_MS, START_MS + 1, START_MS + 400_000, i64::MAX / 2]))
}

fn status() -> impl Strategy<Value = Status> {
    prop_oneof![3 => Just(Status::Up), 2 => Just(Status::OutOfService), 3 => select(Status::ALL.to_vec())]
}

fn override_asked() -> impl Strategy<Value = Status> {
    select(vec![Status::Up, Status::Up, Status::OutOfService, Status::Down, Status::Starting])
}

fn planted() -> impl Strategy<Value = Status> {
    prop_oneof![4 => Just(Status::Unknown), 1 => override_asked()]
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
