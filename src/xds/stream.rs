//! Drives one xDS stream: feeds requests to the protocol state machine and yields its responses.
//!
//! The stream only makes progress while the client reads, so nothing is buffered for a stalled client.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use rs_registry_core::registry::AppName;
use rs_registry_support::metrics::GaugeGuard;
use rs_registry_support::runtime::blocking;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Status, Streaming};

use super::catalog::Source;
use super::client::Client;
use super::message::Node;
use super::progress::Follower;
use super::protocol::Protocol;
use super::resource_type::ResourceType;
use super::scope::Scope;
use super::service::{Asker, Shared};
use super::subscription::Refusal;
use crate::auth::Rights;
use crate::changes::{ChangeFeed, Position, What};
use crate::serving::Clients;

/// How often to recheck that the client is still authorized.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A stream that sends no request within this time is closed to free its slot.
const FIRST_REQUEST: Duration = Duration::from_secs(30);
/// Client IDs are truncated to this length.
const MAX_NAME_CHARS: usize = 128;
/// NACK reasons are truncated to this length in logs.
const MAX_REASON_CHARS: usize = 1000;

pub struct Stream<P: Protocol> {
    shared: Arc<Shared>,
    asker: Asker,
    requests: Streaming<P::Request>,
    protocol: P,
    /// `None` until the first request.
    client: Option<Known>,
    begun: Instant,
    _count: GaugeGuard,
    _place: OwnedSemaphorePermit,
}

struct Known {
    client: Client,
    id: String,
    follower: Follower,
}

/// The events that wake a stream.
enum Event<R> {
    Request(R),
    /// The registry changed, at the given time if known.
    Change(Option<Instant>),
    /// Time to recheck the client's permissions.
    Check,
    /// The client closed the stream.
    End,
    /// A request could not be decoded, or the connection was lost.
    Failed(Status),
    /// This node stopped serving streaming clients.
    Closed,
    /// The client sent no initial request in time.
    Silence,
}

impl<P: Protocol> Stream<P> {
    pub fn new(
        shared: Arc<Shared>,
        asker: Asker,
        requests: Streaming<P::Request>,
        place: OwnedSemaphorePermit,
    ) -> Self {
        Self {
            begun: Instant::now(),
            _count: GaugeGuard::new(&shared.metrics.streams),
            shared,
            asker,
            requests,
            protocol: P::default(),
            client: None,
            _place: place,
        }
    }

    /// Yields responses until either side closes the stream.
    pub fn responses(self) -> BoxStream<'static, Result<P::Response, Status>> {
        let next = |stream: Option<Self>| async move {
            let mut stream = stream?;
            match stream.next().await {
                Ok(Some(response)) => Some((Ok(response), Some(stream))),
                Ok(None) => None,
                Err(status) => Some((Err(status), None)),
            }
        };
        stream::unfold(Some(self), next).boxed()
    }

    async fn next(&mut self) -> Result<Option<P::Response>, Status> {
        let mut changed_at = None;
        loop {
            if !self.asker.rights.as_ref().is_none_or(Rights::hold) {
                return Err(Status::unavailable(
                    "the auth file on this node changed: reconnect to authenticate again",
                ));
            }
            if let Some(response) = self.look().await? {
                if let Some(changed_at) = changed_at {
                    self.shared.metrics.delay.observe(Instant::elapsed(&changed_at));
                }
                return Ok(Some(response));
            }
            changed_at = None;
            match self.event().await {
                Event::Request(request) => {
                    self.take(request)?;
                    self.log_unknown_names();
                }
                Event::Change(at) => changed_at = at,
                Event::Check => {}
                Event::End => return Ok(None),
                Event::Failed(status) => return Err(status),
                Event::Closed => {
                    return Err(Status::unavailable(
                        "node is shutting down or isolated from the cluster: connect to another node",
                    ));
                }
                Event::Silence => {
                    return Err(Status::deadline_exceeded(format!(
                        "no request received within {FIRST_REQUEST:?}"
                    )));
                }
            }
        }
    }

    async fn event(&mut self) -> Event<P::Request> {
        let Self { requests, client, shared, begun, asker, .. } = self;
        let is_silent = client.is_none();
        let changed = async {
            match client {
                Some(known) => known.follower.changed().await,
                None => pending().await,
            }
        };
        tokio::select! {
            request = requests.message() => match request {
                Ok(Some(request)) => Event::Request(request),
                Ok(None) => Event::End,
                Err(status) => Event::Failed(status),
            },
            at = changed => Event::Change(at),
            () = shared.standing.until_closed_to(Clients::Stay) => Event::Closed,
            () = sleep_until(*begun + FIRST_REQUEST), if is_silent => Event::Silence,
            () = sleep(CHECK_INTERVAL), if asker.rights.is_some() => Event::Check,
        }
    }

    /// Computes the next response from the current view, and publishes the client's progress.
    async fn look(&mut self) -> Result<Option<P::Response>, Status> {
        let Self { shared, protocol, client, .. } = self;
        let Some(known) = client else { return Ok(None) };
        let mut view = shared.state_machine.view();
        // The view must not be older than the scope, or a change between them would be missed.
        while known.follower.set_scope(Scope::of(protocol.subscriptions(), &view)) {
            view = shared.state_machine.view();
        }
        let response = if protocol.subscriptions().are_large(&view) {
            let (looked, response) = look_elsewhere(shared, std::mem::take(protocol), &known.client).await?;
            *protocol = looked;
            response
        } else {
            next(shared, protocol, &known.client)
        };
        let subscriptions = protocol.subscriptions();
        let refused = subscriptions.refused();
        known
            .follower
            .refuses(refused.map(|(index, names)| (Scope::of_names(&names, &view).interest(), index)));
        known.follower.accepted(subscriptions.delivered());
        Ok(response)
    }

    fn take(&mut self, request: P::Request) -> Result<(), Status> {
        let node = self.client.is_none().then(|| P::node(&request).cloned().unwrap_or_default());
        let refusal = self.protocol.take(request);
        let refusal = refusal.map_err(|error| Status::resource_exhausted(error.to_string()))?;
        if let Some(node) = node {
            self.client = Some(self.introduced(&node));
        }
        if let (Some(Refusal { resource_type, reason }), Some(known)) = (refusal, &self.client) {
            let refused = &self.shared.metrics.refused;
            match &resource_type {
                ResourceType::Clusters => refused.clusters.inc(),
                ResourceType::Endpoints => refused.endpoints.inc(),
                ResourceType::Listeners => refused.listeners.inc(),
                ResourceType::Other(_) => refused.others.inc(),
            };
            let reason: String = reason.chars().take(MAX_REASON_CHARS).collect();
            if let Some(suppressed) = self.shared.refusal_due(&reason) {
                tracing::warn!(
                    client = known.id, from = %self.asker.address, resources = resource_type.url(), reason,
                    untold = suppressed,
                    "xDS client rejected an update and keeps its previous configuration"
                );
            }
        }
        Ok(())
    }

    /// Helps diagnose misspelled names, which the client sees only as failing calls.
    fn log_unknown_names(&self) {
        let Some(known) = &self.client else { return };
        let view = self.shared.state_machine.view();
        for name in self.protocol.subscriptions().unknown_names(&view) {
            if let Some(suppressed) = self.shared.unknown_name_due(name) {
                tracing::info!(
                    client = known.id, from = %self.asker.address, name, untold = suppressed,
                    "xDS client requested a name that is not registered"
                );
            }
        }
    }

    fn introduced(&self, node: &Node) -> Known {
        let id: String = node.id.chars().take(MAX_NAME_CHARS).collect();
        let agent = [&*node.user_agent_name, &*id].into_iter().filter(|text| !text.is_empty());
        let agent = agent.collect::<Vec<_>>().join(" ");
        let scope = Scope::of(self.protocol.subscriptions(), &self.shared.state_machine.view());
        let follower = Follower::new(&self.shared, &self.asker, &agent, scope);
        Known { client: Client::new(node, self.asker.is_apart), id, follower }
    }
}

/// Computes the next response from the current view.
fn next<P: Protocol>(shared: &Shared, protocol: &mut P, client: &Client) -> Option<P::Response> {
    let view = shared.state_machine.view();
    let changes = shared.state_machine.changes();
    let source = Source {
        catalog: &shared.catalog,
        view: &view,
        client,
        changed_since: &|index| changed_since(changes, index),
    };
    protocol.next(&source)
}

/// Runs [`next_response`] on a blocking thread: the first wildcard subscription decodes the whole registry.
async fn look_elsewhere<P: Protocol>(
    shared: &Arc<Shared>,
    mut protocol: P,
    client: &Client,
) -> Result<(P, Option<P::Response>), Status> {
    let (shared, client) = (shared.clone(), client.clone());
    // The semaphore is never closed.
    let place = shared.large_looks.clone().acquire_owned().await;
    let looking = blocking(move || {
        let response = next(&shared, &mut protocol, &client);
        drop(place);
        (protocol, response)
    });
    looking.await.map_err(|error| Status::internal(error.to_string()))
}

/// Returns the applications that changed after a log index, or `None` if there are too many or the change
/// feed has been truncated.
fn changed_since(changes: &ChangeFeed, index: u64) -> Option<BTreeSet<AppName>> {
    let part = changes.after(Position::end_of(index), &[]).ok()?;
    let application = |what: &What| match what {
        What::Instance { key, .. } => Some(key.app.clone()),
        What::SelfPreservation { .. } | What::Alert(_) => None,
    };
    part.is_last.then(|| part.changes.iter().filter_map(|change| application(&change.what)).collect())
}
