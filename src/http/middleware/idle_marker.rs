//! Marks requests that follow an idle period, such as the 30 s between Eureka renewals. Those clients
//! tolerate 100 ms of batching delay; clients that send requests back to back do not.

use std::cell::Cell;
use std::time::{Duration, Instant};

use hyper::service::Service;
use hyper::{Request, Version, header};

use crate::http::request::{AfterIdle, FirstRequest};

/// Equal to the maximum batching delay, so a delayed client keeps at least half of its request rate.
const IDLE_THRESHOLD: Duration = Duration::from_millis(100);

/// Per-connection service that marks requests with [`AfterIdle`] and [`FirstRequest`].
pub(crate) struct IdleMarker<S> {
    service: S,
    last_request: Cell<Option<Instant>>,
}

impl<S> IdleMarker<S> {
    pub(crate) fn new(service: S) -> Self {
        Self { service, last_request: Cell::new(None) }
    }
}

impl<S: Service<Request<B>>, B> Service<Request<B>> for IdleMarker<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn call(&self, mut request: Request<B>) -> S::Future {
        if self.last_request.get().is_none() && is_persistent(&request) {
            request.extensions_mut().insert(FirstRequest);
        }
        let now = Instant::now();
        if self
            .last_request
            .replace(Some(now))
            .is_some_and(|last_request| now.duration_since(last_request) >= IDLE_THRESHOLD)
        {
            request.extensions_mut().insert(AfterIdle);
        }
        self.service.call(request)
    }
}

fn is_persistent<B>(request: &Request<B>) -> bool {
    let closes = request
        .headers()
        .get(header::CONNECTION)
        .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close"));
    request.version() >= Version::HTTP_11 && !closes
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::{Ready, ready};

    use super::*;

    struct IsMarked;

    impl Service<Request<()>> for IsMarked {
        type Response = bool;
        type Error = Infallible;
        type Future = Ready<Result<bool, Infallible>>;

        fn call(&self, request: Request<()>) -> Self::Future {
            ready(Ok(request.extensions().get::<AfterIdle>().is_some()))
        }
    }

    #[tokio::test]
    async fn marks_requests_after_idle_period() {
        let marker = IdleMarker::new(IsMarked);
        let is_marked = || marker.call(Request::new(()));
        assert!(!is_marked().await.unwrap(), "the first request is never marked");
        assert!(!is_marked().await.unwrap());
        marker.last_request.set(Instant::now().checked_sub(IDLE_THRESHOLD));
        assert!(is_marked().await.unwrap());
        assert!(!is_marked().await.unwrap());
    }
}
