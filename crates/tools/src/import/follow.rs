//! Continuous import: copies changes from the sources and renews the instances that they list.

use std::collections::HashSet;
use std::convert::Infallible;
use std::time::Duration;

use rs_registry_core::eureka::MAX_OUTGOING_ITEMS;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

use super::event::Event;
use super::listed::Skipped;
use super::merge::{Merged, Outcome};
use super::once::{Import, refusal};
use super::source::{Reading, Source, SourceError};
use super::tally::Tally;
use super::writer::Writer;

/// Renewals that fall due within one tick are batched.
const TICK: Duration = Duration::from_millis(250);

/// Delay between attempts while no node accepts writes.
const NODES_PAUSE: Duration = Duration::from_secs(1);

/// Timeout for one batch: longer than an election, but short enough not to delay source updates.
const WRITE_PATIENCE: Duration = Duration::from_secs(5);

/// A delta covers the last three minutes and may be 30 s stale. If the last successful poll is older than
/// this, the full registry is fetched.
const DELTA_REACH: Duration = Duration::from_secs(2 * 60);

const STATUS_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum number of skipped instances tracked to report each only once. Any more are not reported.
const MAX_REPORTED: usize = 10_000;

/// Keeps the cluster in sync with the sources until dropped.
#[derive(Debug)]
pub struct Follower {
    sources: Vec<Followed>,
    merged: Merged,
    writer: Writer,
    interval: Duration,
    /// When to retry after all nodes failed a write; `None` while writes succeed.
    nodes_lost_until: Option<Instant>,
    /// Skipped instances that have already been reported.
    reported: HashSet<String>,
    tally: Tally,
    since_report: Tally,
    renewed_this_minute: u64,
    status_at: Instant,
}

#[derive(Debug)]
struct Followed {
    source: Source,
    lost: bool,
    /// Whether the next poll must fetch the full registry because changes may have been missed.
    needs_all: bool,
    answered_at: Instant,
    next_poll: Instant,
    poll: Option<AbortHandle>,
}

/// The result of polling one source.
struct Polled {
    place: usize,
    outcome: Result<Answer, SourceError>,
}

/// The delta, if the source supports it, and the full registry if it was requested or there is no delta.
struct Answer {
    delta: Option<Reading>,
    all: Option<Reading>,
}

impl Follower {
    /// Continues from the initial import, polling each source once per `interval`.
    pub fn new(sources: Vec<Source>, imported: Import, writer: Writer, interval: Duration) -> Self {
        let now = Instant::now();
        let followed = |(source, outcome): (Source, &super::SourceOutcome)| Followed {
            source,
            lost: outcome.read.is_err(),
            needs_all: outcome.read.is_err(),
            answered_at: now,
            next_poll: now,
            poll: None,
        };
        Self {
            sources: sources.into_iter().zip(&imported.sources).map(followed).collect(),
            merged: imported.merged,
            writer: writer.with_patience(WRITE_PATIENCE),
            interval,
            nodes_lost_until: None,
            reported: imported.skipped.reasons().map(|(name, _)| name.to_owned()).collect(),
            tally: Tally::default(),
            since_report: Tally::default(),
            renewed_this_minute: 0,
            status_at: now + STATUS_INTERVAL,
        }
    }

    /// Totals since the initial import.
    pub fn tally(&self) -> Tally {
        let mut tally = self.tally;
        tally.add(&self.since_report);
        tally
    }

    /// Runs forever. The future may be dropped at any time.
    pub async fn run(&mut self, mut report: impl FnMut(Event)) -> Infallible {
        let mut polls = JoinSet::new();
        loop {
            while let Some(polled) = polls.try_join_next() {
                // If a poll task panicked, the source is simply polled again.
                polled.into_iter().for_each(|polled| self.take_answer(polled, &mut report));
            }
            self.start_polls(&mut polls);
            let is_busy = self.write(&mut report).await;
            self.report_progress(&mut report);
            if !is_busy {
                tokio::select! {
                    Some(polled) = polls.join_next() => {
                        polled.into_iter().for_each(|polled| self.take_answer(polled, &mut report));
                    }
                    () = sleep(TICK) => {}
                }
            }
        }
    }

    fn start_polls(&mut self, polls: &mut JoinSet<Polled>) {
        let now = Instant::now();
        for (place, followed) in self.sources.iter_mut().enumerate() {
            let is_polled = followed.poll.as_ref().is_some_and(|poll| !poll.is_finished());
            if is_polled || followed.next_poll > now {
                continue;
            }
            let all = followed.needs_all || now - followed.answered_at > DELTA_REACH;
            let source = followed.source.clone();
            followed.next_poll = now + self.interval;
            followed.poll =
                Some(polls.spawn(async move { Polled { place, outcome: ask(&source, all).await } }));
        }
    }

    fn take_answer(&mut self, polled: Polled, report: &mut impl FnMut(Event)) {
        let Polled { place, outcome } = polled;
        let now = Instant::now();
        let Some(followed) = self.sources.get_mut(place) else { return };
        let url = followed.source.url().clone();
        match outcome {
            Err(reason) => {
                followed.needs_all = true;
                if !std::mem::replace(&mut followed.lost, true) {
                    self.merged.take_silence(place, now.into_std());
                    report(Event::SourceLost { url, reason });
                }
            }
            Ok(answer) => {
                followed.answered_at = now;
                if std::mem::replace(&mut followed.lost, false) {
                    report(Event::SourceBack { url });
                }
                self.take(place, answer, now, report);
            }
        }
        self.since_report.given_up += self.merged.give_up(now.into_std()) as u64;
    }

    fn take(&mut self, place: usize, answer: Answer, now: Instant, report: &mut impl FnMut(Event)) {
        let Answer { delta, all } = answer;
        let (has_delta, reads_all) = (delta.is_some(), all.is_some());
        let mut skipped = Skipped::default();
        let mut is_known = true;
        if let Some(mut reading) = delta {
            skipped.add_all(std::mem::take(&mut reading.skipped));
            is_known = self.merged.take_delta(place, reading);
        }
        if let Some(mut reading) = all {
            skipped.add_all(std::mem::take(&mut reading.skipped));
            self.merged.take_all(place, reading, !has_delta, now.into_std());
        }
        if let Some(followed) = self.sources.get_mut(place) {
            followed.needs_all = !is_known && !reads_all;
            if followed.needs_all {
                followed.next_poll = now;
            }
        }
        self.report_skipped(&skipped, report);
    }

    /// Writes one batch of tasks and returns whether more are pending.
    async fn write(&mut self, report: &mut impl FnMut(Event)) -> bool {
        let now = Instant::now();
        if self.nodes_lost_until.is_some_and(|until| until > now) {
            return false;
        }
        let tasks = self.merged.tasks(now.into_std(), MAX_OUTGOING_ITEMS);
        if tasks.is_empty() {
            return false;
        }
        let answers = match self.writer.write(&tasks).await {
            Ok(answers) => answers,
            Err(reason) => {
                let before = self.nodes_lost_until.replace(Instant::now() + NODES_PAUSE);
                if before.is_none() {
                    report(Event::NodesLost { reason });
                }
                return false;
            }
        };
        if self.nodes_lost_until.take().is_some() {
            report(Event::NodesBack);
        }
        let mut refused = Skipped::default();
        for (task, answer) in tasks.iter().zip(&answers) {
            let outcome = self.merged.answered(task, &answer.statuses, now.into_std());
            self.since_report.count(outcome);
            if let Outcome::Refused(status) = outcome {
                refused.add(task.key.to_string(), refusal(status, answer.reason.as_deref()));
            }
        }
        self.report_skipped(&refused, report);
        self.merged.open_count() > 0 || answers.len() < tasks.len() || tasks.len() == MAX_OUTGOING_ITEMS
    }

    fn report_skipped(&mut self, skipped: &Skipped, report: &mut impl FnMut(Event)) {
        for (name, reason) in skipped.reasons() {
            if self.reported.len() < MAX_REPORTED && self.reported.insert(name.to_owned()) {
                report(Event::Skipped { name: name.to_owned(), reason: reason.to_owned() });
            }
        }
    }

    fn report_progress(&mut self, report: &mut impl FnMut(Event)) {
        let now = Instant::now();
        let is_over = self.since_report.is_change() && self.merged.open_count() == 0;
        if !is_over && now < self.status_at {
            return;
        }
        let tally = std::mem::take(&mut self.since_report);
        self.tally.add(&tally);
        if now < self.status_at {
            // Renewals are reported once a minute.
            self.renewed_this_minute += tally.renewed;
            report(Event::Changed(Tally { renewed: 0, ..tally }));
            return;
        }
        let renewed = tally.renewed + std::mem::take(&mut self.renewed_this_minute);
        let tally = Tally { renewed, ..tally };
        self.status_at = now + STATUS_INTERVAL;
        report(Event::Status {
            instances: self.merged.instance_count(),
            renewed: self.merged.renewed_count(),
            answering: self.sources.iter().filter(|followed| !followed.lost).count(),
            sources: self.sources.len(),
            tally,
        });
    }
}

async fn ask(source: &Source, all: bool) -> Result<Answer, SourceError> {
    // Fetch the delta even before a full read: only the delta reports deregistrations.
    let delta = source.read_delta().await?;
    let all = if all || delta.is_none() { Some(source.read().await?) } else { None };
    Ok(Answer { delta, all })
}
