//! Interprets a Eureka peer's response to a replication batch.

use hyper::StatusCode;
use rs_registry_core::eureka::{BatchAction, ItemResponse, decode_batch_response};
use rs_registry_core::registry::Key;
use rs_registry_support::http_client::{Answer, HttpClientError};

/// The result of sending a batch.
#[derive(Debug, PartialEq, Eq)]
pub enum BatchResult {
    /// The peer accepted the batch. Holds one response per item, or none if the body could not be parsed.
    Accepted(Vec<ItemResponse>),
    /// The batch must be retried: the peer is unreachable or busy, or it rejected our credentials.
    Retry(String),
    /// The peer rejected the contents of the batch.
    Refused(String),
}

/// An item of a batch that has been sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SentItem {
    pub key: Key,
    pub action: BatchAction,
    /// Whether the batch also contains a registration for this instance.
    pub is_registered: bool,
}

impl BatchResult {
    pub fn of(answered: Result<Answer, HttpClientError>, sent: usize) -> Self {
        let answer = match answered {
            Ok(answer) => answer,
            Err(error) => return Self::Retry(with_causes(&error)),
        };
        match answer.status {
            status if status.is_success() => match decode_batch_response(&answer.body) {
                Ok(responses) if responses.len() == sent => Self::Accepted(responses),
                _ => Self::Accepted(Vec::new()),
            },
            StatusCode::SERVICE_UNAVAILABLE => Self::Retry("peer is busy (503)".to_owned()),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                Self::Retry(format!("authentication failed ({}): check the user and password", answer.status))
            }
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {
                Self::Retry(format!("no Eureka server at this URL ({})", answer.status))
            }
            status if status.is_redirection() => {
                Self::Retry(format!("peer returned a redirect ({status}): configure the target URL instead"))
            }
            StatusCode::BAD_GATEWAY
            | StatusCode::GATEWAY_TIMEOUT
            | StatusCode::REQUEST_TIMEOUT
            | StatusCode::TOO_MANY_REQUESTS => {
                Self::Retry(format!("peer is temporarily unavailable ({})", answer.status))
            }
            status => Self::Refused(format!("peer rejected the batch ({status})")),
        }
    }
}

/// The follow-up that an item's response requires.
#[derive(Debug, PartialEq, Eq)]
pub enum Reaction<'a> {
    Nothing,
    /// Register the instance: the peer does not have it, or has an older version.
    Register,
    /// Adopt the peer's newer version of the instance.
    Adopt(&'a ItemResponse),
    /// The item failed and is not retried.
    Refused(String),
}

/// Mirrors how Eureka servers handle each other's replication responses.
pub fn reaction<'a>(sent: &SentItem, response: &'a ItemResponse) -> Reaction<'a> {
    match (sent.action, response.status_code) {
        (_, 200..=299) | (BatchAction::Cancel, 404) => Reaction::Nothing,
        (_, 404) if sent.is_registered => Reaction::Nothing,
        (_, 404) => Reaction::Register,
        (BatchAction::Heartbeat, _) if response.entity.is_some() => Reaction::Adopt(response),
        (action, status) => Reaction::Refused(format!("{action:?} of {} failed: {status}", sent.key)),
    }
}

/// Formats an error and its source chain on one line.
fn with_causes(error: &HttpClientError) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use hyper::HeaderMap;
    use rs_registry_core::registry::arbitrary::key_of;

    use super::*;

    fn result_of(status: u16, body: &'static str) -> BatchResult {
        let status = StatusCode::from_u16(status).unwrap();
        BatchResult::of(
            Ok(Answer { status, headers: HeaderMap::new(), body: Bytes::from_static(body.as_bytes()) }),
            1,
        )
    }

    fn sent(action: BatchAction) -> SentItem {
        SentItem { key: key_of("A", "a"), action, is_registered: false }
    }

    fn response(status_code: u16) -> ItemResponse {
        ItemResponse { status_code, entity: None, reason: None }
    }

    #[test]
    fn a_batch_is_accepted_retried_or_refused() {
        assert_eq!(
            result_of(200, r#"{"responseList":[{"statusCode":404}]}"#),
            BatchResult::Accepted(vec![response(404)])
        );
        for odd in [r#"{"responseList":[]}"#, "", "<html>"] {
            assert_eq!(result_of(200, odd), BatchResult::Accepted(Vec::new()), "{odd}");
        }
        for again in [301, 401, 403, 404, 405, 408, 429, 502, 503, 504] {
            assert!(matches!(result_of(again, ""), BatchResult::Retry(_)), "{again}");
        }
        for refused in [400, 406, 413, 415, 500] {
            assert!(matches!(result_of(refused, ""), BatchResult::Refused(_)), "{refused}");
        }
    }

    #[test]
    fn an_instance_is_registered_at_a_server_that_does_not_know_it() {
        for action in [BatchAction::Heartbeat, BatchAction::StatusUpdate, BatchAction::DeleteStatusOverride] {
            assert_eq!(reaction(&sent(action), &response(404)), Reaction::Register);
            let with_document = SentItem { is_registered: true, ..sent(action) };
            assert_eq!(reaction(&with_document, &response(404)), Reaction::Nothing);
        }
        assert_eq!(reaction(&sent(BatchAction::Cancel), &response(404)), Reaction::Nothing);
        assert_eq!(reaction(&sent(BatchAction::Heartbeat), &response(200)), Reaction::Nothing);
    }

    #[test]
    fn a_newer_version_is_adopted() {
        let entity = Some(Box::new(rs_registry_core::eureka::Document::default())).map(|document| *document);
        let newer = ItemResponse { status_code: 409, entity, reason: None };
        assert_eq!(reaction(&sent(BatchAction::Heartbeat), &newer), Reaction::Adopt(&newer));
        assert!(matches!(reaction(&sent(BatchAction::Heartbeat), &response(409)), Reaction::Refused(_)));
        assert!(matches!(reaction(&sent(BatchAction::Register), &response(500)), Reaction::Refused(_)));
    }
}
