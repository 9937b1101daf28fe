//! What probes do to dead instances, with default timers.

use rs_registry_core::registry::{
    HeartbeatKind, InstanceKey, MarkUpdate, ProbeMark, Registry, Status, WitnessCount,
};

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

    /// The marks that probes set now.
    pub(super) fn marks(
        self,
        registry: &Registry,
        is_dead: impl Fn(&InstanceKey) -> bool,
    ) -> Vec<MarkUpdate> {
        let now_ms = registry.now_ms();
        let mut marks = Vec::new();
        for (key, dead) in registry.registrations().filter(|(key, _)| is_dead(key)) {
            let silence_ms = now_ms - dead.lease.heartbeat_ms();
            let had_connection = dead.lease.heartbeat.is_some_and(|last| last.kind == HeartbeatKind::Renewal);
            let has_failed = match self {
                Self::Off => false,
                Self::Refused => had_connection || silence_ms >= REFUSED_AFTER_MS,
                Self::TimedOut => silence_ms >= TIMED_OUT_AFTER_MS,
            };
            if !has_failed || !dead.is_markable() || dead.lease.mark.is_some() || !dead.is_monitored(&key.app)
            {
                continue;
            }
            let accepted = up_instances(registry, &key)
                .iter()
                .filter(|other| !is_dead(other) && registry.get(other).unwrap().is_monitored(&key.app))
                .count();
            let witnesses = WitnessCount { accepted, total: registry.expected_instances(&key.app, now_ms) };
            if witnesses.is_half()
                || (self == Self::Refused && accepted > 0 && silence_ms >= REFUSED_AFTER_MS)
            {
                let mark = if self == Self::Refused { ProbeMark::Refused } else { ProbeMark::TimedOut };
                marks.push(MarkUpdate { key, renew_seq: dead.lease.renew_seq, mark: Some(mark) });
            }
        }
        marks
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
    let up = registry
        .registrations()
        .filter(|(key, listed)| key.app == member.app && listed.served_status() == Status::Up);
    up.map(|(key, _)| key).collect()
}
