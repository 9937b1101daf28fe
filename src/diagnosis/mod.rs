//! Explains why there is no leader or why this node is not ready, and how to fix it.
//!
//! `causes` derives readiness blockers from local state and the peers' latest reports.

mod causes;
mod forwarding;

pub(crate) use causes::{log_readiness_blockers, readiness_blockers};
pub(crate) use forwarding::check_forwarding;
use rs_registry_core::cluster::StorageFormat;
use rs_registry_support::metrics::{Warning, WarningKind};

use crate::peers::{NodeReport, Peers};
use crate::raft::{AdmissionState, BlockerKind, Consensus};
use crate::storage::DiskPart;

/// This node's readiness, and the status report that it gives to operators and peers.
impl Consensus {
    pub fn report(&self, peers: &Peers) -> NodeReport {
        let status = self.status();
        let reachable = peers.poll_results().into_iter().filter(|(_, (_, result))| result.is_reachable());
        let warnings = self.warnings();
        let applied = self.machine().applied_state();
        NodeReport {
            leader_id: status.leader_id.filter(|_| self.knows_leader()),
            term: status.term,
            last_log_index: status.last_log_index,
            committed_index: status.committed_index,
            applied_index: applied.index,
            state_hash: Some(applied.hash_hex()),
            not_ready: self.not_recovered_reason(),
            membership_index: status.membership_index,
            members: status.nodes.into_iter().map(|(id, node)| (id, node.peer_addr)).collect(),
            voters: status.voters,
            reached: reachable.map(|(id, _)| id).collect(),
            duplicate_ids: peers.duplicate_ids(),
            has_lost_state: self.admission.state() == AdmissionState::LostState,
            warning_sources: warnings
                .iter()
                .map(|it| (it.kind.as_str().to_owned(), it.subject.clone()))
                .collect(),
            warnings: warnings.into_iter().map(|it| it.text).collect(),
        }
    }

    /// Problems that do not stop this node from serving: disk failures and warnings from other components.
    pub fn warnings(&self) -> Vec<Warning> {
        let disks = DiskPart::ALL.iter().filter_map(|part| {
            Some(Warning {
                kind: WarningKind::Disk,
                subject: part.as_str().to_owned(),
                text: self.disk_failure(*part)?,
            })
        });
        disks.chain(self.long_round_trip()).chain(self.machine().metrics().warnings.all()).collect()
    }

    fn long_round_trip(&self) -> Option<Warning> {
        let round_trips = self.links.round_trips();
        let (peer, round_trip) = round_trips.into_iter().max_by_key(|(_, round_trip)| *round_trip)?;
        let limit = self.links.max_round_trip();
        if round_trip <= limit {
            return None;
        }
        let text = format!(
            "a round trip is too long for the Raft timeouts: node {peer} responds after {} ms, and they allow {} ms; \
             unless that node is overloaded, see \"Distant nodes\" in docs/install/sizing.md",
            round_trip.as_millis(),
            limit.as_millis()
        );
        Some(Warning { kind: WarningKind::RoundTrip, subject: String::new(), text })
    }

    /// The reason this node is not ready or is still recovering lost state, if any. No other member should be
    /// stopped while this is set.
    pub fn not_recovered_reason(&self) -> Option<String> {
        self.not_ready_reason().or_else(|| self.blockers().get(BlockerKind::LostState))
    }

    pub fn not_ready_reason(&self) -> Option<String> {
        self.local_fault()
            .or_else(|| self.missing_leader().map(|reason| self.disk_stall().unwrap_or(reason)))
            .or_else(|| self.stalled_writes())
            .or_else(|| self.catch_up_pending())
            .or_else(|| self.format_upgrade_pending())
            .or_else(|| self.import_pending())
            .or_else(|| self.forwarding_failure())
    }

    /// Like [`Self::not_ready_reason`], except that a node that cannot commit counts as ready.
    pub fn not_ready_reason_ignoring_quorum(&self) -> Option<String> {
        self.local_fault()
            .or_else(|| self.catch_up_pending().filter(|_| self.knows_leader()))
            .or_else(|| self.import_pending())
            .or_else(|| self.forwarding_failure())
    }

    fn forwarding_failure(&self) -> Option<String> {
        let failure = self.blockers().forwarding_failure()?;
        (self.knows_leader() && self.status().leader_id != Some(self.node_id())).then_some(failure)
    }

    fn import_pending(&self) -> Option<String> {
        let reason = "the initial registry is not imported yet; a node with initial_registry must be running";
        self.machine().import_gate().awaits_import().then(|| reason.to_owned())
    }

    /// Lasts for one commit, unless the leader runs the previous release and waits for an older member.
    fn format_upgrade_pending(&self) -> Option<String> {
        let required = StorageFormat::OLDEST_WRITTEN;
        (self.machine().format() < required).then(|| {
            format!("the leader has not switched to storage format {required} yet; upgrade every node")
        })
    }

    fn local_fault(&self) -> Option<String> {
        if let Some(stopping) = self.blockers().get(BlockerKind::ShuttingDown) {
            return Some(stopping);
        }
        if let Some(failure) = self.failure() {
            return Some(failure);
        }
        self.unsupported_format().map(ToString::to_string)
    }

    fn missing_leader(&self) -> Option<String> {
        (!self.knows_leader()).then(|| {
            if self.status().voters.is_empty() {
                return "no leader known; this node has not joined a cluster yet".to_owned();
            }
            let last_contact_ms = self.last_contact().as_millis();
            format!("no leader known; last contact with a quorum {last_contact_ms} ms ago")
        })
    }

    fn stalled_writes(&self) -> Option<String> {
        let age = self.oldest_write_age();
        (age > self.write_timeout).then(|| {
            let cause = self.disk_stall().unwrap_or_else(|| "check the disk of each voter".to_owned());
            format!(
                "writes are stalled: the oldest has waited {} ms for its commit; {cause}",
                age.as_millis()
            )
        })
    }

    fn catch_up_pending(&self) -> Option<String> {
        let reason = if !self.caught_up() {
            "still catching up with the leader"
        } else if self.is_behind() {
            "heartbeats arrive, but entries are seconds late; check the bandwidth and MTU of the link to the leader"
        } else {
            return None;
        };
        // The node cannot catch up without disk space for the leader's snapshot.
        let snapshot = self.disk_failure(DiskPart::Snapshot).map(|reason| format!("; {reason}"));
        Some(format!("{reason}{}", snapshot.unwrap_or_default()))
    }
}
