//! Adapts the specification and the history to the todc-utils checker.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use todc_utils::linearizability::history::{Action as Event, History};
use todc_utils::specifications::Specification;

use super::check::{Completion, SimplifiedOperation};
use super::instance::{InstanceAction, InstanceState, OperationResponse, step};

/// The number of steps that the search may still try. This bounds its memory, since every step is cached.
pub type StepBudget = Rc<Cell<u64>>;

pub struct InstanceSpec;

/// The model state between two operations.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ModelState {
    instance: Option<InstanceState>,
    /// The number of pending operations of each kind that have taken effect.
    applied: Vec<u16>,
    /// Set once all completed operations are linearized. Operations still pending then never take effect.
    finished: bool,
}

#[derive(Debug, Clone)]
pub struct SearchStep {
    kind: StepKind,
    budget: StepBudget,
}

#[derive(Debug, Clone)]
enum StepKind {
    Completed(InstanceAction, OperationResponse),
    Observed(InstanceAction),
    /// An indeterminate operation. Those of one kind are interchangeable, so only invocation order is tried.
    Pending {
        action: InstanceAction,
        kind_index: usize,
        ordinal: u16,
    },
    End,
}

impl Specification for InstanceSpec {
    type State = ModelState;
    type Operation = SearchStep;

    fn init() -> ModelState {
        ModelState { instance: None, applied: Vec::new(), finished: false }
    }

    fn apply(step: &SearchStep, state: &ModelState) -> (bool, ModelState) {
        let remaining = step.budget.get();
        step.budget.set(remaining.saturating_sub(1));
        // Once the budget is exhausted, reject every step so that the search terminates quickly.
        let next = if remaining == 0 { None } else { step.kind.next(state) };
        match next {
            Some(next) => (true, next),
            None => (false, state.clone()),
        }
    }
}

impl StepKind {
    /// Returns the state after this step, or `None` if the step is not valid in `state`.
    fn next(&self, state: &ModelState) -> Option<ModelState> {
        match self {
            StepKind::Completed(action, response) => {
                let (expected, instance) = step(state.instance, *action);
                (expected == *response).then(|| ModelState { instance, ..state.clone() })
            }
            StepKind::Observed(action) => {
                let (_, instance) = step(state.instance, *action);
                Some(ModelState { instance, ..state.clone() })
            }
            StepKind::Pending { action, kind_index, ordinal } => {
                apply_pending(state, *action, *kind_index, *ordinal)
            }
            StepKind::End => Some(ModelState { finished: true, ..state.clone() }),
        }
    }
}

fn apply_pending(
    state: &ModelState,
    action: InstanceAction,
    kind_index: usize,
    ordinal: u16,
) -> Option<ModelState> {
    let mut next = state.clone();
    if state.finished {
        return Some(next);
    }
    next.applied.resize(next.applied.len().max(kind_index + 1), 0);
    next.instance = step(state.instance, action).1;
    // Prune steps that have no effect.
    let has_effect = next.instance != state.instance;
    let in_order = next.applied[kind_index] == ordinal;
    next.applied[kind_index] += 1;
    (has_effect && in_order).then_some(next)
}

/// Builds the checker's history. `simplified` must be sorted by invocation time.
pub fn history(simplified: &[SimplifiedOperation], budget: &StepBudget) -> History<SearchStep> {
    let mut events = Vec::new();
    let mut last = Duration::ZERO;
    let mut kinds: Vec<(InstanceAction, u16)> = Vec::new();
    for (process, simplified) in simplified.iter().enumerate() {
        let (kind, end) = match simplified.completion {
            Completion::Completed(response, returned) => {
                (StepKind::Completed(simplified.action, response), Some(returned))
            }
            Completion::Observed(observed_at) => (StepKind::Observed(simplified.action), Some(observed_at)),
            Completion::Pending => (next_pending(&mut kinds, simplified.action), None),
        };
        last = last.max(simplified.invoked).max(end.unwrap_or_default());
        events.push((simplified.invoked, process, kind, end));
    }
    sort_events(events, last, budget)
}

fn next_pending(kinds: &mut Vec<(InstanceAction, u16)>, action: InstanceAction) -> StepKind {
    let kind_index = kinds.iter().position(|(other, _)| *other == action).unwrap_or_else(|| {
        kinds.push((action, 0));
        kinds.len() - 1
    });
    let ordinal = kinds[kind_index].1;
    kinds[kind_index].1 += 1;
    StepKind::Pending { action, kind_index, ordinal }
}

/// Sorts invocations and responses by time. On a tie the invocation comes first, which makes the two
/// operations concurrent.
fn sort_events(
    operations: Vec<(Duration, usize, StepKind, Option<Duration>)>,
    last: Duration,
    budget: &StepBudget,
) -> History<SearchStep> {
    const INVOCATION: u8 = 0;
    const RESPONSE: u8 = 1;
    const END_INVOCATION: u8 = 2;
    const END_RESPONSE: u8 = 3;
    const NEVER: u8 = 4;
    let mut events = Vec::new();
    let end_process = operations.len();
    for (invoked, process, kind, end) in operations {
        let step = SearchStep { kind, budget: budget.clone() };
        events.push((invoked, INVOCATION, process, Event::Call(step.clone())));
        let returned = end.map_or((last, NEVER), |end| (end, RESPONSE));
        events.push((returned.0, returned.1, process, Event::Response(step)));
    }
    let end = SearchStep { kind: StepKind::End, budget: budget.clone() };
    events.push((last, END_INVOCATION, end_process, Event::Call(end.clone())));
    events.push((last, END_RESPONSE, end_process, Event::Response(end)));
    events.sort_by_key(|(time, rank, process, _)| (*time, *rank, *process));
    History::from_actions(events.into_iter().map(|(_, _, process, event)| (process, event)).collect())
}
