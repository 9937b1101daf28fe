//! `/api/applications/{app}/timeline`: an application's instance counts over a period, rebuilt from its events.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use rs_registry_api::changes::{Timeline, TimelineBucket, TimelineVersion};
use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::AppName;
use rs_registry_core::view::{AppView, View};

use super::changes::{MAX_LIMIT, RowBuilder, api_gaps, parse_time};
use super::instance_list::QueryError;
use crate::alerting::scan::ScannedInstance;
use crate::history::message::{Event, EventKind, Gap, InstanceCounts};
use crate::history::{EventRange, HistoryReader, TimelineRole};
use crate::leases::timeline::HealthClock;

const BUCKETS: i64 = 180;
const DEFAULT_PERIOD_MS: i64 = 3_600_000;

/// Parses `since` and `until`.
pub(crate) fn timeline_period(
    parameters: impl IntoIterator<Item = (String, String)>,
    now_ms: i64,
) -> Result<Range<i64>, QueryError> {
    let (mut since_ms, mut until_ms) = (None, now_ms);
    for (name, value) in parameters {
        match name.as_str() {
            "since" => since_ms = Some(parse_time("since", &value, now_ms)?),
            "until" => until_ms = parse_time("until", &value, now_ms)?.clamp(0, now_ms),
            _ => return Err(QueryError::UnknownParameter { name, known: "since or until" }),
        }
    }
    let period = since_ms.unwrap_or(until_ms - DEFAULT_PERIOD_MS).max(0)..until_ms;
    if period.is_empty() {
        return Err(QueryError::InvalidValue { name: "since", wanted: "earlier than until and now" });
    }
    Ok(period)
}

/// The application as it is now, which the events lead up to.
#[derive(Debug, Default)]
pub(crate) struct CurrentInstances {
    counts: InstanceCounts,
    /// The last heartbeat of each overdue instance from an older storage format, which has no event for that.
    overdue_since_ms: Vec<i64>,
    /// Each instance's version and registration time.
    versions: Vec<(String, i64)>,
}

impl CurrentInstances {
    pub(crate) fn new(app: &AppName, view: &View, clock: HealthClock) -> Self {
        let mut current = Self::default();
        for named in view.application(app.as_str()).into_iter().flat_map(AppView::named_instances) {
            let it = ScannedInstance::new(named, clock);
            current.counts.registered += 1;
            let is_unrecorded = it.health == InstanceHealth::Overdue && it.instance.is_overdue().is_none();
            current.counts.up += u32::from(it.health == InstanceHealth::Up || is_unrecorded);
            current.overdue_since_ms.extend(is_unrecorded.then(|| it.changed_ms()));
            let registered_ms = it.registration().lease.registered_ms;
            current.versions.extend(it.version().map(|version| (version.to_owned(), registered_ms)));
        }
        current
    }
}

/// A change of the counts. Those of an instance that stopped renewing are corrected by `unresponsive`.
#[derive(Debug, Clone, Copy)]
struct Step {
    at_ms: i64,
    counts: Option<InstanceCounts>,
    unresponsive: i64,
}

/// `history` is `None` if it is disabled.
pub(crate) fn timeline(
    app: &AppName,
    period: Range<i64>,
    current: &CurrentInstances,
    history: Option<HistoryReader>,
    now_ms: i64,
) -> Timeline {
    // Whole seconds, so that the buckets stay in place while the period moves.
    let bucket_ms = ((period.end - period.start - 1) / (BUCKETS * 1000) + 1) * 1000;
    let from_ms = period.start - period.start % bucket_ms;
    let buckets = vec![None; usize::try_from((period.end - from_ms) / bucket_ms + 1).unwrap_or(0)];
    let empty = Timeline { app: app.to_string(), now_ms, from_ms, bucket_ms, buckets, ..Timeline::default() };
    let Some(mut history) = history else {
        return Timeline { since_ms: now_ms, is_disabled: true, ..empty };
    };
    // Later events are read too: they lead to the current counts, and an expiry reveals an earlier failure.
    let (mut events, mut marks, mut has_more_marks) = (Vec::new(), RowBuilder::new(MAX_LIMIT), false);
    history.read(EventRange { app: Some(app.as_str()), since_ms: from_ms, ..EventRange::ALL }, |event| {
        if is_mark(&event) && event.first_ms() <= period.end && !has_more_marks {
            has_more_marks = !marks.add(&event, false);
        }
        events.extend(CountChange::new(event));
        ControlFlow::Continue(())
    });
    events.reverse();
    let mut timeline = Timeline {
        since_ms: history.first_ms(),
        marks: marks.finish(),
        has_more_marks,
        gaps: api_gaps(history.gaps(from_ms, period.end)),
        ..empty
    };
    fill_buckets(&mut timeline, &events, current, &history.gaps(from_ms, now_ms));
    timeline.versions = versions(&timeline, &events, current, period.end);
    timeline
}

fn is_mark(event: &Event) -> bool {
    match event.kind().timeline_role() {
        // A registration also sets and clears overrides.
        TimelineRole::Mark => !event.diff.as_ref().is_some_and(|diff| diff.is_reregistration),
        TimelineRole::MarkWithReason => !event.reason.is_empty(),
    }
}

/// What the timeline needs of an instance's event.
#[derive(Debug)]
struct CountChange {
    at_ms: i64,
    before: InstanceCounts,
    after: InstanceCounts,
    /// If a healthy instance became overdue, crashed or expired, its last heartbeat.
    failed_ms: Option<i64>,
    /// The start of collapsed repeats, and the fewest and most instances that were `UP`.
    repeats: Option<(i64, u32, u32)>,
    version: String,
    starts_version: bool,
}

impl CountChange {
    fn new(event: Event) -> Option<Self> {
        let (before, after) = event.before.zip(event.after)?;
        let mut fields = event.diff.iter().flat_map(|diff| &diff.fields);
        Some(Self {
            at_ms: event.at_ms,
            before,
            after,
            failed_ms: event.last_heartbeat_ms.filter(|_| after.up < before.up && event.repeats.is_none()),
            repeats: event.repeats.as_ref().map(|it| (it.first_ms, it.min_up, it.max_up)),
            starts_version: event.kind() == EventKind::Registered
                || fields.any(|field| field.is_metadata && field.name == "version"),
            version: event.version,
        })
    }
}

fn steps(events: &[CountChange], current: &CurrentInstances, gaps: &[Gap], from_ms: i64) -> Vec<Step> {
    // At the start and after a gap, the counts are those that the next event found.
    let resume = |at_ms: i64| {
        let next = events.get(events.partition_point(|it| it.at_ms < at_ms));
        Step { at_ms, counts: Some(next.map_or(current.counts, |it| it.before)), unresponsive: 0 }
    };
    let mut steps: Vec<Step> = gaps.iter().map(|gap| gap.to_ms).chain([from_ms]).map(resume).collect();
    let failures =
        events.iter().filter_map(|it| it.failed_ms).chain(current.overdue_since_ms.iter().copied());
    steps.extend(failures.map(|at_ms| Step { at_ms, counts: None, unresponsive: 1 }));
    steps.extend(events.iter().map(|it| Step {
        at_ms: it.at_ms,
        counts: Some(it.after),
        unresponsive: -i64::from(it.failed_ms.is_some()),
    }));
    steps.sort_by_key(|step| step.at_ms);
    steps
}

fn fill_buckets(timeline: &mut Timeline, events: &[CountChange], current: &CurrentInstances, gaps: &[Gap]) {
    let Timeline { from_ms, bucket_ms, since_ms, .. } = *timeline;
    let mut steps = steps(events, current, gaps, from_ms).into_iter().peekable();
    let (mut counts, mut unresponsive) = (InstanceCounts::default(), 0);
    let mut advance_to = |end_ms: i64| {
        // Simultaneous steps are one change: a registration may also be that instance's last heartbeat.
        let next_ms = steps.peek().map(|step| step.at_ms).filter(|at_ms| *at_ms <= end_ms);
        while let Some(step) = steps.next_if(|step| Some(step.at_ms) == next_ms) {
            counts = step.counts.unwrap_or(counts);
            unresponsive += step.unresponsive;
        }
        let healthy = u32::try_from(i64::from(counts.up) - unresponsive).unwrap_or(0);
        let level =
            TimelineBucket { min_healthy: healthy, max_healthy: healthy, max_registered: counts.registered };
        (level, next_ms.is_some())
    };
    for (start_ms, bucket) in (0..).map(|index| from_ms + index * bucket_ms).zip(&mut timeline.buckets) {
        let end_ms = start_ms + bucket_ms - 1;
        while advance_to(start_ms).1 {}
        let mut range = advance_to(start_ms).0;
        while let (level, true) = advance_to(end_ms) {
            range = widen(range, level);
        }
        let is_missing = gaps.iter().any(|gap| gap.from_ms <= start_ms && end_ms <= gap.to_ms);
        *bucket = (end_ms >= since_ms && !is_missing).then_some(range);
    }
    for event in events {
        let Some((first_ms, min_healthy, max_healthy)) = event.repeats else { continue };
        let index = |at_ms: i64| usize::try_from((at_ms - from_ms) / bucket_ms).unwrap_or(0);
        for bucket in timeline.buckets.iter_mut().take(index(event.at_ms) + 1).skip(index(first_ms)).flatten()
        {
            *bucket =
                widen(*bucket, TimelineBucket { min_healthy, max_healthy, max_registered: max_healthy });
        }
    }
}

fn widen(one: TimelineBucket, other: TimelineBucket) -> TimelineBucket {
    TimelineBucket {
        min_healthy: one.min_healthy.min(other.min_healthy),
        max_healthy: one.max_healthy.max(other.max_healthy),
        max_registered: one.max_registered.max(other.max_registered),
    }
}

/// Marks each instance that starts with another version than the one before it, so a rollback is marked too.
fn versions(
    timeline: &Timeline,
    events: &[CountChange],
    current: &CurrentInstances,
    until_ms: i64,
) -> Vec<TimelineVersion> {
    let older = current.versions.iter().filter(|(_, registered_ms)| *registered_ms < timeline.from_ms);
    let mut running: BTreeSet<&str> = older.map(|(version, _)| version.as_str()).collect();
    let (mut marks, mut previous) = (Vec::<TimelineVersion>::new(), None);
    for event in events.iter().filter(|it| !it.version.is_empty() && it.at_ms <= until_ms) {
        let version = event.version.as_str();
        if !event.starts_version {
            running.insert(version);
        } else if previous.replace(version).map_or(!running.contains(version), |previous| previous != version)
        {
            marks.pop_if(|last| last.at_ms / timeline.bucket_ms == event.at_ms / timeline.bucket_ms);
            marks.push(TimelineVersion { at_ms: event.at_ms, version: version.to_owned() });
        }
    }
    marks
}
