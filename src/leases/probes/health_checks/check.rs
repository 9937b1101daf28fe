//! The results of one instance's health checks, and the mark that they justify.

use std::fmt;
use std::time::Duration;

use hyper::StatusCode;
use rs_registry_core::registry::{EncodedInstance, ProbeMark};
use tokio::time::Instant;

use super::url::{HealthUrl, HealthUrlError};

const INTERVAL: Duration = Duration::from_secs(5);
/// For a marked instance, and one that has just begun to fail.
const URGENT_INTERVAL: Duration = Duration::from_secs(2);
/// The witnesses have been checked again by the time of the last one.
const MAX_URGENT_FAILURES: u32 = 5;
const FAILURES_FOR_MARK: u32 = 3;
/// Until an instance passes, each failure delays the next attempt, because its server may log them.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckResult {
    Status(StatusCode),
    TimedOut,
    /// The connection or the TLS handshake failed, or the response was not HTTP.
    NoResponse,
}

impl CheckResult {
    pub(super) fn has_passed(self) -> bool {
        matches!(self, Self::Status(status) if status.is_success())
    }
}

impl fmt::Display for CheckResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(status) => write!(f, "status {}", status.as_u16()),
            Self::TimedOut => f.write_str("timed out"),
            Self::NoResponse => f.write_str("no HTTP response"),
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Attempt {
    pub url_index: usize,
    pub result: CheckResult,
    pub started_at: Instant,
}

#[derive(Debug)]
pub(super) struct HealthCheck {
    /// The document that the URLs come from.
    pub document: EncodedInstance,
    pub urls: Result<Vec<HealthUrl>, HealthUrlError>,
    /// The URL that has passed a check of this node. Only that one is used from then on.
    pub baseline: Option<usize>,
    pub last: Option<Attempt>,
    /// The number of passes or failures in a row, and when the first of them started.
    streak: Option<(u32, Instant)>,
    /// The log time before the last pass.
    pub passed_ms: i64,
    /// As of the last refresh, whatever its source.
    pub mark: Option<ProbeMark>,
    pub due_at: Instant,
}

impl HealthCheck {
    pub(super) fn new(document: EncodedInstance) -> Self {
        Self {
            urls: HealthUrl::of(&document),
            document,
            baseline: None,
            last: None,
            streak: None,
            passed_ms: 0,
            mark: None,
            due_at: Instant::now(),
        }
    }

    /// Keeps the results unless the URLs have changed.
    pub(super) fn update(self, document: &EncodedInstance) -> Self {
        if self.document == *document {
            return self;
        }
        let new = Self::new(document.clone());
        if new.urls == self.urls { Self { document: new.document, ..self } } else { new }
    }

    /// Without a baseline, the URLs take turns.
    pub(super) fn next_url(&self) -> Option<(usize, &HealthUrl)> {
        let urls = self.urls.as_ref().ok()?;
        let index = self.baseline.or(self.last.map(|last| (last.url_index + 1) % urls.len())).unwrap_or(0);
        Some((index, &urls[index]))
    }

    pub(super) fn has_own_mark(&self) -> bool {
        self.mark.is_some_and(ProbeMark::is_from_health_check)
    }

    pub(super) fn failures(&self) -> u32 {
        match (self.last, self.streak) {
            (Some(last), Some((count, _))) if !last.result.has_passed() => count,
            _ => 0,
        }
    }

    pub(super) fn is_urgent(&self) -> bool {
        self.mark == Some(ProbeMark::CheckFailed)
            || (self.baseline.is_some() && (1..MAX_URGENT_FAILURES).contains(&self.failures()))
    }

    pub(super) fn record(&mut self, attempt: Attempt) {
        let has_passed = attempt.result.has_passed();
        let is_same_result = self.last.is_some_and(|last| last.result.has_passed() == has_passed);
        self.streak = match self.streak {
            Some((count, since)) if is_same_result => Some((count.saturating_add(1), since)),
            _ => Some((1, attempt.started_at)),
        };
        self.last = Some(attempt);
        if has_passed {
            self.baseline = Some(attempt.url_index);
        }
        let delay = match self.baseline {
            _ if self.is_urgent() => URGENT_INTERVAL,
            Some(_) => INTERVAL,
            None => URGENT_INTERVAL.saturating_mul(self.failures()).min(MAX_RETRY_DELAY),
        };
        self.due_at = attempt.started_at + delay;
    }

    /// Ends the streak without a result. The baseline stays.
    pub(super) fn skip(&mut self) {
        self.streak = None;
        self.due_at = Instant::now() + URGENT_INTERVAL;
    }

    /// Called whenever this node is not the leader, so that it never judges from an earlier term's results.
    pub(super) fn forget_streak(&mut self) {
        self.streak = None;
    }

    /// When its current passes began, and when the last one did.
    fn passes(&self) -> Option<(Instant, Instant)> {
        let last = self.last.filter(|last| last.result.has_passed())?;
        Some((self.streak?.1, last.started_at))
    }

    pub(super) fn needs_judgment(&self) -> bool {
        self.has_own_mark() || (self.baseline.is_some() && self.failures() >= FAILURES_FOR_MARK)
    }

    /// The only decision that marks an instance for its health check.
    pub(super) fn justified_mark(&self, witnesses: &Witnesses) -> Option<ProbeMark> {
        if self.passes().is_some() || !self.needs_judgment() {
            return None;
        }
        if !witnesses.may_have_half {
            return Some(ProbeMark::CheckFailedWidely);
        }
        let is_confirmed = match (self.streak, self.last, witnesses.half_passed) {
            // The second condition spares the last instances to recover from a shared failure.
            (Some((failures, first_failure)), Some(last), Some((since, until))) => {
                failures >= FAILURES_FOR_MARK && first_failure <= until && since <= last.started_at
            }
            _ => false,
        };
        if is_confirmed && self.baseline.is_some() { Some(ProbeMark::CheckFailed) } else { self.mark }
    }
}

/// What the checks of an application's `UP` instances show about half of it.
pub(super) struct Witnesses {
    /// Half are neither marked nor failing. That keeps a mark, so that one lost request does not clear it.
    may_have_half: bool,
    /// If half pass: since when as many have been passing, and when as many last did.
    half_passed: Option<(Instant, Instant)>,
}

impl Witnesses {
    /// `total` is [`rs_registry_core::registry::Registry::expected_instances`].
    pub(super) fn of<'c>(checks: impl Iterator<Item = &'c HealthCheck>, total: usize) -> Self {
        let half = total.div_ceil(2).max(1);
        let mut unfailed = 0;
        let mut first_passes = Vec::new();
        let mut last_passes = Vec::new();
        for check in checks {
            let is_marked = check.mark.is_some() && !(check.has_own_mark() && check.passes().is_some());
            if is_marked || check.failures() >= FAILURES_FOR_MARK {
                continue;
            }
            unfailed += 1;
            if let Some((first, last)) = check.passes() {
                first_passes.push(first);
                last_passes.push(last);
            }
        }
        first_passes.sort_unstable();
        last_passes.sort_unstable();
        let since = first_passes.get(half - 1).copied();
        let until = last_passes.iter().nth_back(half - 1).copied();
        Self { may_have_half: unfailed >= half, half_passed: since.zip(until) }
    }
}
