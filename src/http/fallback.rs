//! The handlers for unknown paths and unsupported methods.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::IntoResponse;

use crate::http::error::HttpError;
use crate::http::extract::Arrival;
use crate::http::middleware::wrong_url;
use crate::http::path::is_prefix;
use crate::http::rejection::with_reason;
use crate::http::request::joined_header;
use crate::http::response::{HttpResponse, empty, redirect};
use crate::http::state::AppState;

/// Redirects a browser that opens a bare Eureka prefix, such as `/eureka/`, to the dashboard.
pub(crate) async fn not_found(
    State(state): State<Arc<AppState>>,
    State(arrival): State<Arc<Arrival>>,
    method: Method,
    headers: HeaderMap,
) -> Result<HttpResponse, HttpError> {
    if let Some(error) = arrival.path.error {
        return Err(error.into());
    }
    let path = arrival.path.as_sent();
    wrong_url::log_unknown_path(path, arrival.connection.client.from, &state.config);
    let is_browser = matches!(method, Method::GET | Method::HEAD)
        && joined_header(&headers, &header::ACCEPT).is_some_and(|accept| accept.contains("text/html"));
    if is_browser && is_prefix(path) {
        return Ok(match path.matches('/').count() {
            0 | 1 => redirect("./"),
            slashes => redirect(&"../".repeat(slashes - 1)),
        });
    }
    Ok(with_reason(empty(StatusCode::NOT_FOUND), "no such route"))
}

pub(crate) async fn other_method(
    State(state): State<Arc<AppState>>,
    State(arrival): State<Arc<Arrival>>,
    method: Method,
    allow: String,
) -> impl IntoResponse {
    wrong_url::log_unsupported_method(arrival.path.as_sent(), arrival.connection.client.from, &state.config);
    let response = match method {
        Method::OPTIONS => empty(StatusCode::OK),
        _ => with_reason(empty(StatusCode::METHOD_NOT_ALLOWED), "the route does not support this method"),
    };
    ([(header::ALLOW, allow)], response)
}
