//! The general extractors. They replace axum's where the parsing or the error response differs.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use axum::extract::{FromRef, FromRequestParts};
use axum::http::Uri;
use axum::http::request::Parts;
use serde::de::DeserializeOwned;

use crate::auth::audit::Requester;
use crate::http::error::HttpError;
use crate::http::middleware::ConnectionState;
use crate::http::overload::InFlightPermit;
use crate::http::path::{PathError, RequestPath};
use crate::http::request::QueryParameters;
use crate::http::state::AppState;

/// The axum state of an admitted request. Handlers extract its parts with `State`. Unlike request extensions, they
/// need no allocation and cannot be missing.
pub(crate) struct RequestContext {
    pub state: Arc<AppState>,
    pub arrival: Arc<Arrival>,
    pub requester: Requester,
    /// Released when the handler returns, unless an extractor takes it.
    pub permit: Mutex<InFlightPermit>,
}

/// What is known about a request before it is routed.
pub(crate) struct Arrival {
    pub path: RequestPath,
    pub connection: Arc<ConnectionState>,
}

impl FromRef<RequestContext> for Arc<AppState> {
    fn from_ref(context: &RequestContext) -> Self {
        context.state.clone()
    }
}

impl FromRef<RequestContext> for Arc<Arrival> {
    fn from_ref(context: &RequestContext) -> Self {
        context.arrival.clone()
    }
}

impl FromRequestParts<RequestContext> for Requester {
    type Rejection = Infallible;

    async fn from_request_parts(_: &mut Parts, context: &RequestContext) -> Result<Self, Infallible> {
        Ok(context.requester.clone())
    }
}

/// Path parameters. `T` must consist of strings, so that only their decoding can fail.
pub(crate) struct Path<T>(pub T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = HttpError;

    async fn from_request_parts(head: &mut Parts, state: &S) -> Result<Self, HttpError> {
        let path = axum::extract::Path::from_request_parts(head, state).await;
        Ok(Self(path.map_err(|_| PathError::NotUtf8)?.0))
    }
}

/// The query string, parsed as Java servers do.
pub(crate) struct Query(Uri);

impl Query {
    pub(crate) fn parameters(&self) -> QueryParameters<'_> {
        QueryParameters::new(self.0.query())
    }
}

impl<S: Sync> FromRequestParts<S> for Query {
    type Rejection = Infallible;

    async fn from_request_parts(head: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self(head.uri.clone()))
    }
}
