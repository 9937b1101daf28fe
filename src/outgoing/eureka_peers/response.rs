//! Interprets a Eureka peer's response to a replication batch.

use std::collections::BTreeSet;

use hyper::StatusCode;
use rs_registry_core::eureka::{BatchAction, ItemResponse, decode_batch_response};
use rs_registry_core::registry::InstanceKey;
use rs_registry_support::http_client::{ClientResponse, HttpClientError};

/// The result of sending a batch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum BatchResult {
    /// The peer accepted the batch. Holds one response per item, or none if the body could not be parsed.
    Accepted(Vec<ItemResponse>),
    /// The batch must be retried: the peer is unreachable or busy, or it rejected our credentials.
    Retry(String),
    /// The peer rejected the contents of the batch.
    Rejected(String),
}

/// An item of a batch that has been sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SentItem {
    pub key: InstanceKey,
    pub action: BatchAction,
    /// Whether a 404 needs no registration, usually because the batch contains one.
    pub is_registered: bool,
}

impl BatchResult {
    pub(crate) fn from_response(result: Result<ClientResponse, HttpClientError>, item_count: usize) -> Self {
        let response = match result {
            Ok(response) => response,
            Err(error) => return Self::Retry(format_error_chain(&error)),
        };
        match response.status {
            status if status.is_success() => match decode_batch_response(&response.body) {
                Ok(responses) if responses.len() == item_count => Self::Accepted(responses),
                _ => Self::Accepted(Vec::new()),
            },
            StatusCode::SERVICE_UNAVAILABLE => Self::Retry("peer is busy (503)".to_owned()),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Self::Retry(format!(
                "authentication failed ({}): check the user and password",
                response.status
            )),
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {
                Self::Retry(format!("no Eureka server at this URL ({})", response.status))
            }
            status if status.is_redirection() => {
                Self::Retry(format!("peer returned a redirect ({status}): configure the target URL instead"))
            }
            StatusCode::BAD_GATEWAY
            | StatusCode::GATEWAY_TIMEOUT
            | StatusCode::REQUEST_TIMEOUT
            | StatusCode::TOO_MANY_REQUESTS => {
                Self::Retry(format!("peer is temporarily unavailable ({})", response.status))
            }
            status => Self::Rejected(format!("peer rejected the batch ({status})")),
        }
    }
}

/// The follow-up that an item's response requires.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FollowUp<'a> {
    None,
    /// Register the instance: the peer does not have it, or has an older version.
    Register,
    /// Adopt the peer's newer version of the instance.
    Adopt(&'a ItemResponse),
    /// The item failed. Only [a status change](unconfirmed_status_changes) is retried.
    Rejected(String),
}

/// Mirrors how Eureka servers handle each other's replication responses.
pub(crate) fn follow_up<'a>(sent: &SentItem, response: &'a ItemResponse) -> FollowUp<'a> {
    match (sent.action, response.status_code) {
        (_, 200..=299) | (BatchAction::Cancel, 404) => FollowUp::None,
        (_, 404) if sent.is_registered => FollowUp::None,
        (_, 404) => FollowUp::Register,
        (BatchAction::Heartbeat, _) if response.entity.is_some() => FollowUp::Adopt(response),
        (action, status) => FollowUp::Rejected(format!("{action:?} of {} failed: {status}", sent.key)),
    }
}

/// Returns the instances whose status change must be sent again, including those without a response.
///
/// Any other lost item heals: a heartbeat restores a registration, and a lease expires without its deregistration.
/// But nothing repeats a status change, and a drain must not count it as delivered.
pub(crate) fn unconfirmed_status_changes<'s>(
    sent: &'s [SentItem],
    responses: &[ItemResponse],
) -> BTreeSet<&'s InstanceKey> {
    let mut unconfirmed = BTreeSet::new();
    for (index, item) in sent.iter().enumerate() {
        let is_status_change =
            matches!(item.action, BatchAction::StatusUpdate | BatchAction::DeleteStatusOverride);
        // After a 404, the peer does not list the instance. After a 403, it accepts nothing of this application.
        let status_code = responses.get(index).map(|response| response.status_code);
        let is_settled = matches!(status_code, Some(200..=299 | 403 | 404));
        if is_status_change && !is_settled {
            unconfirmed.insert(&item.key);
        }
    }
    unconfirmed
}

/// Formats an error and its source chain on one line.
fn format_error_chain(error: &HttpClientError) -> String {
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
    use rs_registry_testkit::arbitrary::key_of;

    use super::*;

    fn result_of(status: u16, body: &'static str) -> BatchResult {
        let status = StatusCode::from_u16(status).unwrap();
        BatchResult::from_response(
            Ok(ClientResponse {
                status,
                headers: HeaderMap::new(),
                body: Bytes::from_static(body.as_bytes()),
            }),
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
    fn classifies_batch_as_accepted_retryable_or_rejected() {
        assert_eq!(
            result_of(200, r#"{"responseList":[{"statusCode":404}]}"#),
            BatchResult::Accepted(vec![response(404)])
        );
        for unparsable in [r#"{"responseList":[]}"#, "", "<html>"] {
            assert_eq!(result_of(200, unparsable), BatchResult::Accepted(Vec::new()), "{unparsable}");
        }
        for retryable in [301, 401, 403, 404, 405, 408, 429, 502, 503, 504] {
            assert!(matches!(result_of(retryable, ""), BatchResult::Retry(_)), "{retryable}");
        }
        for rejected in [400, 406, 413, 415, 500] {
            assert!(matches!(result_of(rejected, ""), BatchResult::Rejected(_)), "{rejected}");
        }
    }

    #[test]
    fn not_found_triggers_registration() {
        for action in [BatchAction::Heartbeat, BatchAction::StatusUpdate, BatchAction::DeleteStatusOverride] {
            assert_eq!(follow_up(&sent(action), &response(404)), FollowUp::Register);
            let with_document = SentItem { is_registered: true, ..sent(action) };
            assert_eq!(follow_up(&with_document, &response(404)), FollowUp::None);
        }
        assert_eq!(follow_up(&sent(BatchAction::Cancel), &response(404)), FollowUp::None);
        assert_eq!(follow_up(&sent(BatchAction::Heartbeat), &response(200)), FollowUp::None);
    }

    #[test]
    fn newer_version_is_adopted() {
        let entity =
            Some(Box::new(rs_registry_core::eureka::InstanceDocument::default())).map(|document| *document);
        let newer = ItemResponse { status_code: 409, entity, reason: None };
        assert_eq!(follow_up(&sent(BatchAction::Heartbeat), &newer), FollowUp::Adopt(&newer));
        assert!(matches!(follow_up(&sent(BatchAction::Heartbeat), &response(409)), FollowUp::Rejected(_)));
        assert!(matches!(follow_up(&sent(BatchAction::Register), &response(500)), FollowUp::Rejected(_)));
    }
}
