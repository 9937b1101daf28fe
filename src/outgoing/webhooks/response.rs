//! Interprets a webhook response: whether the events were accepted and, if not, when to retry.

use std::time::{Duration, SystemTime};

use hyper::{HeaderMap, StatusCode, header};
use rs_registry_support::http_client::ResponseHead;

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
    /// The URL is wrong or was deleted, so a retry would not help.
    NotFound,
    /// 410 Gone: the receiver has unsubscribed.
    Gone,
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
    use super::*;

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
