//! The ADS gRPC service and the state shared by its streams.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::stream::BoxStream;
use rs_registry_support::logging::{LogThrottle, TextThrottle};
use rs_registry_support::metrics::XdsMetrics;
use rs_registry_support::runtime::lock;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status, Streaming};

use super::catalog::Catalog;
use super::delta::Delta;
use super::message::aggregated_discovery_service_server::{
    AggregatedDiscoveryService, AggregatedDiscoveryServiceServer,
};
use super::message::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, DiscoveryRequest, DiscoveryResponse};
use super::protocol::Protocol;
use super::state_of_the_world::StateOfTheWorld;
use super::stream::Stream;
use crate::auth::Rights;
use crate::readers::Readers;
use crate::serving::{Clients, StandingKeeper};
use crate::state_machine::StateMachine;

/// A request may name thousands of resources.
const MAX_REQUEST_BYTES: usize = 4 * 1024 * 1024;

/// Concurrency limit for expensive responses. Streams that wait then find most resources already cached.
const LARGE_LOOKS: usize = 2;
/// Minimum interval between repeats of the same log message.
const LOG_AGAIN: Duration = Duration::from_secs(60);

/// The tonic server for [`XdsService`].
pub type XdsServer = AggregatedDiscoveryServiceServer<XdsService>;

/// Maps the single-type CDS and EDS methods to their ADS equivalents, which use the same messages. Envoy
/// calls them when its ADS stream goes to another control plane.
const OF_ONE_TYPE: [(&str, &str); 4] = [
    ("/envoy.service.cluster.v3.ClusterDiscoveryService/StreamClusters", FOR_ALL),
    ("/envoy.service.cluster.v3.ClusterDiscoveryService/DeltaClusters", FOR_ALL_BY_DIFFERENCES),
    ("/envoy.service.endpoint.v3.EndpointDiscoveryService/StreamEndpoints", FOR_ALL),
    ("/envoy.service.endpoint.v3.EndpointDiscoveryService/DeltaEndpoints", FOR_ALL_BY_DIFFERENCES),
];
const FOR_ALL: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
const FOR_ALL_BY_DIFFERENCES: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";

/// Returns the ADS method that handles a single-type method, or `None` for any other path.
pub fn method_for_all(path: &str) -> Option<&'static str> {
    OF_ONE_TYPE.iter().find(|(of_one_type, _)| *of_one_type == path).map(|(_, for_all)| *for_all)
}

type Responses<R> = BoxStream<'static, Result<R, Status>>;

/// Cheap to clone; all clones share the same state.
#[derive(Clone)]
pub struct XdsService(Arc<Shared>);

pub struct Shared {
    pub state_machine: StateMachine,
    pub catalog: Catalog,
    pub readers: Arc<Readers>,
    pub metrics: Arc<XdsMetrics>,
    pub large_looks: Arc<Semaphore>,
    refusals: Mutex<TextThrottle>,
    unknown_names: Mutex<TextThrottle>,
    max_streams: usize,
    places: Arc<Semaphore>,
    full: Mutex<LogThrottle>,
    pub standing: Arc<StandingKeeper>,
}

/// Describes the caller that opens a stream. Every request must carry it as an extension.
#[derive(Clone)]
pub struct Asker {
    pub address: IpAddr,
    /// `None` if reads do not require authentication.
    pub rights: Option<Rights>,
    /// Whether the caller used a single-type method instead of ADS.
    pub is_apart: bool,
}

impl XdsService {
    pub fn new(
        state_machine: StateMachine,
        readers: Arc<Readers>,
        standing: Arc<StandingKeeper>,
        max_streams: usize,
    ) -> Self {
        let metrics = state_machine.metrics().xds.clone();
        Self(Arc::new(Shared {
            state_machine,
            catalog: Catalog::new(metrics.clone()),
            readers,
            metrics,
            large_looks: Arc::new(Semaphore::new(LARGE_LOOKS)),
            refusals: Mutex::new(TextThrottle::new(LOG_AGAIN)),
            unknown_names: Mutex::new(TextThrottle::new(LOG_AGAIN)),
            max_streams,
            places: Arc::new(Semaphore::new(max_streams)),
            full: Mutex::new(LogThrottle::new(LOG_AGAIN)),
            standing,
        }))
    }

    pub fn server(&self) -> XdsServer {
        XdsServer::new(self.clone()).max_decoding_message_size(MAX_REQUEST_BYTES)
    }

    /// Whether another stream can be opened. Logs a warning if not.
    pub fn has_place(&self) -> bool {
        let Shared { places, max_streams, full, .. } = &*self.0;
        let has_place = places.available_permits() > 0;
        if !has_place
            && *max_streams > 0
            && let Some(suppressed) = lock(full).due()
        {
            tracing::warn!(
                max_xds_streams = max_streams,
                untold = suppressed,
                "xDS stream limit reached; new clients must use other nodes: raise --max-xds-streams or add \
                 nodes"
            );
        }
        has_place
    }

    /// Completes when this node stops serving streaming clients.
    pub async fn closed(&self) {
        self.0.standing.until_closed_to(Clients::Stay).await;
    }

    fn open<P: Protocol>(
        &self,
        request: Request<Streaming<P::Request>>,
    ) -> Result<Response<Responses<P::Response>>, Status> {
        let asker = request.extensions().get::<Asker>().cloned();
        let asker = asker.ok_or_else(|| Status::internal("client address is missing from the request"))?;
        let place = self
            .0
            .places
            .clone()
            .try_acquire_owned()
            .map_err(|_| Status::resource_exhausted("max_xds_streams limit reached on this node"))?;
        let stream = Stream::<P>::new(self.0.clone(), asker, request.into_inner(), place);
        Ok(Response::new(stream.responses()))
    }
}

impl Shared {
    /// Throttles NACK logging by reason, because thousands of clients may report the same one. If this NACK
    /// should be logged, returns the number suppressed since the last log line.
    pub fn refusal_due(&self, reason: &str) -> Option<u64> {
        lock(&self.refusals).due(reason)
    }

    /// Like [`Self::throttle_nack_log`], for a requested name that is not registered.
    pub fn unknown_name_due(&self, name: &str) -> Option<u64> {
        lock(&self.unknown_names).due(name)
    }
}

#[tonic::async_trait]
impl AggregatedDiscoveryService for XdsService {
    type StreamAggregatedResourcesStream = Responses<DiscoveryResponse>;
    type DeltaAggregatedResourcesStream = Responses<DeltaDiscoveryResponse>;

    async fn stream_aggregated_resources(
        &self,
        request: Request<Streaming<DiscoveryRequest>>,
    ) -> Result<Response<Self::StreamAggregatedResourcesStream>, Status> {
        self.open::<StateOfTheWorld>(request)
    }

    async fn delta_aggregated_resources(
        &self,
        request: Request<Streaming<DeltaDiscoveryRequest>>,
    ) -> Result<Response<Self::DeltaAggregatedResourcesStream>, Status> {
        self.open::<Delta>(request)
    }
}
