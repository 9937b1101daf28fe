use std::net::Ipv4Addr;
use std::time::Duration;

use axum::http::Request;
use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_core::registry::Registry;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::Service;

use super::*;
use crate::readers::ReaderTracker;
use crate::serving::{ServingInputs, ServingMonitor};
use crate::state_machine::{StateMachine, StateObserver};
use crate::storage::{SnapshotDir, StateStore};

struct NoopObserver;

impl StateObserver for NoopObserver {
    fn applied(&self, _: &[Change]) {}
    fn replaced(&self, _: &Registry) {}
}

#[tokio::test(start_paused = true)]
async fn stream_without_requests_times_out_and_frees_its_slot() {
    let dir = tempfile::tempdir().unwrap();
    let store = StateStore::open(&dir.path().join("state"), StorageFormatRange::SUPPORTED).unwrap();
    let snapshots = SnapshotDir::open(&dir.path().join("snapshot"), StorageFormatRange::SUPPORTED).unwrap();
    let machine = StateMachine::open(store, None, snapshots, Arc::new(NoopObserver), Arc::default()).unwrap();
    let readers = ReaderTracker::new(|| Arc::new(View::default()), false);
    let silence = Duration::ZERO;
    let current = ServingInputs {
        has_state: true,
        was_caught_up: true,
        is_caught_up: true,
        is_behind: false,
        since_leader_contact: silence,
        follows_leader: true,
        peer_reports_leader: false,
        is_removed: false,
    };
    let serving = Arc::new(ServingMonitor::new(move || current));
    let service = XdsService::new(machine, Arc::new(readers), serving, 1, usize::MAX);

    let silence = StreamBody::new(stream::pending::<Result<http_body::Frame<bytes::Bytes>, Status>>());
    let method = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
    let mut request = Request::post(method).body(Body::new(silence)).unwrap();
    let caller = XdsCaller { address: Ipv4Addr::LOCALHOST.into(), permissions: None, is_non_ads: false };
    request.extensions_mut().insert(caller);
    let response = service.server().call(request).await.unwrap();
    assert!(!service.has_capacity());
    let collected = response.into_body().collect().await.unwrap();
    let status =
        collected.trailers().and_then(Status::from_header_map).expect("trailers should carry a status");
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert!(service.has_capacity());
}
