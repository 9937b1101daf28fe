//! Decides when a node announces a lost quorum and its return. The leader announces every other alert through the log,
//! which accepts nothing during a quorum loss.
//!
//! A node that is cut off from all others cannot know whether they still have a quorum, so it announces a loss too.

use std::collections::BTreeMap;
use std::time::Duration;

use super::notifier::RECOVERY_DELAY_MS;
use crate::raft::NodeId;

/// Outlasts an election, and the restart of a node while another one is down.
const LOSS_DELAY: Duration = Duration::from_secs(60);
/// How long each node waits for the one before it. Longer than a webhook request may take.
const TURN: Duration = Duration::from_secs(25);
const RECOVERY_DELAY: Duration = Duration::from_millis(RECOVERY_DELAY_MS as u64);
/// A longer gap between observations counts as this, because a paused process has observed nothing.
const MAX_STEP: Duration = Duration::from_secs(5);

/// What this node and the peers that it reaches know about the leader.
#[derive(Debug, Clone)]
pub(crate) struct QuorumObservation {
    pub node_id: NodeId,
    /// False until this node has bootstrapped or joined a cluster, and after its removal.
    pub is_member: bool,
    /// The leader that each of these nodes is in contact with.
    pub leaders: BTreeMap<NodeId, Option<NodeId>>,
    /// Whether one of these peers has announced the loss.
    pub is_announced_by_peer: bool,
}

impl QuorumObservation {
    fn has_quorum(&self) -> bool {
        self.leaders.values().any(Option::is_some)
    }

    /// Nodes take turns by ID, so the next one steps in if a node cannot reach the receiver.
    fn loss_delay(&self) -> Duration {
        let earlier_nodes = self.leaders.range(..self.node_id).count();
        LOSS_DELAY + TURN * earlier_nodes as u32
    }
}

/// A state of the quorum that has lasted long enough to announce, with the log time at which it began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QuorumState {
    Lost { since_ms: i64 },
    Restored { since_ms: i64 },
}

#[derive(Debug, Default)]
pub(crate) struct QuorumNotifier {
    current: Option<QuorumState>,
    /// For how long the current state has been observed. A peer's announcement resets it during a loss.
    observed_for: Duration,
}

impl QuorumNotifier {
    /// Returns the state that a receiver should know by now, if any. `elapsed` is the time since the previous call.
    pub(crate) fn observe(
        &mut self,
        observation: &QuorumObservation,
        elapsed: Duration,
        now_ms: i64,
    ) -> Option<QuorumState> {
        let has_quorum = observation.has_quorum();
        let had_quorum = self.current.map(|state| matches!(state, QuorumState::Restored { .. }));
        if had_quorum == Some(has_quorum) {
            self.observed_for += elapsed.min(MAX_STEP);
        } else {
            self.observed_for = Duration::ZERO;
            self.current = Some(if has_quorum {
                QuorumState::Restored { since_ms: now_ms }
            } else {
                QuorumState::Lost { since_ms: now_ms }
            });
        }
        if !has_quorum && (observation.is_announced_by_peer || !observation.is_member) {
            self.observed_for = Duration::ZERO;
        }
        let delay = if has_quorum { RECOVERY_DELAY } else { observation.loss_delay() };
        if self.observed_for < delay {
            return None;
        }
        self.current
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seen from node 2. `leaders` lists the nodes that it reaches, and their leaders; 0 stands for none.
    fn seen(leaders: &[(NodeId, NodeId)]) -> QuorumObservation {
        QuorumObservation {
            node_id: 2,
            is_member: true,
            leaders: leaders.iter().map(|(id, leader)| (*id, (*leader > 0).then_some(*leader))).collect(),
            is_announced_by_peer: false,
        }
    }

    /// Observes each phase once per second. Returns the second at which a loss is first due.
    fn first_page(phases: &[(QuorumObservation, i64)]) -> Option<i64> {
        let mut notifier = QuorumNotifier::default();
        let seconds =
            phases.iter().flat_map(|(observation, seconds)| (0..*seconds).map(move |_| observation));
        for (second, observation) in (0..).zip(seconds) {
            let state = notifier.observe(observation, Duration::from_secs(1), second * 1000);
            if matches!(state, Some(QuorumState::Lost { .. })) {
                return Some(second);
            }
        }
        None
    }

    #[test]
    fn loss_is_announced_after_a_minute_unless_a_leader_or_an_announcement_is_known() {
        let alone = seen(&[(2, 0)]);
        let healthy = seen(&[(1, 1), (2, 1), (3, 1)]);
        let announced = QuorumObservation { is_announced_by_peer: true, ..seen(&[(2, 0), (3, 0)]) };
        let new_node = QuorumObservation { is_member: false, ..alone.clone() };
        for (case, phases, expected) in [
            ("alone", vec![(alone.clone(), 600)], Some(60)),
            ("first of two", vec![(seen(&[(2, 0), (3, 0)]), 600)], Some(60)),
            ("second of two", vec![(seen(&[(1, 0), (2, 0)]), 600)], Some(85)),
            ("cut off from the leader only", vec![(seen(&[(2, 0), (3, 1)]), 600)], None),
            ("cannot poll its leader", vec![(seen(&[(2, 1)]), 600)], None),
            ("healthy", vec![(healthy.clone(), 600)], None),
            ("two short losses", vec![(alone.clone(), 59), (healthy, 1), (alone.clone(), 59)], None),
            ("announced by a peer", vec![(announced.clone(), 600)], None),
            (
                "that peer restarts",
                vec![(announced.clone(), 100), (alone.clone(), 30), (announced.clone(), 100)],
                None,
            ),
            ("that peer fails too", vec![(announced, 100), (alone, 100)], Some(159)),
            ("waits for its first cluster", vec![(new_node, 600)], None),
        ] {
            assert_eq!(first_page(&phases), expected, "{case}");
        }
    }

    #[test]
    fn pause_of_the_process_is_not_a_loss() {
        let mut notifier = QuorumNotifier::default();
        notifier.observe(&seen(&[(2, 0)]), Duration::ZERO, 0);
        assert_eq!(notifier.observe(&seen(&[(2, 0)]), Duration::from_secs(600), 600_000), None);
    }

    #[test]
    fn recovery_cancels_a_pending_loss_immediately_and_is_announced_once_it_lasts() {
        let mut notifier = QuorumNotifier::default();
        let mut observe = |leader, second: i64| {
            notifier.observe(&seen(&[(2, leader)]), Duration::from_secs(1), second * 1000)
        };
        let lost: Vec<_> = (0..100).map(|second| observe(0, second)).collect();
        assert_eq!(lost[99], Some(QuorumState::Lost { since_ms: 0 }));
        let restored: Vec<_> = (100..=130).map(|second| observe(1, second)).collect();
        assert_eq!(restored[..30], [None; 30]);
        assert_eq!(restored[30], Some(QuorumState::Restored { since_ms: 100_000 }));
    }
}
