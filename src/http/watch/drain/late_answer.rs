//! Keeps slow responses alive through proxies with idle timeouts. The response starts before its outcome is
//! known and sends a space periodically, which is valid leading whitespace in JSON.

use std::pin::Pin;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::StatusCode;
use futures_util::stream;
use http_body_util::BodyExt;
use tokio::time::timeout;

use crate::http::answer::{Answer, HeldFor, text};

/// Common proxies have an idle timeout of at least 30 s.
const FIRST_BYTE: Duration = Duration::from_secs(25);
const NEXT_BYTE: Duration = Duration::from_secs(10);

type Ending = Pin<Box<dyn Future<Output = Answer> + Send>>;

enum Step {
    Waits(Ending),
    /// The status line is already sent, so a failure is signaled by aborting the body.
    Fails,
    Over,
}

/// Returns the response as is if it is ready in time. Otherwise, starts a padded 200 that ends with its body.
pub async fn begun_in_time(ending: impl Future<Output = Answer> + Send + 'static) -> Answer {
    let mut ending: Ending = Box::pin(ending);
    if let Ok(answer) = timeout(FIRST_BYTE, &mut ending).await {
        return answer;
    }
    let mut answer = text(StatusCode::OK, "application/json", Bytes::new());
    *answer.body_mut() = Body::from_stream(stream::unfold(Step::Waits(ending), next));
    answer.extensions_mut().insert(HeldFor(FIRST_BYTE));
    answer
}

async fn next(step: Step) -> Option<(Result<Bytes, &'static str>, Step)> {
    let mut ending = match step {
        Step::Waits(ending) => ending,
        Step::Fails => return Some((Err("operation failed after the response started"), Step::Over)),
        Step::Over => return None,
    };
    let Ok(answer) = timeout(NEXT_BYTE, &mut ending).await else {
        return Some((Ok(Bytes::from_static(b" ")), Step::Waits(ending)));
    };
    let last = if answer.status().is_success() { Step::Over } else { Step::Fails };
    let body = answer.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    Some((Ok(body), last))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tokio::time::sleep;

    use super::*;
    use crate::http::answer::json as json_answer;

    async fn answer(status: StatusCode, after_secs: u64) -> Answer {
        begun_in_time(async move {
            sleep(Duration::from_secs(after_secs)).await;
            json_answer(status, &json!({"state": "over"}))
        })
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_answer_has_begun_and_says_by_its_end_whether_it_is_good() {
        assert_eq!(answer(StatusCode::GATEWAY_TIMEOUT, 20).await.status(), StatusCode::GATEWAY_TIMEOUT);
        let good = answer(StatusCode::OK, 65).await;
        let body = good.into_body().collect().await.expect("complete body").to_bytes();
        assert!(body.starts_with(b"   {"), "{body:?}");
        assert_eq!(serde_json::from_slice::<Value>(&body).expect("JSON"), json!({"state": "over"}));

        let late = answer(StatusCode::GATEWAY_TIMEOUT, 65).await;
        assert_eq!(late.status(), StatusCode::OK);
        let mut body = late.into_body();
        let mut received = Vec::new();
        let broken = loop {
            match body.frame().await.expect("body should end with an error") {
                Ok(frame) => received.extend(frame.into_data().unwrap_or_default()),
                Err(error) => break error,
            }
        };
        assert!(serde_json::from_slice::<Value>(&received).is_ok(), "{broken}: JSON should be complete");
    }
}
