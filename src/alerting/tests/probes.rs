//! What probes do to the leases of dead instances, with default timers.

use rs_registry_core::registry::{HeartbeatKind, InstanceKey, Registry, Status, WitnessCount};

const REFUSED_AFTER_MS: i64 = 35_000;
const TIMED_OUT_AFTER_MS: i64 = 45_000;
const LAST_INSTANCE_MS: i64 = 180_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Probes {
    Off,
    /// A process that dies closes its heartbeat connection, and its port refuses.
    Refused,
    /// It dies with its host.
    TimedOut,
}

impl Probes {
    pub(super) const ALL: [Self; 3] = [Self::Off, Self::Refused, Self::TimedOut];

    /// The leases that probes end now, whether or not they are held.
    pub(super) fn removals(
        self,
        registry: &Registry,
        is_dead: impl Fn(&InstanceKey) -> bool,
    ) -> Vec<(InstanceKey, u64)> {
        let now_ms = registry.now_ms();
        let mut removals = Vec::new();
        for (key, dead) in registry.registrations().filter(|(key, _)| is_dead(key)) {
            let silence_ms = now_ms - dead.lease.heartbeat_ms();
            let had_connection = dead.lease.heartbeat.is_some_and(|last| last.kind == HeartbeatKind::Renewal);
            let has_failed = match self {
                Self::Off => false,
                Self::Refused => had_connection || silence_ms >= REFUSED_AFTER_MS,
                Self::TimedOut => silence_ms >= TIMED_OUT_AFTER_MS,
            };
            if !has_failed || dead.status != Status::Up || !dead.is_monitored(&key.app) {
                continue;
            }
            let accepted = up_instances(registry, &key)
                .iter()
                .filter(|other| !is_dead(other) && registry.get(other).unwrap().is_monitored(&key.app))
                .count();
            let witnesses = WitnessCount { accepted, total: registry.expected_instances(&key.app, now_ms) };
            if witnesses.is_half() || (self == Self::Refused && accepted > 0) {
                removals.push((key, dead.lease.renew_seq));
            }
        }
        removals
    }

    /// Whether an instance stays past its expiry because it is its application's last.
    pub(super) fn keeps(self, registry: &Registry, key: &InstanceKey, is_dead: bool) -> bool {
        let may_be_alive = self == Self::TimedOut || (self == Self::Refused && !is_dead);
        let listed = registry.get(key).unwrap();
        may_be_alive
            && listed.is_monitored(&key.app)
            && registry.now_ms() - listed.lease.renewed_ms < LAST_INSTANCE_MS
            && up_instances(registry, key) == std::slice::from_ref(key)
    }
}

fn up_instances(registry: &Registry, member: &InstanceKey) -> Vec<InstanceKey> {
    let up =
        registry.registrations().filter(|(key, listed)| key.app == member.app && listed.status == Status::Up);
    up.map(|(key, _)| key).collect()
}
