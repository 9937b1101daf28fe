//! Registry reads, served from this node's view, and Eureka's server status document.

use std::borrow::Cow;
use std::sync::Arc;

use axum::Extension;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::IntoResponse;
use rs_registry_core::eureka::WireFormat;
use rs_registry_core::registry::AppName;
use rs_registry_core::view::{FetchKind, LaneSelection, Page, PageQuery, Resource, View};
use rs_registry_support::runtime::{MAX_INLINE_INSTANCES, blocking};
use serde_json::json;

use super::client_read::{CONSISTENCY, SelectedView};
use super::extract::PathNames;
use super::fetch::Fetch;
use crate::http::error::HttpError;
use crate::http::request::{self, QueryParameters};
use crate::http::response::{
    HttpResponse, INDEX_HEADER, PROVISIONAL_HEADER, empty, json as json_response, matches_if_none_match,
    not_modified, page, text,
};
use crate::http::state::AppState;
use crate::serving::{ClientKind, linearize};

const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-registry-known-leader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-registry-last-contact");

pub(crate) async fn applications(mut fetch: Fetch) -> Result<HttpResponse, HttpError> {
    let only = fetch.arrival.path.options.applications.clone().map(Cow::Owned);
    fetch.serve(Resource::Bulk { kind: FetchKind::Full, only }).await
}

pub(crate) async fn delta(mut fetch: Fetch) -> Result<HttpResponse, HttpError> {
    let only = fetch.arrival.path.options.applications.clone().map(Cow::Owned);
    fetch.serve(Resource::Bulk { kind: FetchKind::Delta, only }).await
}

pub(crate) async fn application(path: PathNames, mut fetch: Fetch) -> Result<HttpResponse, HttpError> {
    fetch.serve(Resource::Application { app: path.app().into() }).await
}

pub(crate) async fn instance(path: PathNames, mut fetch: Fetch) -> Result<HttpResponse, HttpError> {
    fetch.serve(Resource::Instance { app: path.app().into(), id: path.id().into() }).await
}

pub(crate) async fn instance_by_id(path: PathNames, mut fetch: Fetch) -> Result<HttpResponse, HttpError> {
    fetch.serve(Resource::InstanceById { id: path.id().into() }).await
}

pub(crate) async fn vip(path: PathNames, mut fetch: Fetch) -> Result<HttpResponse, HttpError> {
    fetch.serve(Resource::Vip { name: path.name().into() }).await
}

pub(crate) async fn secure_vip(path: PathNames, mut fetch: Fetch) -> Result<HttpResponse, HttpError> {
    fetch.serve(Resource::SecureVip { name: path.name().into() }).await
}

/// Waits until this node can satisfy the request's `?consistency=`: `local` (the default) or `linearizable`.
///
/// A node rejects local reads if it has no data, or knows that its data is stale, because clients trust any response.
pub(crate) async fn ensure_consistency(
    state: &AppState,
    parameters: &QueryParameters<'_>,
) -> Result<(), HttpError> {
    match parameters.first(CONSISTENCY).as_deref() {
        None | Some("local") => match state.serving.current().rejection(ClientKind::Polling) {
            Some(reason) => Err(HttpError::NotServing(reason)),
            None => Ok(()),
        },
        Some("linearizable") => {
            Box::pin(linearize(&state.consensus, &state.peers)).await?;
            if state.state_machine.import_gate().is_open() { Ok(()) } else { Err(HttpError::NoData) }
        }
        Some(_) => Err(HttpError::BadParameter(CONSISTENCY)),
    }
}

/// Serves a page. `registered_names` are the names that the applications of a filtered bulk read may be
/// registered under; only their changes invalidate the ETag.
pub(crate) async fn read(
    state: &AppState,
    selected: &SelectedView,
    query: &PageQuery<'_>,
    registered_names: Option<&[AppName]>,
    headers: &HeaderMap,
) -> Result<HttpResponse, HttpError> {
    let SelectedView { index, view, provisional, .. } = selected;
    let mut response = match load_page(state, view, query).await {
        None => empty(StatusCode::NOT_FOUND),
        // An ETag would let the client validate its incomplete cache.
        Some(found) if selected.forces_full_fetch() => page_response(state, found)?,
        // This ETag is never validated. It replaces the client's previous one, and positions its next long poll.
        Some(found) if provisional.is_some() => {
            let tag = format!("W/\"{}-provisional-{}\"", selected.committed_index(), view.index());
            with_etag(page_response(state, found)?, HeaderValue::try_from(tag).ok())
        }
        Some(found) => {
            let last_change = view.last_modified_index(registered_names);
            let tag = entity_tag(last_change, &found, query.format, query.lanes.as_deref());
            let is_unchanged = tag.as_ref().is_some_and(|tag| matches_if_none_match(headers, tag));
            with_etag(if is_unchanged { not_modified() } else { page_response(state, found)? }, tag)
        }
    };
    add_freshness_headers(state, *index, response.headers_mut());
    if let Some(provisional) = provisional
        && provisional.active_entries > 0
    {
        response.headers_mut().insert(PROVISIONAL_HEADER, provisional.active_entries.into());
    }
    Ok(response)
}

fn page_response(state: &AppState, found: Page) -> Result<HttpResponse, HttpError> {
    let Ok(permit) = state.unsent_pages.admit(&found) else {
        state.load_shedder.record_shed_fetch();
        return Err(HttpError::Overloaded);
    };
    Ok(page(found, permit))
}

async fn load_page(state: &AppState, view: &Arc<View>, query: &PageQuery<'_>) -> Option<Page> {
    let cached = view.cached_page(query);
    let to_encode = if cached.is_some() { Some(0) } else { view.instances_to_encode(query) };
    let caches = &state.metrics.pages;
    match query.resource {
        Resource::Bulk { kind: FetchKind::Full, .. } => caches.apps.record(cached.is_some()),
        Resource::Bulk { kind: FetchKind::Delta, .. } => caches.delta.record(cached.is_some()),
        // Unknown applications and layered lanes are never cached, so do not count them as misses.
        Resource::Application { .. } if cached.is_some() || to_encode > Some(0) => {
            caches.app.record(cached.is_some());
        }
        _ => {}
    }
    if to_encode.is_some_and(|instances| instances <= MAX_INLINE_INSTANCES) {
        return cached.or_else(|| view.page(query));
    }
    // Encoding can be slow, and the async worker also handles other requests and Raft heartbeats.
    let shared_view = view.clone();
    let owned_query = Box::new(query.to_static());
    // The semaphore is never closed.
    let permit = Box::pin(state.page_builds.clone().acquire_owned()).await;
    let build = move || {
        let _permit = permit;
        shared_view.page(&owned_query)
    };
    blocking(build).await.unwrap_or_else(|_| view.page(query))
}

/// The ETag is weak because renewal timestamps can change without changing it.
fn entity_tag(
    last_change: u64,
    page: &Page,
    format: WireFormat,
    lanes: Option<&LaneSelection>,
) -> Option<HeaderValue> {
    let gzip_suffix = if page.gzip() { "-gzip" } else { "" };
    let lanes = lanes.map(|lanes| format!("-{lanes}")).unwrap_or_default();
    let tag = ["W/\"", &last_change.to_string(), "-", format.name(), gzip_suffix, &lanes, "\""].concat();
    HeaderValue::try_from(tag).ok()
}

fn with_etag(mut response: HttpResponse, tag: Option<HeaderValue>) -> HttpResponse {
    if let Some(tag) = tag {
        response.headers_mut().insert(header::ETAG, tag);
    }
    response
}

/// Adds the headers that report how stale this node's response may be.
fn add_freshness_headers(state: &AppState, index: u64, headers: &mut HeaderMap) {
    let staleness_ms = u64::try_from(state.consensus.staleness().as_millis()).unwrap_or(u64::MAX);
    let knows_leader_value = if state.consensus.knows_leader() { "true" } else { "false" };
    headers.insert(INDEX_HEADER, HeaderValue::from(index));
    headers.insert(KNOWN_LEADER, HeaderValue::from_static(knows_leader_value));
    headers.insert(LAST_CONTACT, HeaderValue::from(staleness_ms));
}

/// `GET status`: Eureka's server status document, limited to the fields that apply here.
pub(crate) async fn server_status(mut fetch: Fetch) -> Result<impl IntoResponse, HttpError> {
    let format = request::format(&fetch.head.headers)?;
    let waited = fetch.wait(None).await;
    let consistency = ensure_consistency(&fetch.state, &QueryParameters::new(fetch.head.uri.query())).await;
    Ok((waited.map(Extension), consistency.map(|()| status_document(&fetch.state, format))))
}

fn status_document(state: &AppState, format: WireFormat) -> HttpResponse {
    let consensus = &state.consensus;
    let status = consensus.status();
    let peer_descriptions = state.peers.descriptions();
    let replicas: Vec<String> = status
        .nodes
        .keys()
        .filter(|id| **id != consensus.node_id())
        .filter_map(|id| peer_descriptions.get(id))
        .map(|peer| {
            format!("{}://{}{}/eureka/", state.scheme(), peer.http_addr, &*state.config.http_base_path)
        })
        .collect();
    let replicas = replicas.join(", ");
    let healthy = consensus.knows_leader();
    match format.full() {
        WireFormat::Json | WireFormat::CompactJson => json_response(
            StatusCode::OK,
            &json!({
                "generalStats": {"environment": "rs-registry", "num-of-cpus": cpus().to_string()},
                "applicationStats": {"registered-replicas": replicas},
                "healthy": healthy,
            }),
        ),
        WireFormat::Xml | WireFormat::CompactXml => {
            let body = format!(
                "<com.netflix.eureka.util.StatusInfo>\n  <generalStats>\n    \
                 <environment>rs-registry</environment>\n    <num-of-cpus>{}</num-of-cpus>\n  \
                 </generalStats>\n  <applicationStats>\n    \
                 <registered-replicas>{}</registered-replicas>\n  </applicationStats>\n  \
                 <isHeathly>{healthy}</isHeathly>\n</com.netflix.eureka.util.StatusInfo>",
                cpus(),
                quick_xml::escape::escape(replicas.as_str()),
            );
            text(StatusCode::OK, format.media_type(), body)
        }
    }
}

fn cpus() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
