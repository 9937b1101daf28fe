//! Keeps slow responses alive through proxies with idle timeouts. The response starts before its outcome is
//! known and sends a space periodically, which is valid leading whitespace in JSON.

use std::pin::Pin;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::StatusCode;
use futures_util::stream;
use http_body_util::BodyExt;
use tokio::time::timeout;

use crate::http::response::{HttpResponse, LongPollDuration, text};

/// Common proxies have an idle timeout of at least 30 s.
const FIRST_BYTE_DEADLINE: Duration = Duration::from_secs(25);
const PADDING_INTERVAL: Duration = Duration::from_secs(10);

type PendingResponse = Pin<Box<dyn Future<Output = HttpResponse> + Send>>;

enum PaddingState {
    Waiting(PendingResponse),
    /// The status line is already sent, so a failure is signaled by aborting the body.
    Aborting,
    Done,
}

/// Returns the response as is if it is ready in time. Otherwise, starts a padded 200 that ends with its body.
pub(crate) async fn with_keep_alive(
    pending: impl Future<Output = HttpResponse> + Send + 'static,
) -> HttpResponse {
    let mut pending: PendingResponse = Box::pin(pending);
    if let Ok(response) = timeout(FIRST_BYTE_DEADLINE, &mut pending).await {
        return response;
    }
    let mut response = text(StatusCode::OK, "application/json", Bytes::new());
    *response.body_mut() = Body::from_stream(stream::unfold(PaddingState::Waiting(pending), next));
    response.extensions_mut().insert(LongPollDuration(FIRST_BYTE_DEADLINE));
    response
}

async fn next(state: PaddingState) -> Option<(Result<Bytes, &'static str>, PaddingState)> {
    let mut pending = match state {
        PaddingState::Waiting(pending) => pending,
        PaddingState::Aborting => {
            return Some((Err("operation failed after the response started"), PaddingState::Done));
        }
        PaddingState::Done => return None,
    };
    let Ok(response) = timeout(PADDING_INTERVAL, &mut pending).await else {
        return Some((Ok(Bytes::from_static(b" ")), PaddingState::Waiting(pending)));
    };
    let last = if response.status().is_success() { PaddingState::Done } else { PaddingState::Aborting };
    let body = response.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    Some((Ok(body), last))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tokio::time::sleep;

    use super::*;
    use crate::http::response::json as json_response;

    async fn response(status: StatusCode, after_secs: u64) -> HttpResponse {
        with_keep_alive(async move {
            sleep(Duration::from_secs(after_secs)).await;
            json_response(status, &json!({"state": "over"}))
        })
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn slow_response_is_padded_and_aborted_on_failure() {
        assert_eq!(response(StatusCode::GATEWAY_TIMEOUT, 20).await.status(), StatusCode::GATEWAY_TIMEOUT);
        let success = response(StatusCode::OK, 65).await;
        let body = success.into_body().collect().await.expect("complete body").to_bytes();
        assert!(body.starts_with(b"   {"), "{body:?}");
        assert_eq!(serde_json::from_slice::<Value>(&body).expect("JSON"), json!({"state": "over"}));

        let failure = response(StatusCode::GATEWAY_TIMEOUT, 65).await;
        assert_eq!(failure.status(), StatusCode::OK);
        let mut body = failure.into_body();
        let mut received = Vec::new();
        let abort_error = loop {
            match body.frame().await.expect("body should end with an error") {
                Ok(frame) => received.extend(frame.into_data().unwrap_or_default()),
                Err(error) => break error,
            }
        };
        assert!(serde_json::from_slice::<Value>(&received).is_ok(), "{abort_error}: JSON should be complete");
    }
}
