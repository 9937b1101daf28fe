//! Limits how much history one application can produce, so that a crash loop does not evict the rest.
//!
//! Each application has an allowance per hour of log time that grows with its size. Beyond it, similar events within a
//! ten-minute window become one event with a count. The decisions depend only on the events that were stored, so a
//! restarted node, which [counts](Collapser::count) those again, continues exactly like its peers.

use std::collections::BTreeMap;
use std::mem::take;

use foldhash::HashMap;

use super::kinds::EventClass;
use super::message::{Event, Repeats};

pub(super) const WINDOW_MS: i64 = 600_000;
const HOUR_MS: i64 = 3_600_000;
pub(super) const DAY_MS: i64 = 24 * HOUR_MS;
/// Beyond this many events in a day, an application's size no longer raises its allowance.
const MAX_SCALED_EVENTS_PER_DAY: u64 = 10_000;
const MAX_REPEAT_IDS: usize = 5;
/// Reaching either limit starts over, which only collapses less.
const MAX_OPEN_REPEATS: usize = 5000;
const MAX_TRACKED_ALLOWANCES: usize = 100_000;

impl EventClass {
    fn of(event: &Event) -> Self {
        if event.reason.is_empty() { event.kind().class() } else { Self::Action }
    }

    /// A deployment takes about four events per instance. Some clients register again with every heartbeat.
    fn hourly_allowance(self, instances: u64) -> u64 {
        if self == Self::Reregistration { 10 + instances } else { 100 + 12 * instances }
    }
}

#[derive(Debug, Default)]
struct Usage {
    hour: i64,
    in_hour: u64,
    in_day: u64,
    /// The application's largest size in this hour.
    instances: u32,
}

/// What the events of one row of repeats have in common.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RepeatKey {
    app: String,
    kind: i32,
    who: String,
    /// The resulting status, or the action.
    result: String,
    alert: String,
    node_id: Option<u64>,
    version: String,
}

fn repeat_key(event: &Event) -> RepeatKey {
    let result = event.diff.as_ref().map_or(&event.action, |diff| &diff.new_status);
    let alert = event.alert.as_ref().map(|alert| alert.key.clone()).unwrap_or_default();
    RepeatKey {
        app: event.app.clone(),
        kind: event.kind,
        who: event.who.clone(),
        result: result.clone(),
        alert,
        node_id: event.node_id,
        version: event.version.clone(),
    }
}

fn instances(event: &Event) -> u32 {
    event.before.iter().chain(&event.after).map(|counts| counts.registered).max().unwrap_or(0)
}

#[derive(Debug, Default)]
pub(super) struct Collapser {
    day: i64,
    usage: HashMap<(String, EventClass), Usage>,
    /// All of one window.
    open: BTreeMap<RepeatKey, Event>,
}

impl Collapser {
    pub(super) fn with_open_repeats(repeats: Vec<Event>) -> Self {
        Self { open: repeats.into_iter().map(|it| (repeat_key(&it), it)).collect(), ..Self::default() }
    }

    pub(super) fn open_repeats(&self) -> Vec<Event> {
        self.open.values().cloned().collect()
    }

    /// Passes the events that are now final to `store`. Repeats are final when their window has passed, so they follow
    /// newer events of that window, but precede all events of later ones.
    pub(super) fn push(&mut self, event: Event, mut store: impl FnMut(&Event)) {
        let window = |event: &Event| event.at_ms.div_euclid(WINDOW_MS);
        let is_over = self.open.values().next().is_some_and(|open| window(open) != window(&event));
        if is_over || self.open.len() >= MAX_OPEN_REPEATS {
            take(&mut self.open).values().for_each(&mut store);
        }
        let (class, size) = (EventClass::of(&event), instances(&event));
        let usage = self.usage(&event);
        let size = if usage.in_day < MAX_SCALED_EVENTS_PER_DAY { usage.instances.max(size) } else { 0 };
        if usage.in_hour < class.hourly_allowance(size.into()) {
            self.count(&event);
            store(&event);
        } else {
            self.collapse(event);
        }
    }

    /// Charges a stored event to its allowance.
    pub(super) fn count(&mut self, event: &Event) {
        if event.repeats.is_none() {
            let usage = self.usage(event);
            usage.in_hour += 1;
            usage.in_day += 1;
            usage.instances = usage.instances.max(instances(event));
        }
    }

    fn usage(&mut self, event: &Event) -> &mut Usage {
        let (day, hour) = (event.at_ms.div_euclid(DAY_MS), event.at_ms.div_euclid(HOUR_MS));
        if day != self.day || self.usage.len() >= MAX_TRACKED_ALLOWANCES {
            (self.day, self.usage) = (day, HashMap::default());
        }
        let usage = self.usage.entry((event.app.clone(), EventClass::of(event))).or_default();
        if usage.hour != hour {
            *usage = Usage { hour, in_day: usage.in_day, ..Usage::default() };
        }
        usage
    }

    fn collapse(&mut self, mut event: Event) {
        let key = repeat_key(&event);
        let first = || Repeats { first_ms: event.at_ms, min_up: u32::MAX, ..Repeats::default() };
        let mut repeats = self.open.remove(&key).and_then(|it| it.repeats).unwrap_or_else(first);
        repeats.count += 1;
        // The timeline spreads this range over all repeats, so it must not include what other events have changed.
        if let Some((before, after)) = event.before.zip(event.after)
            && before.up != after.up
        {
            repeats.min_up = repeats.min_up.min(before.up).min(after.up);
            repeats.max_up = repeats.max_up.max(before.up).max(after.up);
        }
        if !event.id.is_empty() && !repeats.ids.contains(&event.id) {
            if repeats.ids.len() < MAX_REPEAT_IDS {
                repeats.ids.push(event.id.clone());
            } else {
                repeats.has_more_ids = true;
            }
        }
        event.repeats = Some(repeats);
        self.open.insert(key, event);
    }
}
