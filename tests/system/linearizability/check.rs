//! Checks the history of a single instance for linearizability.
//!
//! Simplifies a history without changing the check's result. Indeterminate operations dominate the search
//! cost, because each may take effect at any time or never, so this reduces the number of distinct ones.

use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use todc_utils::linearizability::WGLChecker;

use super::instance::{InstanceAction, Operation, OperationResponse, Outcome, Version};
use super::search::{InstanceSpec, history};

/// Memory limit for one search. Reaching it takes a few seconds.
const MAX_MEMORY_BYTES: u64 = 512 << 20;
/// Fixed cost of a cached state, in addition to one byte per invocation and response.
const STATE_OVERHEAD_BYTES: u64 = 160;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckResult {
    Linearizable,
    NotLinearizable,
    /// The search hit its memory limit; the history is too long to check.
    Inconclusive,
}

/// Checks the complete history of one instance, which must not exist initially.
pub fn check(operations: &[Operation]) -> CheckResult {
    check_with_memory_limit(MAX_MEMORY_BYTES, operations)
}

/// Like [`check`], with a custom memory limit.
pub fn check_with_memory_limit(memory_bytes: u64, operations: &[Operation]) -> CheckResult {
    let simplified_operations = simplify_history(operations);
    let entries = 2 * (simplified_operations.len() as u64 + 1);
    let budget = Rc::new(Cell::new(memory_bytes / (entries + STATE_OVERHEAD_BYTES)));
    if WGLChecker::<InstanceSpec>::is_linearizable(history(&simplified_operations, &budget)) {
        CheckResult::Linearizable
    } else if budget.get() == 0 {
        CheckResult::Inconclusive
    } else {
        CheckResult::NotLinearizable
    }
}

/// Returns the index of the first operation whose response has no valid linearization, or `None` if the
/// history is linearizable or the search is inconclusive.
pub fn first_violation(operations: &[Operation]) -> Option<usize> {
    let mut completed: Vec<usize> =
        (0..operations.len()).filter(|index| operations[*index].response().is_some()).collect();
    completed.sort_by_key(|index| operations[*index].returned);
    // Linearizability is prefix-closed, so binary search finds the first failing prefix.
    let is_linearizable = |index: &usize| {
        check(&history_at(operations, operations[*index].returned)) == CheckResult::Linearizable
    };
    let first = *completed.get(completed.partition_point(is_linearizable))?;
    let result = check(&history_at(operations, operations[first].returned));
    (result == CheckResult::NotLinearizable).then_some(first)
}

/// Returns the history as of `time`, with operations still in flight marked as unknown.
fn history_at(operations: &[Operation], time: Duration) -> Vec<Operation> {
    let invoked = operations.iter().filter(|operation| operation.invoked <= time);
    invoked
        .map(|operation| {
            if operation.returned > time && operation.outcome != Outcome::NotSent {
                Operation { outcome: Outcome::Unknown, ..*operation }
            } else {
                *operation
            }
        })
        .collect()
}

/// Stands in for every version that no read returned.
const UNOBSERVED_VERSION: Version = Version(u64::MAX);

#[derive(Debug, Clone, Copy)]
pub struct SimplifiedOperation {
    pub action: InstanceAction,
    pub invoked: Duration,
    pub completion: Completion,
}

#[derive(Debug, Clone, Copy)]
pub enum Completion {
    Completed(OperationResponse, Duration),
    /// A read observed the operation's effect, so it took effect before this time.
    Observed(Duration),
    /// The operation may take effect at any time, or never.
    Pending,
}

/// Drops operations that have no effect and constrain nothing, and sorts the rest by invocation time.
pub fn simplify_history(operations: &[Operation]) -> Vec<SimplifiedOperation> {
    let observed = first_observed(operations);
    let mut simplified: Vec<SimplifiedOperation> =
        operations.iter().filter_map(|operation| simplify(operation, &observed)).collect();
    simplified.sort_by_key(|simplified| simplified.invoked);
    simplified
}

/// Returns the time at which a read first returned each version.
fn first_observed(operations: &[Operation]) -> HashMap<Version, Duration> {
    let mut observed = HashMap::new();
    for operation in operations {
        if let Some(OperationResponse::Found(registered)) = operation.response() {
            let first = observed.entry(registered.version).or_insert(operation.returned);
            *first = operation.returned.min(*first);
        }
    }
    observed
}

fn simplify(operation: &Operation, observed: &HashMap<Version, Duration>) -> Option<SimplifiedOperation> {
    let Operation { action, invoked, returned, outcome } = *operation;
    let build = |action, completion| Some(SimplifiedOperation { action, invoked, completion });
    match (outcome, action) {
        (Outcome::NotSent, _) => None,
        (Outcome::Completed(response), action) => build(action, Completion::Completed(response, returned)),
        (Outcome::Unknown, InstanceAction::Read | InstanceAction::Renew) => None,
        (Outcome::Unknown, InstanceAction::Register(version)) => match observed.get(&version) {
            // A version that was read before it was sent is a violation, which the search will detect.
            Some(first) => build(action, Completion::Observed(invoked.max(*first))),
            None => build(InstanceAction::Register(UNOBSERVED_VERSION), Completion::Pending),
        },
        (Outcome::Unknown, action) => build(action, Completion::Pending),
    }
}
