//! Gates votes and appends on this node's admission, which `raft/admission/` decides on every start.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::state_machine::LogPosition;

/// How long a peer's request waits for a pending admission decision.
const DECISION_TIMEOUT: Duration = Duration::from_millis(1000);

/// A point in the cluster's history that supersedes everything that a node may have forgotten.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Barrier {
    /// The node may have voted in any term up to this one.
    pub term: u64,
    /// A log that reaches this entry has every committed entry that the node may have acknowledged.
    pub entry: LogPosition,
}

/// How far a node may participate in Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AdmissionState {
    /// The node has just started, and neither votes nor acknowledges.
    Probing,
    /// A cluster exists, and the node may have lost entries or votes. It neither votes nor acknowledges.
    LostState,
    /// The node is catching up after a loss. It treats leaders and candidates as if it had the barrier.
    Rebuilding(Barrier),
    /// No loss is known, but a peer has this later entry. The node does not elect a leader without it.
    Deferring(LogPosition),
    /// No cluster is known, and the node may help to bootstrap one.
    Founding,
    Admitted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotAdmitted {
    #[error("this node is starting and is still verifying its log against its peers")]
    Probing,
    #[error(
        "this node has an empty or stale data directory, and is waiting for the other voters to admit it"
    )]
    LostState,
    #[error("this node has lost the record of its vote in term {0}")]
    LostVote(u64),
    #[error("this node votes only for a candidate whose log reaches entry {} of term {}", .0.index, .0.term)]
    ShortLog(LogPosition),
}

impl AdmissionState {
    /// The state at startup. `required_log` is the entry that an earlier process recorded after a loss.
    pub fn initial(last_log: Option<LogPosition>, required_log: Option<LogPosition>) -> Self {
        if last_log < required_log { Self::LostState } else { Self::Probing }
    }

    /// The state once the node's log ends at `last_log` and it has seen `term`.
    #[must_use]
    pub fn advance(self, last_log: Option<LogPosition>, term: u64) -> Self {
        let has_caught_up = match self {
            Self::Rebuilding(barrier) => last_log >= Some(barrier.entry) && term >= barrier.term,
            Self::Deferring(entry) => last_log >= Some(entry),
            Self::Founding => has_entries_after_bootstrap(last_log),
            Self::Probing | Self::LostState | Self::Admitted => false,
        };
        if has_caught_up { Self::Admitted } else { self }
    }

    /// Whether the node's log may lack entries that it acknowledged.
    pub fn has_lost_state(self) -> bool {
        matches!(self, Self::LostState | Self::Rebuilding(_))
    }

    pub fn may_campaign(self) -> bool {
        matches!(self, Self::Founding | Self::Admitted)
    }

    /// Checks that the node handles Raft requests at all.
    pub fn check_open(self) -> Result<(), NotAdmitted> {
        match self {
            Self::Probing => Err(NotAdmitted::Probing),
            Self::LostState => Err(NotAdmitted::LostState),
            Self::Rebuilding(_) | Self::Deferring(_) | Self::Founding | Self::Admitted => Ok(()),
        }
    }

    /// Checks that a leader of `term` may send entries or a snapshot. A leader of a term before the barrier may
    /// have been deposed by this node's own lost vote.
    pub fn check_leader(self, term: u64) -> Result<(), NotAdmitted> {
        match self {
            Self::Rebuilding(barrier) if term < barrier.term => Err(NotAdmitted::LostVote(term)),
            _ => self.check_open(),
        }
    }

    /// Checks that the node may vote in `term` for a candidate whose log ends at `last_log`.
    ///
    /// A candidate that has the barrier gets the vote that it would get after this node has caught up. Withholding
    /// that vote would deadlock a cluster of two, in which a node cannot catch up without electing its peer first.
    pub fn check_candidate(self, term: u64, last_log: Option<LogPosition>) -> Result<(), NotAdmitted> {
        match self {
            Self::Rebuilding(barrier) if term <= barrier.term => Err(NotAdmitted::LostVote(term)),
            Self::Rebuilding(Barrier { entry, .. }) | Self::Deferring(entry) if last_log < Some(entry) => {
                Err(NotAdmitted::ShortLog(entry))
            }
            _ => self.check_open(),
        }
    }
}

/// Whether a log has more than the bootstrap entry, which any founder may write.
pub(crate) fn has_entries_after_bootstrap(last_log: Option<LogPosition>) -> bool {
    last_log.is_some_and(|last| last.index > 0)
}

/// Shared handle to the node's admission state.
#[derive(Debug, Clone)]
pub(crate) struct Admission(Arc<watch::Sender<AdmissionState>>);

impl Admission {
    pub(crate) fn new(state: AdmissionState) -> Self {
        Self(Arc::new(watch::Sender::new(state)))
    }

    pub(crate) fn state(&self) -> AdmissionState {
        *self.0.borrow()
    }

    pub(crate) fn set(&self, state: AdmissionState) {
        self.0.send_replace(state);
    }

    pub(crate) async fn wait_until(&self, is_expected: impl Fn(AdmissionState) -> bool) {
        // Cannot fail: `self` owns the sender.
        drop(self.0.subscribe().wait_for(|state| is_expected(*state)).await);
    }

    /// Checks that this node handles Raft requests, waiting briefly if the decision is pending.
    pub(crate) async fn check(&self) -> Result<(), NotAdmitted> {
        let decided = self.wait_until(|state| state != AdmissionState::Probing);
        drop(tokio::time::timeout(DECISION_TIMEOUT, decided).await);
        self.state().check_open()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRY: LogPosition = LogPosition { term: 3, index: 70 };
    const REBUILDING: AdmissionState = AdmissionState::Rebuilding(Barrier { term: 4, entry: ENTRY });

    #[test]
    fn rebuilding_node_rejects_stale_candidates_and_terms() {
        let log = |term, index| Some(LogPosition { term, index });
        assert_eq!(REBUILDING.check_candidate(4, log(3, 90)), Err(NotAdmitted::LostVote(4)));
        assert_eq!(REBUILDING.check_candidate(5, log(3, 69)), Err(NotAdmitted::ShortLog(ENTRY)));
        assert_eq!(REBUILDING.check_candidate(5, log(2, 99)), Err(NotAdmitted::ShortLog(ENTRY)));
        assert_eq!(REBUILDING.check_candidate(5, log(3, 70)), Ok(()));
        assert_eq!(REBUILDING.check_leader(3), Err(NotAdmitted::LostVote(3)));
        assert_eq!(REBUILDING.check_leader(4), Ok(()));
    }

    #[test]
    fn rebuilding_node_campaigns_once_it_has_the_entry_and_the_term() {
        assert!(!REBUILDING.advance(None, 4).may_campaign());
        assert!(!REBUILDING.advance(Some(ENTRY), 3).may_campaign());
        assert!(REBUILDING.advance(Some(ENTRY), 4).may_campaign());
    }

    #[tokio::test(start_paused = true)]
    async fn requests_wait_briefly_for_pending_admission() {
        let admission = Admission::new(AdmissionState::Probing);
        assert_eq!(admission.check().await, Err(NotAdmitted::Probing));
        let deciding = async {
            tokio::time::sleep(DECISION_TIMEOUT / 2).await;
            admission.set(AdmissionState::Admitted);
        };
        assert_eq!(tokio::join!(admission.check(), deciding).0, Ok(()));
        admission.set(AdmissionState::LostState);
        assert_eq!(admission.check().await, Err(NotAdmitted::LostState));
    }
}
