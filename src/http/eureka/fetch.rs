//! The steps that all Eureka reads share:
//!
//! 1. **Identify** the client by its cookie, or else by its address, and load what this node has delivered to it.
//! 2. **Wait** for a long poll, or for this node to catch up with the cookie.
//! 3. **Select** the committed or the provisional view. A large response queues first, and shares a view with the
//!    others in the queue.
//! 4. **Respond**, with a cookie that describes the client's cache.
//! 5. **Record the delivery** once the socket has accepted the last byte. Drains wait for that. A delta request can
//!    reach another worker first, so it waits briefly for the outcome of its client's full fetch.
//!
//! A request does not count as in flight while it waits or queues, or it could keep renewals out. Few requests do
//! either, so those futures are boxed.

use std::borrow::Cow;
use std::convert::Infallible;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{FromRequest, Request};
use axum::http::header;
use axum::http::request::Parts;
use axum::response::IntoResponse;
use rs_registry_core::eureka::accepts_gzip;
use rs_registry_core::view::{AppView, FetchKind, PageQuery, Resource, View};
use rs_registry_support::runtime::lock;

use super::client_read::{ClientRead, current_snapshot, is_linearizable};
use super::read;
use crate::http::error::HttpError;
use crate::http::extract::{Arrival, RequestContext};
use crate::http::overload::{InFlightPermit, MAX_CHEAP_INSTANCES, Work};
use crate::http::request::{self, QueryParameters};
use crate::http::response::{HttpResponse, LongPollDuration};
use crate::http::state::AppState;
use crate::http::watch::long_poll::{ClientPosition, LongPoll};
use crate::http::watch::reader_cookie::{self, ReaderCookie};

/// Extracts a request to read the registry.
pub(crate) struct Fetch {
    pub state: Arc<AppState>,
    pub arrival: Arc<Arrival>,
    pub head: Parts,
    permit: InFlightPermit,
}

impl FromRequest<RequestContext> for Fetch {
    type Rejection = Infallible;

    async fn from_request(request: Request, context: &RequestContext) -> Result<Self, Infallible> {
        let (mut head, _) = request.into_parts();
        // A long poll would retain their memory.
        drop(mem::take(&mut head.extensions));
        let permit = mem::take(&mut *lock(&context.permit));
        Ok(Self { state: context.state.clone(), arrival: context.arrival.clone(), head, permit })
    }
}

impl Fetch {
    pub(super) async fn serve(&mut self, resource: Resource<'_>) -> Result<HttpResponse, HttpError> {
        let is_delta = matches!(resource, Resource::Bulk { kind: FetchKind::Delta, .. });
        // A delta request can overtake its client's full fetch.
        if is_delta
            && let Some(cookie) = ReaderCookie::own(&self.head.headers)
            && let Some(full_fetch) = self.state.readers.full_fetch_wait(cookie.reader).map(Box::pin)
        {
            self.permit.release();
            full_fetch.await;
            self.permit.reacquire().await;
        }
        let mut client = ClientRead::begin(&self.state, &self.arrival, &self.head, &resource);
        let long_poll = if is_delta { self.long_poll(&client) } else { None };
        let waited = self.wait(long_poll).await;

        let state = &*self.state;
        let instances = if ClientRead::is_servable(state, &self.head) {
            instance_count(&resource, client.select(state, &self.head, current_snapshot(state)))
        } else {
            instance_count(&resource, &state.state_machine.view())
        };
        let mut _slot = None;
        if instances > MAX_CHEAP_INSTANCES {
            let work = if waited.is_some() { Work::LongPoll } else { Work::Fetch };
            self.permit.release();
            let slot = Box::pin(client.wait_for_turn(state, &self.head, work)).await?;
            // Waiting for the leader must not block local reads.
            _slot = (!is_linearizable(&self.head.uri)).then_some(slot);
            self.permit.reacquire().await;
        }

        let mut response = self.respond(resource, &mut client).await.into_response();
        if let Some(waited) = waited {
            response.extensions_mut().insert(waited);
        }
        Ok(response)
    }

    fn long_poll(&self, client: &ClientRead) -> Option<LongPoll> {
        let Self { state, arrival, head, .. } = self;
        let max_wait = arrival.path.options.hold?;
        let last_sent = arrival.connection.last_sent.as_ref()?;
        let is_recent = client.is_recent_reader(state);
        let cluster = state.state_machine.cluster_tag();
        let position = ClientPosition::new(&head.headers, client.cookie(), last_sent, is_recent, cluster);
        LongPoll::new(max_wait, &arrival.path.options, &head.headers, position, client.cookie())
    }

    /// Waits for this node to catch up with the client, and then for the long poll. Returns `None` if neither applies.
    pub(super) async fn wait(&mut self, long_poll: Option<LongPoll>) -> Option<LongPollDuration> {
        let unapplied_index = reader_cookie::unapplied_index(&self.state, &self.head.headers);
        if self.arrival.connection.is_single_request() || (unapplied_index.is_none() && long_poll.is_none()) {
            return None;
        }
        self.permit.release();
        let start = Instant::now();
        let max_wait = long_poll.as_ref().map_or(Duration::MAX, LongPoll::max_wait);
        let is_caught_up = match unapplied_index {
            Some(index) => Box::pin(reader_cookie::wait(&self.state, index, max_wait)).await,
            None => true,
        };
        if is_caught_up && let Some(long_poll) = long_poll {
            Box::pin(long_poll.wait(&self.state, start.elapsed())).await;
        }
        let waited = LongPollDuration(start.elapsed());
        self.permit.reacquire().await;
        Some(waited)
    }

    async fn respond(
        &self,
        resource: Resource<'_>,
        client: &mut ClientRead,
    ) -> Result<HttpResponse, HttpError> {
        let Self { state, arrival, head, .. } = self;
        let format = request::format(&head.headers)?;
        read::ensure_consistency(state, &QueryParameters::new(head.uri.query())).await?;
        reader_cookie::check(state, &head.headers)?;
        let options = &arrival.path.options;
        let gzip = accepts_gzip(request::joined_header(&head.headers, &header::ACCEPT_ENCODING).as_deref());
        let names = if client.reads_all() { options.registered_names() } else { None };
        let query = PageQuery { resource, lanes: options.lanes().map(Cow::Owned), format, gzip };
        let selected = client.take_view(state, head);
        let mut response = read::read(state, &selected, &query, names.as_deref(), &head.headers).await?;
        client.finish(state, &head.headers, &selected, &mut response);
        if options.hold.is_some()
            && let Some(last_sent) = &arrival.connection.last_sent
        {
            last_sent.record(&query.resource, response.headers());
        }
        Ok(response)
    }
}

/// The number of instances that a response is built from.
fn instance_count(resource: &Resource<'_>, view: &View) -> usize {
    let count = |app: &str| view.application(app).map_or(0, AppView::instance_count);
    match resource {
        Resource::Bulk { kind, only } => {
            let all = if *kind == FetchKind::Delta { view.delta_count() } else { view.instance_count() };
            only.as_ref().map_or(all, |apps| all.min(apps.iter().map(|app| count(app.as_str())).sum()))
        }
        Resource::Application { app } => count(&app.to_uppercase()),
        Resource::Vip { name } | Resource::SecureVip { name } => {
            view.applications_with_vip(name).map(|app| count(app.as_str())).sum()
        }
        Resource::Instance { .. } | Resource::InstanceById { .. } => 1,
    }
}
