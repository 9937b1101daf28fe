//! Checks the history of a single instance for linearizability.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use todc_utils::linearizability::WGLChecker;

use super::operation::{Operation, Outcome};
use super::search::{Instance, history};
use super::simplify::simplified;

/// Memory limit for one search. Reaching it takes a few seconds.
const MEMORY_BYTES: u64 = 512 << 20;
/// Fixed cost of a cached state, in addition to one byte per invocation and response.
const OVERHEAD_BYTES: u64 = 160;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Linearizable,
    NotLinearizable,
    /// The search hit its memory limit; the history is too long to check.
    GaveUp,
}

/// Checks the complete history of one instance, which must not exist initially.
pub fn check(operations: &[Operation]) -> Verdict {
    check_within(MEMORY_BYTES, operations)
}

/// Like [`check`], with a custom memory limit.
pub fn check_within(memory_bytes: u64, operations: &[Operation]) -> Verdict {
    let simplified_operations = simplified(operations);
    let entries = 2 * (simplified_operations.len() as u64 + 1);
    let budget = Rc::new(Cell::new(memory_bytes / (entries + OVERHEAD_BYTES)));
    if WGLChecker::<Instance>::is_linearizable(history(&simplified_operations, &budget)) {
        Verdict::Linearizable
    } else if budget.get() == 0 {
        Verdict::GaveUp
    } else {
        Verdict::NotLinearizable
    }
}

/// Returns the index of the first operation whose response has no valid linearization, or `None` if the
/// history is linearizable or the search is inconclusive.
pub fn first_unexplained(operations: &[Operation]) -> Option<usize> {
    let mut answered: Vec<usize> =
        (0..operations.len()).filter(|place| operations[*place].answer().is_some()).collect();
    answered.sort_by_key(|place| operations[*place].returned);
    // Linearizability is prefix-closed, so binary search finds the first failing prefix.
    let explained =
        |place: &usize| check(&until(operations, operations[*place].returned)) == Verdict::Linearizable;
    let first = *answered.get(answered.partition_point(explained))?;
    let verdict = check(&until(operations, operations[first].returned));
    (verdict == Verdict::NotLinearizable).then_some(first)
}

/// Returns the history as of `time`, with operations still in flight marked as unknown.
fn until(operations: &[Operation], time: Duration) -> Vec<Operation> {
    let begun = operations.iter().filter(|operation| operation.invoked <= time);
    begun
        .map(|operation| {
            if operation.returned > time && operation.outcome != Outcome::NotSent {
                Operation { outcome: Outcome::Unknown, ..*operation }
            } else {
                *operation
            }
        })
        .collect()
}
