//! Adapts the specification and the history to the todc-utils checker.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use todc_utils::linearizability::history::{Action as Event, History};
use todc_utils::specifications::Specification;

use super::instance::{Action, Answer, Registered, step};
use super::simplify::{Ending, Told};

/// The number of steps that the search may still try. This bounds its memory, since every step is cached.
pub type Budget = Rc<Cell<u64>>;

pub struct Instance;

/// The model state between two operations.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Moment {
    instance: Option<Registered>,
    /// The number of pending operations of each kind that have taken effect.
    happened: Vec<u16>,
    /// Set once all completed operations are linearized. Operations still pending then never take effect.
    over: bool,
}

#[derive(Debug, Clone)]
pub struct Step {
    what: What,
    budget: Budget,
}

#[derive(Debug, Clone)]
enum What {
    Answered(Action, Answer),
    Seen(Action),
    /// An indeterminate operation. Those of one kind are interchangeable, so only invocation order is tried.
    Open {
        action: Action,
        kind: usize,
        place: u16,
    },
    End,
}

impl Specification for Instance {
    type State = Moment;
    type Operation = Step;

    fn init() -> Moment {
        Moment { instance: None, happened: Vec::new(), over: false }
    }

    fn apply(step: &Step, moment: &Moment) -> (bool, Moment) {
        let left = step.budget.get();
        step.budget.set(left.saturating_sub(1));
        // Once the budget is exhausted, reject every step so that the search terminates quickly.
        let next = if left == 0 { None } else { step.what.next(moment) };
        match next {
            Some(next) => (true, next),
            None => (false, moment.clone()),
        }
    }
}

impl What {
    /// Returns the state after this step, or `None` if the step is not valid in `state`.
    fn next(&self, moment: &Moment) -> Option<Moment> {
        match self {
            What::Answered(action, answer) => {
                let (right, instance) = step(moment.instance, *action);
                (right == *answer).then(|| Moment { instance, ..moment.clone() })
            }
            What::Seen(action) => {
                let (_, instance) = step(moment.instance, *action);
                Some(Moment { instance, ..moment.clone() })
            }
            What::Open { action, kind, place } => open(moment, *action, *kind, *place),
            What::End => Some(Moment { over: true, ..moment.clone() }),
        }
    }
}

fn open(moment: &Moment, action: Action, kind: usize, place: u16) -> Option<Moment> {
    let mut next = moment.clone();
    if moment.over {
        return Some(next);
    }
    next.happened.resize(next.happened.len().max(kind + 1), 0);
    next.instance = step(moment.instance, action).1;
    // Prune steps that have no effect.
    let changes = next.instance != moment.instance;
    let in_order = next.happened[kind] == place;
    next.happened[kind] += 1;
    (changes && in_order).then_some(next)
}

/// Builds the checker's history. `simplified` must be sorted by invocation time.
pub fn history(simplified: &[Told], budget: &Budget) -> History<Step> {
    let mut events = Vec::new();
    let mut last = Duration::ZERO;
    let mut kinds: Vec<(Action, u16)> = Vec::new();
    for (process, simplified) in simplified.iter().enumerate() {
        let (what, end) = match simplified.ending {
            Ending::Answered(answer, returned) => (What::Answered(simplified.action, answer), Some(returned)),
            Ending::Seen(seen) => (What::Seen(simplified.action), Some(seen)),
            Ending::Open => (next_open(&mut kinds, simplified.action), None),
        };
        last = last.max(simplified.invoked).max(end.unwrap_or_default());
        events.push((simplified.invoked, process, what, end));
    }
    in_order(events, last, budget)
}

fn next_open(kinds: &mut Vec<(Action, u16)>, action: Action) -> What {
    let kind = kinds.iter().position(|(other, _)| *other == action).unwrap_or_else(|| {
        kinds.push((action, 0));
        kinds.len() - 1
    });
    let place = kinds[kind].1;
    kinds[kind].1 += 1;
    What::Open { action, kind, place }
}

/// Sorts invocations and responses by time. On a tie the invocation comes first, which makes the two
/// operations concurrent.
fn in_order(
    operations: Vec<(Duration, usize, What, Option<Duration>)>,
    last: Duration,
    budget: &Budget,
) -> History<Step> {
    const REQUEST: u8 = 0;
    const ANSWER: u8 = 1;
    const END_REQUEST: u8 = 2;
    const END_ANSWER: u8 = 3;
    const NEVER: u8 = 4;
    let mut events = Vec::new();
    let end_process = operations.len();
    for (invoked, process, what, end) in operations {
        let step = Step { what, budget: budget.clone() };
        events.push((invoked, REQUEST, process, Event::Call(step.clone())));
        let answered = end.map_or((last, NEVER), |end| (end, ANSWER));
        events.push((answered.0, answered.1, process, Event::Response(step)));
    }
    let end = Step { what: What::End, budget: budget.clone() };
    events.push((last, END_REQUEST, end_process, Event::Call(end.clone())));
    events.push((last, END_ANSWER, end_process, Event::Response(end)));
    events.sort_by_key(|(time, rank, process, _)| (*time, *rank, *process));
    History::from_actions(events.into_iter().map(|(_, _, process, event)| (process, event)).collect())
}
