//! Gates voting and appends on this node's admission, which `raft/admission/` decides on every start.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rs_registry_support::runtime::lock;
use tokio::sync::watch;

use crate::raft::types::RaftLogId;

/// How long a peer's request waits for a pending admission decision.
const PATIENCE: Duration = Duration::from_millis(1000);

/// Shared handle to the node's admission state.
#[derive(Debug, Clone)]
pub struct Admission(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: watch::Sender<AdmissionState>,
    /// Until its own log reaches this ID, the node votes only for candidates whose log does.
    least_log: Mutex<Option<RaftLogId>>,
    /// The highest term in which the node may have cast a vote that it has since lost.
    forgotten_term: AtomicU64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdmissionState {
    /// The node is still probing its peers.
    Asking,
    /// The node has lost acknowledged log entries or votes.
    Forgotten,
    Admitted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotAdmitted {
    #[error("this node is starting and is still verifying its log against its peers")]
    Asking,
    #[error(
        "this node has lost acknowledged state and is unavailable until a majority of its peers responds"
    )]
    Forgotten,
    #[error("this node has lost the record of its vote in term {0}")]
    ForgottenTerm(u64),
}

impl Default for Admission {
    /// A node without peers to probe is admitted immediately.
    fn default() -> Self {
        let (state, _) = watch::channel(AdmissionState::Admitted);
        Self(Arc::new(Shared { state, least_log: Mutex::default(), forgotten_term: AtomicU64::default() }))
    }
}

impl Admission {
    pub fn set(&self, state: AdmissionState) {
        self.0.state.send_replace(state);
    }

    pub fn admit(&self, least_log: Option<RaftLogId>, forgotten_term: u64) {
        *self.lock_least_log() = least_log;
        self.0.forgotten_term.fetch_max(forgotten_term, Ordering::Relaxed);
        self.set(AdmissionState::Admitted);
    }

    /// The log ID that this node must reach before it may vote for itself, if any.
    pub fn least_log(&self) -> Option<RaftLogId> {
        *self.lock_least_log()
    }

    pub fn clear_least_log(&self) {
        *self.lock_least_log() = None;
    }

    fn lock_least_log(&self) -> MutexGuard<'_, Option<RaftLogId>> {
        lock(&self.0.least_log)
    }

    pub fn has_forgotten(&self) -> bool {
        *self.0.state.borrow() == AdmissionState::Forgotten
    }

    /// Whether this node may campaign: its log has every entry that it may have acknowledged.
    pub fn may_stand(&self) -> bool {
        *self.0.state.borrow() == AdmissionState::Admitted && self.least_log().is_none()
    }

    /// Waits until this node is admitted.
    pub async fn admitted(&self) {
        let mut state = self.0.state.subscribe();
        // Cannot fail: `self` owns the sender.
        drop(state.wait_for(|state| *state == AdmissionState::Admitted).await);
    }

    /// Checks that this node is admitted, waiting briefly if the decision is pending.
    pub async fn check(&self) -> Result<(), NotAdmitted> {
        let mut state = self.0.state.subscribe();
        let decided =
            tokio::time::timeout(PATIENCE, state.wait_for(|state| *state != AdmissionState::Asking));
        match decided.await {
            Ok(Ok(state)) if *state == AdmissionState::Admitted => Ok(()),
            Ok(_) => Err(NotAdmitted::Forgotten),
            Err(_) => Err(NotAdmitted::Asking),
        }
    }

    /// Checks that a leader of `term` may append here. A leader of a term before `lost_vote_term` may have
    /// been deposed by this node's own lost vote.
    pub fn check_leader(&self, term: u64) -> Result<(), NotAdmitted> {
        let forgotten = self.0.forgotten_term.load(Ordering::Relaxed);
        if term < forgotten { Err(NotAdmitted::ForgottenTerm(term)) } else { Ok(()) }
    }

    /// Checks whether this node may vote for a candidate whose log ends at `last_log`. Returns the required
    /// log ID if the candidate's log is too short.
    ///
    /// # Errors
    /// [`NotAdmitted::LostVote`] if this node may already have voted in `term`.
    pub fn check_candidate(
        &self,
        term: u64,
        last_log: Option<RaftLogId>,
    ) -> Result<Option<RaftLogId>, NotAdmitted> {
        let forgotten = self.0.forgotten_term.load(Ordering::Relaxed);
        if forgotten > 0 && term <= forgotten {
            return Err(NotAdmitted::ForgottenTerm(term));
        }
        Ok(self.least_log().filter(|least| last_log < Some(*least)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::log_id;

    #[test]
    fn a_node_that_has_forgotten_votes_for_nobody_who_lacks_what_it_may_have_confirmed() {
        let admission = Admission::default();
        assert_eq!(admission.check_candidate(1, None), Ok(None));
        admission.admit(Some(log_id(3, 70)), 4);
        assert_eq!(admission.check_candidate(4, Some(log_id(4, 90))), Err(NotAdmitted::ForgottenTerm(4)));
        assert_eq!(admission.check_candidate(5, Some(log_id(3, 69))), Ok(Some(log_id(3, 70))));
        assert_eq!(admission.check_candidate(5, Some(log_id(2, 99))), Ok(Some(log_id(3, 70))));
        assert_eq!(admission.check_candidate(5, Some(log_id(3, 70))), Ok(None));
        assert_eq!(admission.check_leader(3), Err(NotAdmitted::ForgottenTerm(3)));
        assert_eq!(admission.check_leader(4), Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn requests_wait_a_moment_for_a_node_that_is_still_asking() {
        let admission = Admission::default();
        admission.set(AdmissionState::Asking);
        assert_eq!(admission.check().await, Err(NotAdmitted::Asking));
        let deciding = async {
            tokio::time::sleep(PATIENCE / 2).await;
            admission.admit(None, 0);
        };
        assert_eq!(tokio::join!(admission.check(), deciding).0, Ok(()));
        admission.set(AdmissionState::Forgotten);
        assert_eq!(admission.check().await, Err(NotAdmitted::Forgotten));
    }
}
