//! Counts the operations and their outcomes.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::chaos::trial::format_count;
use crate::linearizability::{InstanceAction, Operation, OperationResponse, Outcome};

#[derive(Default)]
pub struct OperationStats {
    outcomes: BTreeMap<&'static str, [u64; OUTCOME_LABELS.len()]>,
    operations: u64,
    instances: u64,
    max_history_len: usize,
    check_time: Duration,
}

/// Outcome labels, indexed by [`outcome_index`].
const OUTCOME_LABELS: [&str; 4] = ["done", "not found", "unknown", "not sent"];

impl OperationStats {
    /// Records an instance's checked history and how long the check took.
    pub fn record_history(&mut self, operations: &[Operation], elapsed: Duration) {
        self.instances += 1;
        self.operations += operations.len() as u64;
        self.max_history_len = self.max_history_len.max(operations.len());
        self.check_time += elapsed;
        for operation in operations {
            let counts = self.outcomes.entry(action_name(operation.action)).or_default();
            counts[outcome_index(operation.outcome)] += 1;
        }
    }
}

fn action_name(action: InstanceAction) -> &'static str {
    match action {
        InstanceAction::Register(_) => "register",
        InstanceAction::Renew => "renew",
        InstanceAction::Cancel => "cancel",
        InstanceAction::SetOverride(_) => "set override",
        InstanceAction::RemoveOverride(_) => "remove override",
        InstanceAction::Read => "linearizable read",
    }
}

fn outcome_index(outcome: Outcome) -> usize {
    match outcome {
        Outcome::Completed(OperationResponse::Done | OperationResponse::Found(_)) => 0,
        Outcome::Completed(OperationResponse::NotFound) => 1,
        Outcome::Unknown => 2,
        Outcome::NotSent => 3,
    }
}

impl fmt::Display for OperationStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (operations, instances) = (format_count(self.operations), format_count(self.instances));
        write!(f, "{operations} operations on {instances} instances")?;
        write!(f, ", {} at most on one", format_count(self.max_history_len as u64))?;
        write!(f, "; all linearizable, checked in {:.1} s", self.check_time.as_secs_f64())?;
        for (action, counts) in &self.outcomes {
            write!(f, "; {action}")?;
            for (label, count) in OUTCOME_LABELS.iter().zip(counts).filter(|(_, count)| **count > 0) {
                write!(f, " {} {label}", format_count(*count))?;
            }
        }
        Ok(())
    }
}
