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

use super::catalog::ResourceSource;
use super::message::Node;
use super::progress::XdsSubscriber;
use super::protocol::{ResourceType, XdsClient, XdsProtocol};
use super::scope::WatchScope;
use super::service::{XdsCaller, XdsShared};
use super::subscription::{Nack, ResourceUpdate, TypeSubscription};
use crate::auth::AuthVersion;
use crate::changes::{ChangeFeed, ChangeKind, FeedPosition};
use crate::serving::ClientKind;

/// How often to recheck that the client is still authorized.
const AUTH_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A stream that sends no request within this time is closed to free its slot.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Client IDs are truncated to this length.
const MAX_NAME_CHARS: usize = 128;
/// NACK reasons are truncated to this length in logs.
const MAX_REASON_CHARS: usize = 1000;

pub(crate) struct XdsStream<P: XdsProtocol> {
    shared: Arc<XdsShared>,
    caller: XdsCaller,
    requests: Streaming<P::Request>,
    protocol: P,
    /// `None` until the first request.
    client: Option<ConnectedClient>,
    opened_at: Instant,
    _gauge: GaugeGuard,
    _permit: OwnedSemaphorePermit,
}

struct ConnectedClient {
    client: XdsClient,
    id: String,
    subscriber: XdsSubscriber,
}

/// The events that wake a stream.
enum StreamEvent<R> {
    Request(R),
    /// The registry changed, at the given time if known.
    Change(Option<Instant>),
    /// Time to recheck the client's permissions.
    AuthCheck,
    /// The client closed the stream.
    ClientClosed,
    /// A request could not be decoded, or the connection was lost.
    Failed(Status),
    /// This node stopped serving streaming clients.
    NotServing,
    /// The client sent no initial request in time.
    FirstRequestTimeout,
}

impl<P: XdsProtocol> XdsStream<P> {
    pub(crate) fn new(
        shared: Arc<XdsShared>,
        caller: XdsCaller,
        requests: Streaming<P::Request>,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        Self {
            opened_at: Instant::now(),
            _gauge: GaugeGuard::new(&shared.metrics.streams),
            shared,
            caller,
            requests,
            protocol: P::default(),
            client: None,
            _permit: permit,
        }
    }

    /// Yields responses until either side closes the stream.
    pub(crate) fn responses(self) -> BoxStream<'static, Result<P::Response, Status>> {
        let next_response = |stream: Option<Self>| async move {
            let mut stream = stream?;
            match stream.next_response().await {
                Ok(Some(response)) => Some((Ok(response), Some(stream))),
                Ok(None) => None,
                Err(status) => Some((Err(status), None)),
            }
        };
        stream::unfold(Some(self), next_response).boxed()
    }

    async fn next_response(&mut self) -> Result<Option<P::Response>, Status> {
        let mut changed_at = None;
        loop {
            if !self.caller.permissions.as_ref().is_none_or(AuthVersion::is_current) {
                return Err(Status::unavailable(
                    "the credentials expired, or the auth file on this node changed: reconnect to authenticate again",
                ));
            }
            if let Some(response) = self.compute_response().await? {
                if let Some(changed_at) = changed_at {
                    self.shared.metrics.delay.observe(Instant::elapsed(&changed_at));
                }
                return Ok(Some(response));
            }
            changed_at = None;
            match self.next_event().await {
                StreamEvent::Request(request) => {
                    self.handle_request(request)?;
                    self.log_unknown_names();
                }
                StreamEvent::Change(at) => changed_at = at,
                StreamEvent::AuthCheck => {}
                StreamEvent::ClientClosed => return Ok(None),
                StreamEvent::Failed(status) => return Err(status),
                StreamEvent::NotServing => {
                    return Err(Status::unavailable(
                        "node is shutting down or isolated from the cluster: connect to another node",
                    ));
                }
                StreamEvent::FirstRequestTimeout => {
                    return Err(Status::deadline_exceeded(format!(
                        "no request received within {FIRST_REQUEST_TIMEOUT:?}"
                    )));
                }
            }
        }
    }

    async fn next_event(&mut self) -> StreamEvent<P::Request> {
        let Self { requests, client, shared, opened_at, caller, .. } = self;
        let awaits_first_request = client.is_none();
        let changed = async {
            match client {
                Some(connected) => connected.subscriber.changed().await,
                None => pending().await,
            }
        };
        tokio::select! {
            request = requests.message() => match request {
                Ok(Some(request)) => StreamEvent::Request(request),
                Ok(None) => StreamEvent::ClientClosed,
                Err(status) => StreamEvent::Failed(status),
            },
            at = changed => StreamEvent::Change(at),
            () = shared.serving.until_not_serving(ClientKind::Streaming) => StreamEvent::NotServing,
            () = sleep_until(*opened_at + FIRST_REQUEST_TIMEOUT), if awaits_first_request => StreamEvent::FirstRequestTimeout,
            () = sleep(AUTH_CHECK_INTERVAL), if caller.permissions.is_some() => StreamEvent::AuthCheck,
        }
    }

    /// Computes the next response from the current view, and publishes the client's progress.
    async fn compute_response(&mut self) -> Result<Option<P::Response>, Status> {
        let Self { shared, protocol, client, .. } = self;
        let Some(connected) = client else { return Ok(None) };
        let mut view = shared.state_machine.view();
        // The view must not be older than the scope, or a change between them would be missed.
        while connected.subscriber.set_scope(WatchScope::of(protocol.subscriptions(), &view)) {
            view = shared.state_machine.view();
        }
        let response = if protocol.subscriptions().are_expensive(&view) {
            let (updated, response) =
                next_response_blocking(shared, std::mem::take(protocol), &connected.client).await?;
            *protocol = updated;
            response
        } else {
            next_response(shared, protocol, &connected.client)
        };
        let subscriptions = protocol.subscriptions();
        let rejected = subscriptions.rejected();
        connected.subscriber.rejected(
            rejected.map(|(index, names)| (WatchScope::from_names(&names, &view).interest(), index)),
        );
        connected.subscriber.set_acked(subscriptions.acked_index());
        Ok(response)
    }

    fn handle_request(&mut self, request: P::Request) -> Result<(), Status> {
        let node = self.client.is_none().then(|| P::node(&request).cloned().unwrap_or_default());
        let nack = self.protocol.handle_request(request);
        let nack = nack.map_err(|error| Status::resource_exhausted(error.to_string()))?;
        if let Some(node) = node {
            self.client = Some(self.register_client(&node));
        }
        if let (Some(Nack { resource_type, reason }), Some(connected)) = (nack, &self.client) {
            let rejected = &self.shared.metrics.rejected;
            match &resource_type {
                ResourceType::Clusters => rejected.clusters.inc(),
                ResourceType::Endpoints => rejected.endpoints.inc(),
                ResourceType::Listeners => rejected.listeners.inc(),
                ResourceType::Other(_) => rejected.others.inc(),
            };
            let reason: String = reason.chars().take(MAX_REASON_CHARS).collect();
            if let Some(suppressed) = self.shared.throttle_nack_log(&reason) {
                tracing::warn!(
                    client = connected.id,
                    from = %self.caller.address,
                    resources = resource_type.url(),
                    reason,
                    suppressed,
                    "xDS client rejected an update and keeps its previous configuration"
                );
            }
        }
        Ok(())
    }

    /// Helps diagnose misspelled names, which the client sees only as failing calls.
    fn log_unknown_names(&self) {
        let Some(connected) = &self.client else { return };
        let view = self.shared.state_machine.view();
        for name in self.protocol.subscriptions().unknown_names(&view) {
            if let Some(suppressed) = self.shared.throttle_unknown_name_log(name) {
                tracing::info!(
                    client = connected.id, from = %self.caller.address, name, suppressed,
                    "xDS client requested a name that is not registered"
                );
            }
        }
    }

    fn register_client(&self, node: &Node) -> ConnectedClient {
        let id: String = node.id.chars().take(MAX_NAME_CHARS).collect();
        let agent = [&*node.user_agent_name, &*id].into_iter().filter(|text| !text.is_empty());
        let agent = agent.collect::<Vec<_>>().join(" ");
        let scope = WatchScope::of(self.protocol.subscriptions(), &self.shared.state_machine.view());
        let subscriber = XdsSubscriber::new(&self.shared, &self.caller, &agent, scope);
        ConnectedClient { client: XdsClient::new(node, self.caller.is_non_ads), id, subscriber }
    }
}

/// Computes the next response from the current view.
fn next_response<P: XdsProtocol>(
    shared: &XdsShared,
    protocol: &mut P,
    client: &XdsClient,
) -> Option<P::Response> {
    let view = shared.state_machine.view();
    let changes = shared.state_machine.changes();
    let source = ResourceSource {
        catalog: &shared.catalog,
        view: &view,
        client,
        changed_since: &|index| changed_since(changes, index),
    };
    protocol.next_response(&source)
}

/// Runs [`next_response`] on a blocking thread: the first wildcard subscription decodes the whole registry.
async fn next_response_blocking<P: XdsProtocol>(
    shared: &Arc<XdsShared>,
    mut protocol: P,
    client: &XdsClient,
) -> Result<(P, Option<P::Response>), Status> {
    let (shared, client) = (shared.clone(), client.clone());
    // The semaphore is never closed.
    let permit = shared.expensive_permits.clone().acquire_owned().await;
    let task = blocking(move || {
        let response = next_response(&shared, &mut protocol, &client);
        drop(permit);
        (protocol, response)
    });
    task.await.map_err(|error| Status::internal(error.to_string()))
}

/// Returns the applications that changed after a log index, or `None` if there are too many or the change
/// feed has been truncated.
fn changed_since(changes: &ChangeFeed, index: u64) -> Option<BTreeSet<AppName>> {
    let page = changes.after(FeedPosition::end_of(index), &[]).ok()?;
    let application = |what: &ChangeKind| match what {
        ChangeKind::Instance { key, .. } => Some(key.app.clone()),
        ChangeKind::SelfPreservation { .. } | ChangeKind::Alert(_) => None,
    };
    page.is_last.then(|| page.changes.iter().filter_map(|change| application(&change.kind)).collect())
}

/// The clusters that were added or updated since their endpoints were last resent.
///
/// Envoy activates a new or updated cluster only after receiving endpoints for it, and does not reuse the
/// ones it already has. Until then it keeps using the previous cluster, if any, and it waits up to 15 s.
#[derive(Debug, Default)]
pub(crate) struct WarmingClusters(BTreeSet<Box<str>>);

impl WarmingClusters {
    /// Records the new and updated clusters in a response. Envoy ignores unchanged ones.
    pub(crate) fn record(&mut self, clusters: &[ResourceUpdate]) {
        let new = clusters.iter().filter(|cluster| cluster.is_new && cluster.resource.is_some());
        self.0.extend(new.map(|cluster| cluster.name.clone()));
    }

    /// Schedules the endpoints of the warming clusters to be sent again.
    pub(crate) fn resend_endpoints(&mut self, endpoints: &mut TypeSubscription) {
        let clusters = std::mem::take(&mut self.0);
        if !clusters.is_empty() {
            endpoints.resend(|name| clusters.contains(name));
        }
    }
}
