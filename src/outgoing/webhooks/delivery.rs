//! Classifies webhook responses, and retries deliveries of instance changes.
//!
//! A rejected batch is split by application, so that one application's events cannot block the others.

use std::time::{Duration, SystemTime};

use hyper::{HeaderMap, StatusCode, header};
use rs_registry_support::http_client::ResponseHead;
use tokio::time::{Instant, sleep};

use super::message::{WebhookEvent, batch_len};

const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// Events that are still undelivered after this time are dropped, so that later ones can proceed.
/// `Retry-After` extends it by up to [`MAX_RETRY_AFTER`].
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(180);
/// Attempts before dropping events that an otherwise healthy receiver rejects.
const MAX_REJECTED_ATTEMPTS: u32 = 3;

/// The outcome of delivering a list of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeliveryOutcome {
    Complete,
    /// Some events were dropped.
    Incomplete,
    /// The receiver returned 404, and the events were dropped.
    NotFound,
    /// The receiver returned 410 and must not be called again.
    Gone,
}

/// Sends webhook requests, and reports their outcomes to logs and metrics.
pub(crate) trait WebhookSender {
    fn send(&self, events: &[WebhookEvent]) -> impl Future<Output = Result<(), DeliveryFailure>> + Send;

    /// How many leading events fit in one request. Always at least 1.
    fn batch_len(&self, events: &[WebhookEvent]) -> usize {
        batch_len(events)
    }

    /// Called after each failed attempt. `attempts` starts at 1.
    fn on_failure(&self, failure: &DeliveryFailure, attempts: u32);

    /// Called when delivery succeeds after an earlier failure.
    fn on_recovered(&self);

    /// Called when events are dropped and will not be retried.
    fn on_dropped(&self, events: usize, reason: &str);
}

/// Delivers events in order. Dropped events are replaced by a `missed` event.
pub(crate) async fn deliver_all(
    mut events: Vec<WebhookEvent>,
    sender: &impl WebhookSender,
) -> DeliveryOutcome {
    let mut outcome = DeliveryOutcome::Complete;
    while let Some(last) = events.get(sender.batch_len(&events) - 1) {
        let at_ms = last.at_ms;
        let rest = events.split_off(sender.batch_len(&events));
        let is_notice = events.iter().all(WebhookEvent::is_missed);
        match deliver(events, sender).await {
            DeliveryOutcome::Complete => events = rest,
            // Do not replace a dropped `missed` event with another, or this would loop forever.
            DeliveryOutcome::Incomplete if is_notice => {
                (events, outcome) = (rest, DeliveryOutcome::Incomplete)
            }
            DeliveryOutcome::Incomplete => events = [vec![WebhookEvent::missed(at_ms)], rest].concat(),
            DeliveryOutcome::NotFound => {
                if !rest.is_empty() {
                    sender.on_dropped(rest.len(), "webhook URL not found");
                }
                return DeliveryOutcome::NotFound;
            }
            DeliveryOutcome::Gone => return DeliveryOutcome::Gone,
        }
    }
    outcome
}

/// Delivers one batch, with retries.
async fn deliver(events: Vec<WebhookEvent>, sender: &impl WebhookSender) -> DeliveryOutcome {
    let (started_at, mut backoff, mut attempts) = (Instant::now(), INITIAL_BACKOFF, 0);
    let mut total_retry_after = Duration::ZERO;
    let mut groups = vec![events];
    let mut accepted_others = false;
    loop {
        let RoundResult { remaining, accepted_any, failure } = send_round(groups, sender).await;
        let Some(failure) = failure else {
            if attempts > 0 {
                sender.on_recovered();
            }
            return DeliveryOutcome::Complete;
        };
        groups = remaining;
        accepted_others |= accepted_any;
        attempts += 1;
        sender.on_failure(&failure, attempts);
        let (is_event_specific, wait) = match failure.kind {
            DeliveryFailureKind::Gone => return DeliveryOutcome::Gone,
            DeliveryFailureKind::NotFound => {
                sender.on_dropped(groups.iter().map(Vec::len).sum(), &failure.reason);
                return DeliveryOutcome::NotFound;
            }
            DeliveryFailureKind::Busy(wait) => (false, wait),
            DeliveryFailureKind::BadPayload => (true, Duration::ZERO),
            DeliveryFailureKind::NoResponse | DeliveryFailureKind::Other => (accepted_others, Duration::ZERO),
        };
        let timeout = DELIVERY_TIMEOUT + total_retry_after.min(MAX_RETRY_AFTER);
        if (is_event_specific && attempts >= MAX_REJECTED_ATTEMPTS) || started_at.elapsed() >= timeout {
            sender.on_dropped(groups.iter().map(Vec::len).sum(), &failure.reason);
            return DeliveryOutcome::Incomplete;
        }
        let is_busy = matches!(failure.kind, DeliveryFailureKind::Busy(_));
        if failure.kind == DeliveryFailureKind::BadPayload || (attempts >= MAX_REJECTED_ATTEMPTS && !is_busy)
        {
            groups = groups.into_iter().flat_map(group_by_application).collect();
        }
        // Jitter keeps multiple clusters from retrying a recovering receiver in lockstep.
        sleep(wait.max(backoff.mul_f64(rand::random_range(0.75..1.25)))).await;
        total_retry_after += wait;
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

/// The result of sending each group once.
struct RoundResult {
    /// The groups that still need to be delivered.
    remaining: Vec<Vec<WebhookEvent>>,
    accepted_any: bool,
    /// The last failure in this round.
    failure: Option<DeliveryFailure>,
}

async fn send_round(groups: Vec<Vec<WebhookEvent>>, sender: &impl WebhookSender) -> RoundResult {
    let (before, mut remaining, mut last) = (groups.len(), Vec::new(), None);
    let mut groups = groups.into_iter();
    for group in groups.by_ref() {
        let Err(failure) = sender.send(&group).await else { continue };
        remaining.push(group);
        let should_stop = matches!(
            failure.kind,
            DeliveryFailureKind::Busy(_) | DeliveryFailureKind::NotFound | DeliveryFailureKind::Gone
        );
        last = Some(failure);
        if should_stop {
            break;
        }
    }
    remaining.extend(groups);
    RoundResult { accepted_any: remaining.len() < before, remaining, failure: last }
}

/// Groups events by application, preserving their order.
fn group_by_application(events: Vec<WebhookEvent>) -> Vec<Vec<WebhookEvent>> {
    let mut groups: Vec<Vec<WebhookEvent>> = Vec::new();
    for event in events {
        match groups.iter_mut().find(|group| group[0].application == event.application) {
            Some(group) => group.push(event),
            None => groups.push(vec![event]),
        }
    }
    groups
}

/// Upper bound on the `Retry-After` delay.
pub(crate) const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);
/// Maximum characters of a response body to log. The cause is usually at the start.
const MAX_REASON_CHARS: usize = 300;

/// Why a webhook request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeliveryFailure {
    pub kind: DeliveryFailureKind,
    pub reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeliveryFailureKind {
    /// The receiver requested a delay with `Retry-After`.
    Busy(Duration),
    /// The receiver rejected the payload; resending it unchanged will not help.
    BadPayload,
    /// The URL is wrong or was deleted.
    NotFound,
    /// 410 Gone: the receiver has unsubscribed.
    Gone,
    /// The request may have been processed, but no response arrived.
    NoResponse,
    /// The receiver is unreachable or returned another error.
    Other,
}

/// Succeeds for a 2xx response and classifies any other as a failure.
pub(crate) fn check_response(response: &ResponseHead) -> Result<(), DeliveryFailure> {
    let status = response.status;
    if status.is_success() {
        return Ok(());
    }
    let kind = match status {
        StatusCode::NOT_FOUND => DeliveryFailureKind::NotFound,
        StatusCode::GONE => DeliveryFailureKind::Gone,
        StatusCode::BAD_REQUEST
        | StatusCode::PAYLOAD_TOO_LARGE
        | StatusCode::UNSUPPORTED_MEDIA_TYPE
        | StatusCode::UNPROCESSABLE_ENTITY => DeliveryFailureKind::BadPayload,
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
            retry_after(&response.headers).map_or(DeliveryFailureKind::Other, DeliveryFailureKind::Busy)
        }
        _ => DeliveryFailureKind::Other,
    };
    let reason = if status.is_redirection() {
        format!("receiver returned a redirect ({status}); configure the target URL instead")
    } else {
        format!("receiver returned {status}{}", body_excerpt(&response.body_prefix))
    };
    Err(DeliveryFailure { kind, reason })
}

/// Parses `Retry-After` as either seconds or an HTTP date.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    let seconds = text.parse::<f64>().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let until = || httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).ok();
    seconds.or_else(until).map(|wait| wait.min(MAX_RETRY_AFTER))
}

/// Formats the start of a body as a one-line suffix for an error message.
fn body_excerpt(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let words: Vec<&str> = text.split(|it: char| it.is_whitespace() || it.is_control()).collect();
    let words: Vec<&str> = words.into_iter().filter(|word| !word.is_empty()).collect();
    let line: String =
        rs_registry_support::input::printable(&words.join(" ")).chars().take(MAX_REASON_CHARS).collect();
    if line.is_empty() { line } else { format!(": {line}") }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// A fake receiver that responds as `handler` decides and records what it accepted.
    struct FakeReceiver<J> {
        handler: J,
        accepted: Mutex<Vec<String>>,
        requests: Mutex<Vec<(Duration, usize)>>,
        started_at: Instant,
    }

    impl<J: Fn(&[WebhookEvent], Duration) -> Result<(), DeliveryFailureKind> + Sync> FakeReceiver<J> {
        fn new(handler: J) -> Self {
            let (accepted, requests) = Default::default();
            Self { handler, accepted, requests, started_at: Instant::now() }
        }

        fn accepted(&self) -> Vec<String> {
            self.accepted.lock().unwrap().clone()
        }
    }

    impl<J: Fn(&[WebhookEvent], Duration) -> Result<(), DeliveryFailureKind> + Sync> WebhookSender
        for FakeReceiver<J>
    {
        async fn send(&self, events: &[WebhookEvent]) -> Result<(), DeliveryFailure> {
            let at = self.started_at.elapsed();
            self.requests.lock().unwrap().push((at, events.len()));
            (self.handler)(events, at).map_err(|kind| DeliveryFailure { kind, reason: String::new() })?;
            self.accepted.lock().unwrap().extend(events.iter().map(|event| event.id.clone()));
            Ok(())
        }

        fn on_failure(&self, _: &DeliveryFailure, _: u32) {}
        fn on_recovered(&self) {}
        fn on_dropped(&self, _: usize, _: &str) {}
    }

    fn event(application: &str, id: &str) -> WebhookEvent {
        WebhookEvent {
            id: id.to_owned(),
            application: Some(application.to_owned()),
            ..WebhookEvent::missed(7)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rejected_application_does_not_block_others() {
        for kind in [DeliveryFailureKind::BadPayload, DeliveryFailureKind::Other] {
            let is_bad = |event: &WebhookEvent| event.application.as_deref() == Some("BAD");
            let receiver = FakeReceiver::new(
                |events: &[WebhookEvent], _| if events.iter().any(is_bad) { Err(kind) } else { Ok(()) },
            );
            let events = vec![event("A", "a1"), event("BAD", "b1"), event("C", "c1"), event("A", "a2")];
            assert_eq!(deliver_all(events, &receiver).await, DeliveryOutcome::Complete);
            assert_eq!(receiver.accepted(), ["a1", "a2", "c1", "missed-7"]);
            assert!(
                receiver.started_at.elapsed() < Duration::from_secs(30),
                "{:?}",
                receiver.started_at.elapsed()
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn honors_retry_after() {
        let ready = Duration::from_secs(240);
        let receiver =
            FakeReceiver::new(
                |_: &[WebhookEvent], at| {
                    if at < ready { Err(DeliveryFailureKind::Busy(ready - at)) } else { Ok(()) }
                },
            );
        assert_eq!(deliver_all(vec![event("A", "a1")], &receiver).await, DeliveryOutcome::Complete);
        let requests = receiver.requests.lock().unwrap().clone();
        assert_eq!(requests, [(Duration::ZERO, 1), (ready, 1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn gives_up_on_permanently_busy_receiver() {
        for (wait_s, max_elapsed_s, max_requests) in [(0, 300, 30), (60, 900, 40), (600, 1900, 6)] {
            let wait = Duration::from_secs(wait_s);
            let receiver = FakeReceiver::new(|_: &[WebhookEvent], _| Err(DeliveryFailureKind::Busy(wait)));
            let outcome = deliver(vec![event("A", "a1")], &receiver).await;
            assert_eq!(outcome, DeliveryOutcome::Incomplete);
            assert!(receiver.started_at.elapsed() < Duration::from_secs(max_elapsed_s), "{wait_s}");
            assert!(receiver.requests.lock().unwrap().len() < max_requests, "{wait_s}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn receiver_gets_missed_event_after_an_outage() {
        let recovers_at = DELIVERY_TIMEOUT + Duration::from_secs(60);
        let receiver =
            FakeReceiver::new(
                |_: &[WebhookEvent], at| {
                    if at < recovers_at { Err(DeliveryFailureKind::Other) } else { Ok(()) }
                },
            );
        let events = (0..150).map(|number| event("A", &number.to_string())).collect();
        assert_eq!(deliver_all(events, &receiver).await, DeliveryOutcome::Complete);
        let accepted = receiver.accepted();
        assert_eq!((accepted.len(), &*accepted[0], &*accepted[1]), (51, "missed-7", "100"));
    }

    #[tokio::test(start_paused = true)]
    async fn status_410_is_not_retried() {
        let receiver = FakeReceiver::new(|_: &[WebhookEvent], _| Err(DeliveryFailureKind::Gone));
        assert_eq!(
            deliver_all(vec![event("A", "a1"), event("B", "b1")], &receiver).await,
            DeliveryOutcome::Gone
        );
        assert_eq!(receiver.requests.lock().unwrap().len(), 1);
    }

    fn failure(status: u16, retry_after: &str, body: &str) -> DeliveryFailure {
        let mut headers = HeaderMap::new();
        headers.insert(header::RETRY_AFTER, retry_after.parse().expect("valid header value"));
        let status = StatusCode::from_u16(status).expect("valid status code");
        check_response(&ResponseHead { status, headers, body_prefix: body.into() })
            .expect_err("status should be a failure")
    }

    #[test]
    fn classifies_failures_and_parses_retry_after() {
        let busy = |seconds| DeliveryFailureKind::Busy(Duration::from_secs(seconds));
        assert_eq!(failure(429, "8", "").kind, busy(8));
        assert_eq!(failure(503, "86400", "").kind, busy(600));
        let soon = httpdate::fmt_http_date(SystemTime::now() + Duration::from_secs(100));
        assert!(
            matches!(failure(503, &soon, "").kind, DeliveryFailureKind::Busy(wait) if wait.as_secs() >= 90)
        );
        assert_eq!(failure(429, "soon", "").kind, DeliveryFailureKind::Other);
        assert_eq!(failure(410, "", "").kind, DeliveryFailureKind::Gone);
        let rejected = failure(400, "", "{\n  \"error\": \"Unknown name \\\"cluster\\\"\"\n}");
        assert_eq!(rejected.kind, DeliveryFailureKind::BadPayload);
        assert_eq!(
            rejected.reason,
            r#"receiver returned 400 Bad Request: { "error": "Unknown name \"cluster\"" }"#
        );
    }

    #[test]
    fn bidirectional_controls_in_a_response_are_replaced() {
        assert!(failure(400, "", "a\u{202e}b").reason.ends_with(": a\u{fffd}b"));
    }
}
