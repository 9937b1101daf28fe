//! Simplifies a history without changing the check's result. Indeterminate operations dominate the search
//! cost, because each may take effect at any time or never, so this reduces the number of distinct ones.

use std::collections::HashMap;
use std::time::Duration;

use super::instance::{Action, Answer, Version};
use super::operation::{Operation, Outcome};

/// Stands in for every version that no read returned.
const UNSEEN: Version = Version(u64::MAX);

#[derive(Debug, Clone, Copy)]
pub struct Told {
    pub action: Action,
    pub invoked: Duration,
    pub ending: Ending,
}

#[derive(Debug, Clone, Copy)]
pub enum Ending {
    Answered(Answer, Duration),
    /// A read observed the operation's effect, so it took effect before this time.
    Seen(Duration),
    /// The operation may take effect at any time, or never.
    Open,
}

/// Drops operations that have no effect and constrain nothing, and sorts the rest by invocation time.
pub fn simplified(operations: &[Operation]) -> Vec<Told> {
    let seen = first_seen(operations);
    let mut simplified_operations: Vec<Told> =
        operations.iter().filter_map(|operation| simplify(operation, &seen)).collect();
    simplified_operations.sort_by_key(|simplified_operations| simplified_operations.invoked);
    simplified_operations
}

/// Returns the time at which a read first returned each version.
fn first_seen(operations: &[Operation]) -> HashMap<Version, Duration> {
    let mut seen = HashMap::new();
    for operation in operations {
        if let Some(Answer::Shown(registered)) = operation.answer() {
            let first = seen.entry(registered.version).or_insert(operation.returned);
            *first = operation.returned.min(*first);
        }
    }
    seen
}

fn simplify(operation: &Operation, seen: &HashMap<Version, Duration>) -> Option<Told> {
    let Operation { action, invoked, returned, outcome } = *operation;
    let simplified_operations = |action, ending| Some(Told { action, invoked, ending });
    match (outcome, action) {
        (Outcome::NotSent, _) => None,
        (Outcome::Answered(answer), action) => {
            simplified_operations(action, Ending::Answered(answer, returned))
        }
        (Outcome::Unknown, Action::Read | Action::Renew) => None,
        (Outcome::Unknown, Action::Register(version)) => match seen.get(&version) {
            // A version that was read before it was sent is a violation, which the search will detect.
            Some(first) => simplified_operations(action, Ending::Seen(invoked.max(*first))),
            None => simplified_operations(Action::Register(UNSEEN), Ending::Open),
        },
        (Outcome::Unknown, action) => simplified_operations(action, Ending::Open),
    }
}
