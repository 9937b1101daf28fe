//! An abstract Raft cluster around the real admission rules.
//!
//! There is no clock, so every timeout can fire at any time. A request can arrive at any time while its sender
//! keeps its role, or never. Its response is counted immediately and stays counted, which is the worst case of a
//! late response. [`Action::Delay`] also lets a message outlive its sender's role, process and disk.
//!
//! An append carries any prefix of the leader's log, so it stands for a snapshot too.

use rs_registry::raft::admission_decision::{
    AdmissionDecision, AdmissionState, Barrier, LocalLogState, PeerLogState, PeerLogs, confirm_barrier,
};
use stateright::{Model, Property};

use super::flaws::{self, Flaw};
use super::node::{Log, MAX_NODES, Node, NodeConfig, NodeId, PendingBarrier, Role, Voters, is_majority};

pub const SAFETY: &str = "committed entries survive, logs match, and each term has one leader";
pub const REJOINS: &str = "a wiped node is admitted again";

/// How many more times each event may happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Budget {
    pub wipes: u8,
    pub campaigns: u8,
    pub restarts: u8,
    pub writes: u8,
    pub delays: u8,
}

#[derive(Debug, Clone, Copy)]
pub struct ClusterModel {
    pub founders: u8,
    /// The number of voters after the membership change. Additional nodes start empty.
    pub final_voters: u8,
    pub is_bootstrapped: bool,
    pub bootstrap_requires_all: bool,
    pub budget: Budget,
    pub flaw: Option<Flaw>,
    /// The nodes up to this ID have this configuration instead of the complete one.
    pub misconfigured: Option<(NodeId, NodeConfig)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Cluster {
    nodes: Vec<Node>,
    delayed: Option<Box<DelayedMessage>>,
    budget: Budget,
    /// Ground truth: the longest committed log, and the term that committed it.
    committed: Log,
    commit_term: u8,
    /// One bit for each term that has had a leader.
    terms_with_leader: u8,
    is_safe: bool,
    has_rejoined: bool,
}

/// An append, vote request or probe response, represented by the state of its sender at the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct DelayedMessage {
    from: NodeId,
    to: NodeId,
    sender: Node,
    is_probe_response: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    Wipe(NodeId),
    Restart(NodeId),
    Decide(NodeId, AdmissionDecision),
    ConfirmBarrier(NodeId),
    Campaign(NodeId),
    RequestVote { from: NodeId, to: NodeId },
    Lead(NodeId),
    Write(NodeId),
    ChangeVoters(NodeId),
    Append { from: NodeId, to: NodeId, length: u8 },
    Delay { from: NodeId, to: NodeId, is_probe_response: bool },
    DeliverDelayed,
}

impl Model for ClusterModel {
    type State = Cluster;
    type Action = Action;

    fn init_states(&self) -> Vec<Cluster> {
        let mut cluster = Cluster {
            nodes: vec![Node::empty(); self.size().into()],
            delayed: None,
            budget: self.budget,
            committed: Log::default(),
            commit_term: 0,
            terms_with_leader: 0,
            is_safe: true,
            has_rejoined: false,
        };
        if self.is_bootstrapped {
            let founders = 1..=self.founders;
            let mut actions: Vec<_> =
                founders.map(|id| Action::Decide(id, AdmissionDecision::Bootstrap)).collect();
            actions.push(Action::Campaign(1));
            actions.extend((2..=self.founders).map(|to| Action::RequestVote { from: 1, to }));
            actions.push(Action::Lead(1));
            actions.extend((2..=self.founders).map(|to| Action::Append { from: 1, to, length: 2 }));
            let original = Self { misconfigured: None, ..*self };
            for action in actions {
                cluster = original.next_state(&cluster, action).expect("a valid bootstrap");
            }
            cluster.budget = self.budget;
        }
        vec![cluster]
    }

    fn actions(&self, cluster: &Cluster, actions: &mut Vec<Action>) {
        for id in 1..=self.size() {
            self.fault_actions(cluster, id, actions);
            self.admission_actions(cluster, id, actions);
            self.raft_actions(cluster, id, actions);
        }
        if cluster.delayed.as_ref().is_some_and(|delayed| !delayed.is_probe_response) {
            actions.push(Action::DeliverDelayed);
        }
    }

    fn next_state(&self, cluster: &Cluster, action: Action) -> Option<Cluster> {
        let mut next = cluster.clone();
        self.apply(&mut next, action)?;
        for id in 1..=self.size() {
            next.commit(id);
            next.advance_admission(id);
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SAFETY, |_, cluster: &Cluster| cluster.is_safe),
            Property::sometimes(REJOINS, |_, cluster: &Cluster| cluster.has_rejoined),
        ]
    }
}

impl ClusterModel {
    fn size(&self) -> u8 {
        self.founders.max(self.final_voters)
    }

    fn config(&self, id: NodeId) -> NodeConfig {
        match self.misconfigured {
            Some((last_id, config)) if id <= last_id => config,
            _ => NodeConfig { founders: self.founders, known: self.size(), has_typo: false },
        }
    }

    fn probe(&self, cluster: &Cluster, from: NodeId, to: NodeId) -> PeerLogState {
        let mut response = cluster.probe(from, to);
        let config = self.config(from);
        if response.last_log.is_none() && from <= config.founders {
            response.founder_list = Some(config.first_entry().founder_list());
        }
        response
    }

    fn others(&self, id: NodeId) -> impl Iterator<Item = NodeId> {
        (1..=self.size()).filter(move |other| *other != id)
    }

    fn fault_actions(&self, cluster: &Cluster, id: NodeId, actions: &mut Vec<Action>) {
        if cluster.budget.wipes > 0 && self.may_wipe(cluster, id) {
            actions.push(Action::Wipe(id));
        }
        if cluster.budget.restarts > 0 {
            actions.push(Action::Restart(id));
        }
        if cluster.budget.delays == 0 {
            return;
        }
        for to in self.others(id) {
            if cluster.node(id).role != Role::Follower {
                actions.push(Action::Delay { from: id, to, is_probe_response: false });
            }
            if cluster.node(to).admission != AdmissionState::Admitted {
                actions.push(Action::Delay { from: id, to, is_probe_response: true });
            }
        }
    }

    /// The fault assumption: the nodes without data, including those that never had any, are not a majority. If a
    /// bootstrap requires all nodes, it is enough that one voter keeps its data.
    fn may_wipe(&self, cluster: &Cluster, id: NodeId) -> bool {
        // Without a membership change, the initial followers are interchangeable.
        let is_symmetric = self.founders == self.final_voters;
        if is_symmetric && id > 2 + self.budget.wipes - cluster.budget.wipes {
            return false;
        }
        let lacks_data =
            |other| other == id || cluster.node(other).is_wiped || cluster.node(other).log.length < 2;
        let Voters { old, new } = cluster.committed.voters();
        if self.bootstrap_requires_all {
            return !(1..=old.min(new)).all(lacks_data);
        }
        [old, new, self.size()].into_iter().all(|size| !is_majority(size, lacks_data))
    }

    /// Adds the decision for every subset of responding peers.
    fn admission_actions(&self, cluster: &Cluster, id: NodeId, actions: &mut Vec<Action>) {
        let node = cluster.node(id);
        if node.barrier.is_some() {
            return actions.push(Action::ConfirmBarrier(id));
        }
        if node.admission == AdmissionState::Admitted {
            return;
        }
        let config = self.config(id);
        let nodes = config.bootstrap_nodes(self.bootstrap_requires_all);
        let founder_list = node.log.first().unwrap_or(&config.first_entry()).founder_list();
        let local = LocalLogState {
            id: id.into(),
            state: node.admission,
            last_log: node.log.end(),
            term: node.term.into(),
            bootstrap: (id <= config.founders).then_some(&nodes),
            founder_list: Some(&founder_list),
        };
        // A node learns of other members from its log, or from the peer that reported a cluster.
        let knows_members = node.log.length > 1 || node.admission.has_lost_state();
        let probed = self.others(id).filter(|from| knows_members || *from <= config.known);
        let mut silent: PeerLogs = probed.map(|from| (from.into(), self.probe(cluster, from, id))).collect();
        let peers: Vec<u64> = silent.keys().copied().collect();
        let mut responses = PeerLogs::new();
        // Visits the subsets in Gray code order, in which each step moves one peer.
        for step in 1..=1_u32 << peers.len() {
            let decision = flaws::decide(self.flaw, &local, &responses);
            if decision != AdmissionDecision::Wait && !actions.contains(&Action::Decide(id, decision.clone()))
            {
                actions.push(Action::Decide(id, decision));
            }
            let Some(peer) = peers.get(step.trailing_zeros() as usize) else { break };
            match silent.remove_entry(peer) {
                Some(response) => responses.extend([response]),
                None => silent.extend(responses.remove_entry(peer)),
            }
        }
    }

    fn raft_actions(&self, cluster: &Cluster, id: NodeId, actions: &mut Vec<Action>) {
        let node = cluster.node(id);
        let voters = node.log.voters();
        if cluster.budget.campaigns > 0 && node.admission.may_campaign() {
            actions.push(Action::Campaign(id));
        }
        match node.role {
            Role::Follower => {}
            Role::Candidate { votes } => {
                let missing = self.others(id).filter(|to| voters.contains(*to) && !votes[usize::from(*to)]);
                actions.extend(missing.map(|to| Action::RequestVote { from: id, to }));
                if voters.is_quorum(|voter| votes[usize::from(voter)]) {
                    actions.push(Action::Lead(id));
                }
            }
            Role::Leader { matched, committed } => {
                for to in self.others(id) {
                    let first = matched[usize::from(to)].min(cluster.node(to).log.length).max(1) + 1;
                    actions.extend((first..=node.log.length).map(|length| Action::Append {
                        from: id,
                        to,
                        length,
                    }));
                }
                if cluster.budget.writes > 0 {
                    actions.push(Action::Write(id));
                }
                let is_membership_committed = node.log.prefix(committed).voters() == voters;
                if is_membership_committed && voters != Voters::uniform(self.final_voters) {
                    actions.push(Action::ChangeVoters(id));
                }
            }
        }
    }

    /// Returns `None` if the action has no effect.
    fn apply(&self, cluster: &mut Cluster, action: Action) -> Option<()> {
        match action {
            Action::Wipe(id) => {
                cluster.budget.wipes -= 1;
                cluster.end_probe(id);
                *cluster.node_mut(id) = Node { is_wiped: true, ..Node::empty() };
            }
            Action::Restart(id) => {
                cluster.budget.restarts -= 1;
                cluster.end_probe(id);
                if self.flaw == Some(Flaw::IgnoresRequiredLog) {
                    cluster.node_mut(id).required_log = None;
                }
                cluster.node_mut(id).restart();
            }
            Action::Decide(id, decision) => cluster.execute(id, decision)?,
            Action::ConfirmBarrier(id) => cluster.confirm_barrier(id)?,
            Action::Campaign(id) => self.campaign(cluster, id)?,
            Action::RequestVote { from, to } => self.deliver(cluster, from, to, *cluster.node(from))?,
            Action::Lead(id) => cluster.lead(id),
            Action::Write(id) => {
                cluster.budget.writes -= 1;
                let leader = cluster.node_mut(id);
                leader.append(leader.log.voters());
            }
            Action::ChangeVoters(id) => {
                let leader = cluster.node_mut(id);
                leader.append(Voters { old: leader.log.voters().new, new: self.final_voters });
            }
            Action::Append { from, to, length } => {
                let leader = *cluster.node(from);
                self.deliver(cluster, from, to, Node { log: leader.log.prefix(length), ..leader })?;
            }
            Action::Delay { from, to, is_probe_response } => {
                cluster.budget.delays -= 1;
                let sender = cluster.node(from).as_seen_by(to, is_probe_response);
                cluster.delayed = Some(Box::new(DelayedMessage { from, to, sender, is_probe_response }));
            }
            Action::DeliverDelayed => {
                let DelayedMessage { from, to, sender, .. } = *cluster.delayed.take()?;
                self.deliver(cluster, from, to, sender)?;
            }
        }
        Some(())
    }

    fn campaign(&self, cluster: &mut Cluster, id: NodeId) -> Option<()> {
        cluster.budget.campaigns -= 1;
        let node = cluster.node_mut(id);
        if node.admission == AdmissionState::Founding && node.term == 0 {
            node.log.push(self.config(id).first_entry());
        }
        node.follow(id, node.term + 1);
        node.role = Role::Candidate { votes: std::array::from_fn(|voter| voter == usize::from(id)) };
        node.log.voters().contains(id).then_some(())
    }

    /// Delivers a candidate's vote request or a leader's append, and the response.
    fn deliver(&self, cluster: &mut Cluster, from: NodeId, to: NodeId, sender: Node) -> Option<()> {
        let receiver = cluster.node_mut(to);
        if sender.term < receiver.term {
            return None;
        }
        let is_append = matches!(sender.role, Role::Leader { .. });
        // Raft compares only terms and indexes, so it would keep a different first entry.
        let diverges = is_append && receiver.log.first().is_some_and(|first| *first != sender.log[0]);
        if is_append {
            let checked_term = if self.flaw == Some(Flaw::SkipsTermCheck) { u8::MAX } else { sender.term };
            receiver.admission.check_leader(checked_term.into()).ok()?;
            if !receiver.log.starts_with(&sender.log) {
                receiver.log = sender.log;
            }
        } else {
            receiver.admission.check_candidate(sender.term.into(), sender.log.end()).ok()?;
            let has_voted = receiver.term == sender.term && receiver.voted_for != Some(from);
            if has_voted || sender.log.end() < receiver.log.end() {
                return None;
            }
        }
        receiver.follow(from, sender.term);
        cluster.is_safe &= !diverges;

        let current = cluster.node_mut(from);
        if current.term == sender.term {
            let to = usize::from(to);
            match &mut current.role {
                Role::Leader { matched, .. } if is_append => matched[to] = matched[to].max(sender.log.length),
                Role::Candidate { votes } if !is_append => votes[to] = true,
                _ => {}
            }
        }
        Some(())
    }
}

impl Cluster {
    fn node(&self, id: NodeId) -> &Node {
        &self.nodes[usize::from(id) - 1]
    }

    fn node_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[usize::from(id) - 1]
    }

    fn probe(&self, from: NodeId, to: NodeId) -> PeerLogState {
        match &self.delayed {
            Some(late) if late.is_probe_response && late.from == from && late.to == to => {
                late.sender.describe(to)
            }
            _ => self.node(from).describe(to),
        }
    }

    /// A response reaches only the probe that requested it.
    fn end_probe(&mut self, id: NodeId) {
        self.delayed.take_if(|delayed| delayed.is_probe_response && delayed.to == id);
    }

    fn execute(&mut self, id: NodeId, decision: AdmissionDecision) -> Option<()> {
        let node = self.node_mut(id);
        match decision {
            AdmissionDecision::Wait => return None,
            // Deferring only withholds votes, so safety must not depend on it.
            AdmissionDecision::Resume { .. } | AdmissionDecision::ResumeWithoutLeader { .. } => {
                node.admission = AdmissionState::Admitted;
            }
            AdmissionDecision::Bootstrap => node.admission = AdmissionState::Founding,
            AdmissionDecision::RecordLoss { required_log } => {
                node.admission = AdmissionState::LostState;
                node.required_log = required_log.or(node.required_log);
            }
            AdmissionDecision::CommitBarrier { leader } => self.request_barrier(id, leader as NodeId)?,
            AdmissionDecision::Rebuild { barrier, .. } => self.rebuild(id, barrier),
        }
        self.end_probe(id);
        Some(())
    }

    fn request_barrier(&mut self, id: NodeId, leader_id: NodeId) -> Option<()> {
        let term = self.probe(leader_id, id).term as u8;
        let leader = self.node_mut(leader_id);
        let Role::Leader { .. } = leader.role else { return None };
        let barrier = PendingBarrier { leader: leader_id, term, index: leader.log.length };
        leader.append(leader.log.voters());
        self.node_mut(id).barrier = Some(barrier);
        Some(())
    }

    fn confirm_barrier(&mut self, id: NodeId) -> Option<()> {
        let PendingBarrier { leader, term, index } = self.node_mut(id).barrier.take()?;
        if matches!(self.node(leader).role, Role::Leader { committed, .. } if committed <= index) {
            return None;
        }
        let before = PeerLogState { term: term.into(), ..PeerLogState::default() };
        if let Some(barrier) = confirm_barrier(&before, index.into(), &self.node(leader).describe(id)) {
            self.rebuild(id, barrier);
        }
        Some(())
    }

    fn rebuild(&mut self, id: NodeId, barrier: Barrier) {
        let node = self.node_mut(id);
        node.required_log = Some(barrier.entry);
        node.admission = AdmissionState::Rebuilding(barrier);
    }

    fn advance_admission(&mut self, id: NodeId) {
        let may_restart = self.budget.restarts > 0;
        let node = self.node_mut(id);
        node.admission = node.admission.advance(node.log.end(), node.term.into());
        // Only a restart reads the file, so this merges equivalent states.
        if !may_restart {
            node.required_log = None;
        }
        if node.admission == AdmissionState::Admitted && node.log.length >= 2 {
            self.has_rejoined |= std::mem::take(&mut node.is_wiped);
        }
    }

    fn lead(&mut self, id: NodeId) {
        let Node { term, log, .. } = *self.node(id);
        self.is_safe &= self.terms_with_leader & (1 << term) == 0;
        self.is_safe &= term < self.commit_term || log.starts_with(&self.committed);
        self.terms_with_leader |= 1 << term;
        let node = self.node_mut(id);
        node.role = Role::Leader { matched: [0; MAX_NODES + 1], committed: 0 };
        node.append(log.voters());
    }

    fn commit(&mut self, id: NodeId) {
        let Node { role: Role::Leader { matched, committed }, term, log, .. } = *self.node(id) else {
            return;
        };
        let is_committed = |length: &u8| {
            let has_entry = |voter| voter == id || matched[usize::from(voter)] >= *length;
            log[usize::from(*length) - 1].term == term && log.voters().is_quorum(has_entry)
        };
        let Some(length) = (committed + 1..=log.length).rfind(is_committed) else { return };
        self.node_mut(id).role = Role::Leader { matched, committed: length };
        let log = log.prefix(length);
        if !self.committed.starts_with(&log) {
            self.is_safe &= log.starts_with(&self.committed);
            self.committed = log;
            self.commit_term = term;
        }
    }
}
