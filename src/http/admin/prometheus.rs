//! `GET /api/prometheus`: instances as targets for Prometheus `http_sd_configs`.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, header};
use rs_registry_core::eureka::accepts_gzip;
use rs_registry_core::view::prometheus_targets;

use crate::changes::InstanceFilter;
use crate::http::admin::listings::scan;
use crate::http::error::{ApiError, HttpError};
use crate::http::extract::Query;
use crate::http::request::joined_header;
use crate::http::response::{HttpResponse, page, with_header};
use crate::http::state::AppState;
use crate::serving::ClientKind;

pub(crate) async fn prometheus(
    State(state): State<Arc<AppState>>,
    query: Query,
    headers: HeaderMap,
) -> Result<HttpResponse, ApiError> {
    let mut filter = InstanceFilter::default();
    for (name, values) in query.parameters().pairs() {
        filter.add(&name, &values).map_err(|error| ApiError::InvalidFilter(error.to_string()))?;
    }
    if let Some(reason) = state.serving.current().rejection(ClientKind::NoFailover) {
        // Prometheus keeps its targets on an error, but would accept an empty or stale list.
        return Err(HttpError::NotServing(reason).into());
    }
    let gzip = accepts_gzip(joined_header(&headers, &header::ACCEPT_ENCODING).as_deref());
    let machine = state.state_machine.clone();
    let build = move || {
        let view = machine.view();
        let applications =
            view.candidate_applications(filter.apps(), filter.vips()).into_iter().map(Arc::as_ref);
        prometheus_targets(applications, |app, registration| filter.matches(app, registration), gzip)
    };
    let targets = scan(&state, build).await?;
    let permit =
        state.unsent_pages.admit(&targets).map_err(|_| ApiError::Busy("too many unsent responses"))?;
    Ok(with_header(page(targets, permit), header::CACHE_CONTROL, HeaderValue::from_static("no-store")))
}
