//! Registry reads, served from this node's view.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use rs_registry_core::eureka::{WireFormat, accepts_gzip};
use rs_registry_core::registry::AppName;
use rs_registry_core::view::{Bulk, Lanes, Layers, Page, View};
use rs_registry_support::metrics::PageReads;
use rs_registry_support::runtime::{FEW_INSTANCES, blocking};

use crate::http::answer::{Answer, empty, not_modified, page};
use crate::http::error::HttpError;
use crate::http::request;
use crate::http::request::{InstancePath, Parameters};
use crate::http::state::AppState;
use crate::http::tag::{INDEX, is_known};
use crate::raft::Freshness;
use crate::serving::Clients;

const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-registry-known-leader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-registry-last-contact");

/// Waits until this node can satisfy the request's `?consistency=`: `local` (the default) or `linearizable`.
///
/// A node that has never had any data rejects local reads, because clients would trust an empty registry.
pub async fn consistency(state: &AppState, parameters: &Parameters<'_>) -> Result<(), HttpError> {
    const NAME: &str = "consistency";
    match parameters.first(NAME).as_deref() {
        None | Some("local") if !state.standing.now().serves(Clients::Read) => Err(HttpError::NothingYet),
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
        bulk: Bulk,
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
    lanes: Option<&Lanes>,
    headers: &HeaderMap,
    format: WireFormat,
) -> Answer {
    // Load the index before the view, so that the header is never ahead of the body.
    let index = state.state_machine.last_applied();
    let view = state.state_machine.view();
    let pages = &state.metrics.pages;
    let gzip = accepts_gzip(request::joined(headers, &header::ACCEPT_ENCODING).as_deref());
    let found = match resource {
        Resource::Bulk { bulk: of, only, .. } => {
            let reads = if of == Bulk::Full { &pages.apps } else { &pages.delta };
            Some(match (only, lanes) {
                (None, None) => bulk(&view, of, format, gzip, reads).await,
                (Some(only), None) => Box::pin(selected(&view, only, of, format, gzip, reads)).await,
                (only, Some(lanes)) => {
                    Box::pin(with_lanes(&view, lanes, only, of, format, gzip, reads)).await
                }
            })
        }
        _ if let Some(Lanes::Layered(layers)) = lanes => {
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
    let mut answer = match found {
        None => empty(StatusCode::NOT_FOUND),
        Some(found) => {
            let names = if let Resource::Bulk { names, .. } = resource { names } else { None };
            let tag = entity_tag(view.last_change(names), &found, format, lanes);
            let is_known = tag.as_ref().is_some_and(|tag| is_known(headers, tag));
            tagged(if is_known { not_modified() } else { page(found) }, tag)
        }
    };
    describe(state, index, answer.headers_mut());
    answer
}

async fn bulk(view: &Arc<View>, bulk: Bulk, format: WireFormat, gzip: bool, reads: &PageReads) -> Page {
    let made = view.bulk_if_made(bulk, format, gzip);
    reads.read(made.is_some());
    match made {
        Some(page) => page,
        None => on_blocking_thread(view, move |view| view.bulk(bulk, format, gzip)).await,
    }
}

async fn selected(
    view: &Arc<View>,
    only: &[AppName],
    bulk: Bulk,
    format: WireFormat,
    gzip: bool,
    reads: &PageReads,
) -> Page {
    let made = view.selected_if_made(only, bulk, format, gzip);
    reads.read(made.is_some());
    match made {
        Some(page) => page,
        None => {
            let only: Arc<[AppName]> = only.into();
            on_blocking_thread(view, move |view| view.selected(&only, bulk, format, gzip)).await
        }
    }
}

async fn with_lanes(
    view: &Arc<View>,
    lanes: &Lanes,
    only: Option<&[AppName]>,
    bulk: Bulk,
    format: WireFormat,
    gzip: bool,
    reads: &PageReads,
) -> Page {
    let made = only.is_none().then(|| view.bulk_with_if_made(lanes, bulk, format, gzip)).flatten();
    reads.read(made.is_some());
    if let Some(page) = made {
        return page;
    }
    let (lanes, only) = (Arc::new(lanes.clone()), only.map(Arc::<[AppName]>::from));
    on_blocking_thread(view, move |view| match &only {
        None => view.bulk_with(&lanes, bulk, format, gzip),
        Some(only) => view.selected_with(&lanes, only, bulk, format, gzip),
    })
    .await
}

/// Reads one application, instance or VIP for a client with layered lanes.
async fn in_lane(
    view: &Arc<View>,
    resource: Resource<'_>,
    layers: &Layers,
    format: WireFormat,
) -> Option<Page> {
    let layers = Arc::new(layers.clone());
    match resource {
        Resource::Bulk { .. } => None,
        Resource::Application { app } => {
            let app = AppName::parse(app).ok()?;
            on_blocking_thread(view, move |view| view.app_with(&layers, &app, format)).await
        }
        Resource::Instance(InstancePath { app, id }) => {
            let (app, id) = (AppName::parse(app).ok()?, id.to_owned());
            on_blocking_thread(view, move |view| view.instance_with(&layers, &app, &id, format.full())).await
        }
        Resource::InstanceById { id } => {
            let id = id.to_owned();
            on_blocking_thread(view, move |view| view.instance_by_id_with(&layers, &id, format.full())).await
        }
        Resource::Vip { name } => {
            let name = name.to_owned();
            Some(on_blocking_thread(view, move |view| view.vip_with(&layers, &name, format)).await)
        }
        Resource::SecureVip { name } => {
            let name = name.to_owned();
            Some(on_blocking_thread(view, move |view| view.svip_with(&layers, &name, format)).await)
        }
    }
}

async fn application(view: &Arc<View>, app: String, format: WireFormat, reads: &PageReads) -> Option<Page> {
    let instances = view.application(app.as_str())?.instance_count();
    let made = view.app_if_made(app.as_str(), format);
    reads.read(made.is_some());
    match made {
        Some(page) => Some(page),
        None if instances <= FEW_INSTANCES => view.app(app.as_str(), format),
        None => on_blocking_thread(view, move |view| view.app(app.as_str(), format)).await,
    }
}

/// Runs `encode` on a blocking thread. Encoding the first page after a change can be slow, and the async
/// worker also handles other requests and Raft heartbeats.
async fn on_blocking_thread<T: Send + 'static>(
    view: &Arc<View>,
    make: impl Fn(&View) -> T + Clone + Send + 'static,
) -> T {
    let (shared, making) = (view.clone(), make.clone());
    blocking(move || making(&shared)).await.unwrap_or_else(|_| make(view))
}

/// The ETag is weak because renewal timestamps can change without changing it.
fn entity_tag(
    last_change: u64,
    page: &Page,
    format: WireFormat,
    lanes: Option<&Lanes>,
) -> Option<HeaderValue> {
    let packed = if page.gzip() { "-gzip" } else { "" };
    let lanes = lanes.map(|lanes| format!("-{lanes}")).unwrap_or_default();
    let tag = ["W/\"", &last_change.to_string(), "-", format.name(), packed, &lanes, "\""].concat();
    HeaderValue::try_from(tag).ok()
}

fn tagged(mut answer: Answer, tag: Option<HeaderValue>) -> Answer {
    if let Some(tag) = tag {
        answer.headers_mut().insert(header::ETAG, tag);
    }
    answer
}

/// Adds the headers that report how stale this node's response may be.
fn describe(state: &AppState, index: u64, headers: &mut HeaderMap) {
    let Freshness { last_contact, knows_leader } = state.consensus.freshness();
    let contact_ms = u64::try_from(last_contact.as_millis()).unwrap_or(u64::MAX);
    let known = if knows_leader { "true" } else { "false" };
    headers.insert(INDEX, HeaderValue::from(index));
    headers.insert(KNOWN_LEADER, HeaderValue::from_static(known));
    headers.insert(LAST_CONTACT, HeaderValue::from(contact_ms));
}
