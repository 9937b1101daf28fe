//! Marks requests that follow an idle period, such as the 30 s between Eureka renewals. Those clients
//! tolerate 100 ms of batching delay; clients that send requests back to back do not.

use std::cell::Cell;
use std::time::{Duration, Instant};

use hyper::Request;
use hyper::service::Service;

use crate::http::request::AfterPause;

/// Equal to the maximum batching delay, so a delayed client keeps at least half of its request rate.
const PAUSE: Duration = Duration::from_millis(100);

/// Per-connection service that marks requests with [`AfterPause`].
pub struct Paced<S> {
    service: S,
    last: Cell<Option<Instant>>,
}

impl<S> Paced<S> {
    pub fn new(service: S) -> Self {
        Self { service, last: Cell::new(None) }
    }
}

impl<S: Service<Request<B>>, B> Service<Request<B>> for Paced<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn call(&self, mut request: Request<B>) -> S::Future {
        let now = Instant::now();
        if self.last.replace(Some(now)).is_some_and(|last| now.duration_since(last) >= PAUSE) {
            request.extensions_mut().insert(AfterPause);
        }
        self.service.call(request)
    }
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
            ready(Ok(request.extensions().get::<AfterPause>().is_some()))
        }
    }

    #[tokio::test]
    async fn requests_are_marked_that_come_after_a_pause() {
        let paced = Paced::new(IsMarked);
        let is_marked = || paced.call(Request::new(()));
        assert!(!is_marked().await.unwrap(), "the first request is never marked");
        assert!(!is_marked().await.unwrap());
        paced.last.set(Instant::now().checked_sub(PAUSE));
        assert!(is_marked().await.unwrap());
        assert!(!is_marked().await.unwrap());
    }
}
