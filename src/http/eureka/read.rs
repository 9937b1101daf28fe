//! Registry reads, served from this node's view.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use rs_registry_core::eureka::{WireFormat, accepts_gzip};
use rs_registry_core::registry::AppName;
use rs_registry_core::view::{FetchKind, LaneLayers, LaneSelection, Page, View};
use rs_registry_support::metrics::CacheCounters;
use rs_registry_support::runtime::{MAX_INLINE_INSTANCES, blocking};

use crate::http::error::HttpError;
use crate::http::etag::{INDEX_HEADER, matches_if_none_match};
use crate::http::request;
use crate::http::request::{InstancePath, QueryParameters};
use crate::http::response::{HttpResponse, empty, not_modified, page};
use crate::http::state::AppState;
use crate::raft::Freshness;
use crate::serving::ClientKind;

const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-registry-known-leader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-registry-last-contact");

/// Waits until this node can satisfy the request's `?consistency=`: `local` (the default) or `linearizable`.
///
/// A node that has never had any data rejects local reads, because clients would trust an empty registry.
pub async fn ensure_consistency(state: &AppState, parameters: &QueryParameters<'_>) -> Result<(), HttpError> {
    const NAME: &str = "consistency";
    match parameters.first(NAME).as_deref() {
        None | Some("local") if !state.serving.current().serves(ClientKind::Polling) => {
            Err(HttpError::NoData)
        }
        None | Some("local") => Ok(()),
        Some("linearizable") => Ok(Box::pin(state.linearizer.wait()).await?),
        Some(_) => Err(HttpError::BadParameter(NAME)),
    }
}

/// A readable registry resource.
#[derive(Debug, Clone, Copy)]
pub enum Resource<'p> {
    /// The full registry or the delta, optionally limited to the applications in `only`. `names` lists the
    /// names that those applications may be registered under.
    Bulk {
        bulk: FetchKind,
        only: Option<&'p [AppName]>,
        names: Option<&'p [AppName]>,
    },
    Application {
        app: &'p str,
    },
    Instance(InstancePath<'p>),
    InstanceById {
        id: &'p str,
    },
    Vip {
        name: &'p str,
    },
    SecureVip {
        name: &'p str,
    },
}

pub async fn read(
    state: &AppState,
    resource: Resource<'_>,
    lanes: Option<&LaneSelection>,
    headers: &HeaderMap,
    format: WireFormat,
) -> HttpResponse {
    // Load the index before the view, so that the header is never ahead of the body.
    let index = state.state_machine.last_applied();
    let view = state.state_machine.view();
    let pages = &state.metrics.pages;
    let gzip = accepts_gzip(request::joined_header(headers, &header::ACCEPT_ENCODING).as_deref());
    let found = match resource {
        Resource::Bulk { bulk: kind, only, .. } => {
            let reads = if kind == FetchKind::Full { &pages.apps } else { &pages.delta };
            Some(match (only, lanes) {
                (None, None) => bulk(&view, kind, format, gzip, reads).await,
                (Some(only), None) => Box::pin(selected(&view, only, kind, format, gzip, reads)).await,
                (only, Some(lanes)) => {
                    Box::pin(with_lanes(&view, lanes, only, kind, format, gzip, reads)).await
                }
            })
        }
        _ if let Some(LaneSelection::Layered(layers)) = lanes => {
            Box::pin(in_lane(&view, resource, layers, format)).await
        }
        Resource::Application { app } => application(&view, app.to_uppercase(), format, &pages.app).await,
        Resource::Instance(InstancePath { app, id }) => {
            view.instance(app.to_uppercase().as_str(), id, format.full())
        }
        Resource::InstanceById { id } => {
            let id = id.to_owned();
            on_blocking_thread(&view, move |view| view.instance_by_id(&id, format.full())).await
        }
        Resource::Vip { name } => {
            let name = name.to_owned();
            Some(on_blocking_thread(&view, move |view| view.vip(&name, format)).await)
        }
        Resource::SecureVip { name } => {
            let name = name.to_owned();
            Some(on_blocking_thread(&view, move |view| view.svip(&name, format)).await)
        }
    };
    let mut response = match found {
        None => empty(StatusCode::NOT_FOUND),
        Some(found) => {
            let names = if let Resource::Bulk { names, .. } = resource { names } else { None };
            let tag = entity_tag(view.last_modified_index(names), &found, format, lanes);
            let is_unchanged = tag.as_ref().is_some_and(|tag| matches_if_none_match(headers, tag));
            with_etag(if is_unchanged { not_modified() } else { page(found) }, tag)
        }
    };
    add_freshness_headers(state, index, response.headers_mut());
    response
}

async fn bulk(
    view: &Arc<View>,
    bulk: FetchKind,
    format: WireFormat,
    gzip: bool,
    reads: &CacheCounters,
) -> Page {
    let cached = view.bulk_if_cached(bulk, format, gzip);
    reads.record(cached.is_some());
    match cached {
        Some(page) => page,
        None => on_blocking_thread(view, move |view| view.bulk(bulk, format, gzip)).await,
    }
}

async fn selected(
    view: &Arc<View>,
    only: &[AppName],
    bulk: FetchKind,
    format: WireFormat,
    gzip: bool,
    reads: &CacheCounters,
) -> Page {
    let cached = view.selected_if_cached(only, bulk, format, gzip);
    reads.record(cached.is_some());
    match cached {
        Some(page) => page,
        None => {
            let only: Arc<[AppName]> = only.into();
            on_blocking_thread(view, move |view| view.selected(&only, bulk, format, gzip)).await
        }
    }
}

async fn with_lanes(
    view: &Arc<View>,
    lanes: &LaneSelection,
    only: Option<&[AppName]>,
    bulk: FetchKind,
    format: WireFormat,
    gzip: bool,
    reads: &CacheCounters,
) -> Page {
    let cached = only.is_none().then(|| view.bulk_for_lanes_if_cached(lanes, bulk, format, gzip)).flatten();
    reads.record(cached.is_some());
    if let Some(page) = cached {
        return page;
    }
    let (lanes, only) = (Arc::new(lanes.clone()), only.map(Arc::<[AppName]>::from));
    on_blocking_thread(view, move |view| match &only {
        None => view.bulk_for_lanes(&lanes, bulk, format, gzip),
        Some(only) => view.selected_for_lanes(&lanes, only, bulk, format, gzip),
    })
    .await
}

/// Reads one application, instance or VIP for a client with layered lanes.
async fn in_lane(
    view: &Arc<View>,
    resource: Resource<'_>,
    layers: &LaneLayers,
    format: WireFormat,
) -> Option<Page> {
    let layers = Arc::new(layers.clone());
    match resource {
        Resource::Bulk { .. } => None,
        Resource::Application { app } => {
            let app = AppName::parse(app).ok()?;
            on_blocking_thread(view, move |view| view.app_for_lanes(&layers, &app, format)).await
        }
        Resource::Instance(InstancePath { app, id }) => {
            let (app, id) = (AppName::parse(app).ok()?, id.to_owned());
            on_blocking_thread(view, move |view| view.instance_for_lanes(&layers, &app, &id, format.full()))
                .await
        }
        Resource::InstanceById { id } => {
            let id = id.to_owned();
            on_blocking_thread(view, move |view| view.instance_by_id_for_lanes(&layers, &id, format.full()))
                .await
        }
        Resource::Vip { name } => {
            let name = name.to_owned();
            Some(on_blocking_thread(view, move |view| view.vip_for_lanes(&layers, &name, format)).await)
        }
        Resource::SecureVip { name } => {
            let name = name.to_owned();
            Some(on_blocking_thread(view, move |view| view.svip_for_lanes(&layers, &name, format)).await)
        }
    }
}

async fn application(
    view: &Arc<View>,
    app: String,
    format: WireFormat,
    reads: &CacheCounters,
) -> Option<Page> {
    let instances = view.application(app.as_str())?.instance_count();
    let cached = view.app_if_cached(app.as_str(), format);
    reads.record(cached.is_some());
    match cached {
        Some(page) => Some(page),
        None if instances <= MAX_INLINE_INSTANCES => view.app(app.as_str(), format),
        None => on_blocking_thread(view, move |view| view.app(app.as_str(), format)).await,
    }
}

/// Runs `encode` on a blocking thread. Encoding the first page after a change can be slow, and the async
/// worker also handles other requests and Raft heartbeats.
async fn on_blocking_thread<T: Send + 'static>(
    view: &Arc<View>,
    encode: impl Fn(&View) -> T + Clone + Send + 'static,
) -> T {
    let (shared, encode_task) = (view.clone(), encode.clone());
    blocking(move || encode_task(&shared)).await.unwrap_or_else(|_| encode(view))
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
    let Freshness { last_contact, knows_leader } = state.consensus.freshness();
    let contact_ms = u64::try_from(last_contact.as_millis()).unwrap_or(u64::MAX);
    let knows_leader_value = if knows_leader { "true" } else { "false" };
    headers.insert(INDEX_HEADER, HeaderValue::from(index));
    headers.insert(KNOWN_LEADER, HeaderValue::from_static(knows_leader_value));
    headers.insert(LAST_CONTACT, HeaderValue::from(contact_ms));
}
