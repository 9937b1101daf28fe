//! Interprets a webhook response: whether the events were accepted and, if not, when to retry.

use std::time::{Duration, SystemTime};

use hyper::{HeaderMap, StatusCode, header};
use rs_registry_support::http_client::Head;

/// Upper bound on the `Retry-After` delay.
pub const LONGEST_WAIT: Duration = Duration::from_secs(600);
/// Maximum characters of a response body to log. The cause is usually at the start.
const MAX_REASON_CHARS: usize = 300;

/// Why a webhook request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub kind: RefusalKind,
    pub reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalKind {
    /// The receiver requested a delay with `Retry-After`.
    Busy(Duration),
    /// The receiver rejected the payload; resending it unchanged will not help.
    Body,
    /// The URL is wrong or was deleted, so a retry would not help.
    NotFound,
    /// 410 Gone: the receiver has unsubscribed.
    Gone,
    /// The receiver is unreachable or returned another error.
    Other,
}

/// Succeeds for a 2xx response and classifies any other as a failure.
pub fn accepted(answer: &Head) -> Result<(), Refusal> {
    let status = answer.status;
    if status.is_success() {
        return Ok(());
    }
    let kind = match status {
        StatusCode::NOT_FOUND => RefusalKind::NotFound,
        StatusCode::GONE => RefusalKind::Gone,
        StatusCode::BAD_REQUEST
        | StatusCode::PAYLOAD_TOO_LARGE
        | StatusCode::UNSUPPORTED_MEDIA_TYPE
        | StatusCode::UNPROCESSABLE_ENTITY => RefusalKind::Body,
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
            retry_after(&answer.headers).map_or(RefusalKind::Other, RefusalKind::Busy)
        }
        _ => RefusalKind::Other,
    };
    let reason = if status.is_redirection() {
        format!("receiver returned a redirect ({status}); configure the target URL instead")
    } else {
        format!("receiver returned {status}{}", said(&answer.beginning))
    };
    Err(Refusal { kind, reason })
}

/// Parses `Retry-After` as either seconds or an HTTP date.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    let seconds = text.parse::<f64>().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let until = || httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).ok();
    seconds.or_else(until).map(|wait| wait.min(LONGEST_WAIT))
}

/// Formats the start of a body as a one-line suffix for an error message.
fn said(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let words: Vec<&str> = text.split(|it: char| it.is_whitespace() || it.is_control()).collect();
    let words: Vec<&str> = words.into_iter().filter(|word| !word.is_empty()).collect();
    let line: String =
        rs_registry_support::input::printable(&words.join(" ")).chars().take(MAX_REASON_CHARS).collect();
    if line.is_empty() { line } else { format!(": {line}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(status: u16, retry_after: &str, body: &str) -> Refusal {
        let mut headers = HeaderMap::new();
        headers.insert(header::RETRY_AFTER, retry_after.parse().expect("valid header value"));
        let status = StatusCode::from_u16(status).expect("valid status code");
        accepted(&Head { status, headers, beginning: body.into() }).expect_err("status should be a failure")
    }

    #[test]
    fn a_receiver_says_when_to_come_back_and_what_it_does_not_like() {
        let busy = |seconds| RefusalKind::Busy(Duration::from_secs(seconds));
        assert_eq!(refusal(429, "8", "").kind, busy(8));
        assert_eq!(refusal(503, "86400", "").kind, busy(600));
        let soon = httpdate::fmt_http_date(SystemTime::now() + Duration::from_secs(100));
        assert!(matches!(refusal(503, &soon, "").kind, RefusalKind::Busy(wait) if wait.as_secs() >= 90));
        assert_eq!(refusal(429, "soon", "").kind, RefusalKind::Other);
        assert_eq!(refusal(410, "", "").kind, RefusalKind::Gone);
        let refused = refusal(400, "", "{\n  \"error\": \"Unknown name \\\"cluster\\\"\"\n}");
        assert_eq!(refused.kind, RefusalKind::Body);
        assert_eq!(
            refused.reason,
            r#"receiver returned 400 Bad Request: { "error": "Unknown name \"cluster\"" }"#
        );
    }

    #[test]
    fn bidirectional_controls_in_a_response_are_replaced() {
        assert!(refusal(400, "", "a\u{202e}b").reason.ends_with(": a\u{fffd}b"));
    }
}
