//! Operator endpoints: health checks, metrics, the dashboard and the admin API.

pub(crate) mod alerts;
pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod dashboard;
pub(crate) mod health_checks;
pub(crate) mod history;
pub(crate) mod listings;
pub(crate) mod metrics;
pub(crate) mod prometheus;
pub(crate) mod sign_in;
pub(crate) mod statuses;

use axum::http::header;
use axum::response::IntoResponse;

pub(crate) async fn openapi() -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], rs_registry_api::OPENAPI)
}
