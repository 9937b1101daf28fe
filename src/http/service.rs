//! Dispatches each request to the handler for its [`Target`].

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::BoxError;
use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, Method, Request, StatusCode, header};

use crate::auth::WriteRights;
use crate::http::answer::{Answer, empty, not_utf8, redirect, text, with};
use crate::http::routing::{LeadsTo, Target, is_eureka, is_prefix};
use crate::http::state::AppState;
use crate::http::watch::catch_up;
use crate::http::watch::hold::{Hold, LastSent};
use crate::http::{admin, eureka, request};
use crate::readers::{Readers, Reading};
use crate::serving::Clients;
use crate::xds::XdsService;

/// Serves all routes of a node. Clones share their state.
#[derive(Clone)]
pub struct HttpService {
    state: Arc<AppState>,
}

impl HttpService {
    pub fn new(state: Arc<AppState>) -> Self {
        Self { state }
    }

    pub fn readers(&self) -> &Readers {
        &self.state.readers
    }

    /// Identifies this cluster in reader cookies.
    pub fn cluster_mark(&self) -> u32 {
        self.state.state_machine.cluster_mark()
    }

    pub fn write_rights(&self) -> &WriteRights {
        &self.state.write_rights
    }

    pub fn xds(&self) -> &XdsService {
        &self.state.following.xds
    }

    /// Whether this node accepts a new xDS stream.
    pub fn serves_streams(&self) -> bool {
        self.state.standing.now().serves(Clients::Stay) && self.state.following.xds.has_place()
    }

    pub async fn answer<B>(&self, request: Request<B>) -> Answer
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        let target = Target::new(request.method(), request.uri().path());
        self.answer_at(target, request).await
    }

    /// Returns a future to await before handling the request, if it must wait: either for this node to
    /// catch up with the client, or as a long poll. The future resolves to the time waited. It is boxed to
    /// keep the per-connection future small, since few requests wait.
    pub fn hold<B>(
        &self,
        target: &Target,
        request: &Request<B>,
        connection: &LastSent,
        reading: Option<&Reading>,
    ) -> Option<Pin<Box<dyn Future<Output = Duration> + Send>>> {
        let headers = request.headers();
        let reads = matches!(target.leads_to, LeadsTo::Eureka(_))
            && matches!(*request.method(), Method::GET | Method::HEAD);
        let missing = if reads { catch_up::missing(&self.state, headers) } else { None };
        let hold = target.options.hold.and_then(|_| {
            let is_known = reading.is_some_and(|it| self.state.readers.index_of(it.reader()).is_some());
            let cluster = self.state.state_machine.cluster_mark();
            Hold::new(target, request.uri().path(), headers, connection, is_known, cluster)
        });
        if missing.is_none() && hold.is_none() {
            return None;
        }
        let state = self.state.clone();
        Some(Box::pin(async move {
            let begin = Instant::now();
            let longest = hold.as_ref().map_or(Duration::MAX, Hold::longest);
            let has_all = match missing {
                Some(index) => catch_up::wait(&state, index, longest).await,
                None => true,
            };
            if let Some(hold) = hold.filter(|_| has_all) {
                hold.wait(&state, begin.elapsed()).await;
            }
            begin.elapsed()
        }))
    }

    /// Handles a request that has already been routed.
    pub async fn answer_at<B>(&self, target: Target, request: Request<B>) -> Answer
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        let path = request.uri().path();
        let base_path = &*self.state.config.http_base_path;
        if let Some((_, last)) = base_path.rsplit_once('/').filter(|_| path == base_path) {
            return redirect(&format!("{last}/"));
        }
        let is_head_of_page = request.method() == Method::HEAD && !is_eureka(path);
        let request = request.map(|body| if body.is_end_stream() { Body::empty() } else { Body::new(body) });
        // Rarely used handlers are boxed, here and in `eureka`, to keep the per-connection future small.
        let answer = match target.leads_to {
            LeadsTo::Eureka(action) => eureka::handlers::answer(&self.state, target, action, request).await,
            LeadsTo::Page(page) => {
                Box::pin(admin::handlers::answer(&self.state, target, page, request)).await
            }
            // CONNECT has no path.
            LeadsTo::OtherMethods(methods) if !request.uri().path().is_empty() => {
                let asks_for_them = request.method() == Method::OPTIONS;
                let status = if asks_for_them { StatusCode::OK } else { StatusCode::METHOD_NOT_ALLOWED };
                return with(empty(status), header::ALLOW, methods.allow());
            }
            LeadsTo::OtherMethods(_) | LeadsTo::Nothing => match way_to_dashboard(&request) {
                Some(place) => return redirect(&place),
                None => empty(StatusCode::NOT_FOUND),
            },
            LeadsTo::NotUtf8 => not_utf8(),
            LeadsTo::BadOption(error) => text(StatusCode::BAD_REQUEST, "text/plain", error.to_string()),
        };
        if is_head_of_page { without_body(answer) } else { answer }
    }
}

/// The relative path to the dashboard, for a browser that opens a bare Eureka prefix such as `/eureka/`.
fn way_to_dashboard(request: &Request<Body>) -> Option<String> {
    let accept = request::joined(request.headers(), &header::ACCEPT);
    let is_browser = matches!(*request.method(), Method::GET | Method::HEAD)
        && accept.is_some_and(|accept| accept.contains("text/html"));
    let path = request.uri().path();
    (is_browser && is_prefix(path)).then(|| match path.matches('/').count() {
        0 | 1 => "./".to_owned(),
        slashes => "../".repeat(slashes - 1),
    })
}

/// Converts a response for a HEAD request: drops the body, even a stream, but keeps its length if known.
fn without_body(mut answer: Answer) -> Answer {
    if let Some(length) = http_body::Body::size_hint(answer.body()).exact() {
        answer.headers_mut().entry(header::CONTENT_LENGTH).or_insert(HeaderValue::from(length));
    }
    *answer.body_mut() = Body::empty();
    answer
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::leading_node;

    /// Every connection holds one of these futures, so the size is multiplied by the number of clients.
    const MOST_BYTES: usize = 4500;

    #[tokio::test]
    async fn the_future_of_an_answer_is_small() {
        let dir = tempfile::tempdir().unwrap();
        let node = leading_node(dir.path()).await;
        let service = node.http_service();
        let answer = service.answer(Request::new(Body::empty()));
        assert!(size_of_val(&answer) <= MOST_BYTES, "{} bytes", size_of_val(&answer));
    }
}
