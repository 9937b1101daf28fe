//! The ADS gRPC service and the state shared by its streams.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::stream::BoxStream;
use rs_registry_support::logging::{DistinctLogThrottle, LogThrottle};
use rs_registry_support::metrics::XdsMetrics;
use rs_registry_support::runtime::lock;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status, Streaming};

use super::catalog::ResourceCatalog;
use super::delta::DeltaXds;
use super::message::aggregated_discovery_service_server::{
    AggregatedDiscoveryService, AggregatedDiscoveryServiceServer,
};
use super::message::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, DiscoveryRequest, DiscoveryResponse};
use super::protocol::XdsProtocol;
use super::state_of_the_world::StateOfTheWorld;
use super::stream::XdsStream;
use crate::auth::AuthVersion;
use crate::readers::ReaderTracker;
use crate::serving::{ClientKind, ServingMonitor};
use crate::state_machine::StateMachine;

/// A request may name thousands of resources.
const MAX_REQUEST_BYTES: usize = 4 * 1024 * 1024;

/// Concurrency limit for expensive responses. Streams that wait then find most resources already cached.
const MAX_EXPENSIVE_RESPONSES: usize = 2;
/// Minimum interval between repeats of the same log message.
const LOG_THROTTLE_INTERVAL: Duration = Duration::from_secs(60);

/// The tonic server for [`XdsService`].
pub type XdsServer = AggregatedDiscoveryServiceServer<XdsService>;

/// Maps the single-type CDS and EDS methods to their ADS equivalents, which use the same messages. Envoy
/// calls them when its ADS stream goes to another control plane.
const SINGLE_TYPE_METHODS: [(&str, &str); 4] = [
    ("/envoy.service.cluster.v3.ClusterDiscoveryService/StreamClusters", ADS_STREAM_METHOD),
    ("/envoy.service.cluster.v3.ClusterDiscoveryService/DeltaClusters", ADS_DELTA_METHOD),
    ("/envoy.service.endpoint.v3.EndpointDiscoveryService/StreamEndpoints", ADS_STREAM_METHOD),
    ("/envoy.service.endpoint.v3.EndpointDiscoveryService/DeltaEndpoints", ADS_DELTA_METHOD),
];
const ADS_STREAM_METHOD: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
const ADS_DELTA_METHOD: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";

/// Returns the ADS method that handles a single-type method, or `None` for any other path.
pub fn ads_method_for(path: &str) -> Option<&'static str> {
    SINGLE_TYPE_METHODS.iter().find(|(single_type, _)| *single_type == path).map(|(_, ads)| *ads)
}

type ResponseStream<R> = BoxStream<'static, Result<R, Status>>;

/// Cheap to clone; all clones share the same state.
#[derive(Clone)]
pub struct XdsService(Arc<XdsShared>);

pub(crate) struct XdsShared {
    pub state_machine: StateMachine,
    pub catalog: ResourceCatalog,
    pub readers: Arc<ReaderTracker>,
    pub metrics: Arc<XdsMetrics>,
    pub expensive_permits: Arc<Semaphore>,
    nack_throttle: Mutex<DistinctLogThrottle>,
    unknown_name_throttle: Mutex<DistinctLogThrottle>,
    max_streams: usize,
    stream_permits: Arc<Semaphore>,
    limit_throttle: Mutex<LogThrottle>,
    pub serving: Arc<ServingMonitor>,
}

/// Describes the caller that opens a stream. Every request must carry it as an extension.
#[derive(Clone)]
pub struct XdsCaller {
    pub address: IpAddr,
    /// `None` if reads do not require authentication.
    pub permissions: Option<AuthVersion>,
    /// Whether the caller used a single-type method instead of ADS.
    pub is_non_ads: bool,
}

impl XdsService {
    pub fn new(
        state_machine: StateMachine,
        readers: Arc<ReaderTracker>,
        serving: Arc<ServingMonitor>,
        max_streams: usize,
        max_cache_bytes: usize,
    ) -> Self {
        let metrics = state_machine.metrics().xds.clone();
        Self(Arc::new(XdsShared {
            state_machine,
            catalog: ResourceCatalog::new(metrics.clone(), max_cache_bytes),
            readers,
            metrics,
            expensive_permits: Arc::new(Semaphore::new(MAX_EXPENSIVE_RESPONSES)),
            nack_throttle: Mutex::new(DistinctLogThrottle::new(LOG_THROTTLE_INTERVAL)),
            unknown_name_throttle: Mutex::new(DistinctLogThrottle::new(LOG_THROTTLE_INTERVAL)),
            max_streams,
            stream_permits: Arc::new(Semaphore::new(max_streams)),
            limit_throttle: Mutex::new(LogThrottle::new(LOG_THROTTLE_INTERVAL)),
            serving,
        }))
    }

    pub fn server(&self) -> XdsServer {
        XdsServer::new(self.clone()).max_decoding_message_size(MAX_REQUEST_BYTES)
    }

    /// Whether another stream can be opened. Logs a warning if not.
    pub fn has_capacity(&self) -> bool {
        let XdsShared { stream_permits, max_streams, limit_throttle, .. } = &*self.0;
        let has_capacity = stream_permits.available_permits() > 0;
        if !has_capacity
            && *max_streams > 0
            && let Some(suppressed) = lock(limit_throttle).try_acquire()
        {
            tracing::warn!(
                max_xds_streams = max_streams,
                suppressed,
                "xDS stream limit reached; new clients must use other nodes: raise --max-xds-streams or add \
                 nodes"
            );
        }
        has_capacity
    }

    /// Completes when this node stops serving streaming clients.
    pub async fn closed(&self) {
        self.0.serving.until_not_serving(ClientKind::Streaming).await;
    }

    fn open<P: XdsProtocol>(
        &self,
        request: Request<Streaming<P::Request>>,
    ) -> Result<Response<ResponseStream<P::Response>>, Status> {
        let caller = request.extensions().get::<XdsCaller>().cloned();
        let caller = caller.ok_or_else(|| Status::internal("client address is missing from the request"))?;
        let permit = self
            .0
            .stream_permits
            .clone()
            .try_acquire_owned()
            .map_err(|_| Status::resource_exhausted("max_xds_streams limit reached on this node"))?;
        let stream = XdsStream::<P>::new(self.0.clone(), caller, request.into_inner(), permit);
        Ok(Response::new(stream.responses()))
    }
}

impl XdsShared {
    /// Throttles NACK logging by reason, because thousands of clients may report the same one. If this NACK
    /// should be logged, returns the number suppressed since the last log line.
    pub(crate) fn throttle_nack_log(&self, reason: &str) -> Option<u64> {
        lock(&self.nack_throttle).try_acquire(reason)
    }

    /// Like [`Self::throttle_nack_log`], for a requested name that is not registered.
    pub(crate) fn throttle_unknown_name_log(&self, name: &str) -> Option<u64> {
        lock(&self.unknown_name_throttle).try_acquire(name)
    }
}

#[tonic::async_trait]
impl AggregatedDiscoveryService for XdsService {
    type StreamAggregatedResourcesStream = ResponseStream<DiscoveryResponse>;
    type DeltaAggregatedResourcesStream = ResponseStream<DeltaDiscoveryResponse>;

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
        self.open::<DeltaXds>(request)
    }
}
