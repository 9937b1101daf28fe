use std::net::Ipv4Addr;
use std::time::Duration;

use axum::http::Request;
use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use rs_registry_core::cluster::StorageFormats;
use rs_registry_core::registry::Registry;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::Service;

use super::*;
use crate::readers::Readers;
use crate::serving::{Freshness, StandingKeeper};
use crate::state_machine::{Observer, StateMachine};
use crate::storage::{SnapshotDir, StateStore};

struct Unobserved;

impl Observer for Unobserved {
    fn applied(&self, _: &[Change]) {}
    fn replaced(&self, _: &Registry) {}
}

#[tokio::test(start_paused = true)]
async fn a_client_that_asks_for_nothing_loses_its_place() {
    let dir = tempfile::tempdir().unwrap();
    let store = StateStore::open(&dir.path().join("state"), StorageFormats::THIS).unwrap();
    let snapshots = SnapshotDir::open(&dir.path().join("snapshot"), StorageFormats::THIS).unwrap();
    let machine = StateMachine::open(store, None, snapshots, Arc::new(Unobserved), Arc::default()).unwrap();
    let readers = Readers::new(|| Arc::new(View::default()), false);
    let silence = Duration::ZERO;
    let current = Freshness { has_state: true, was_caught_up: true, is_caught_up: true, silence };
    let standing = Arc::new(StandingKeeper::new(move || current));
    let service = XdsService::new(machine, Arc::new(readers), standing, 1);

    let silence = StreamBody::new(stream::pending::<Result<http_body::Frame<bytes::Bytes>, Status>>());
    let method = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
    let mut request = Request::post(method).body(Body::new(silence)).unwrap();
    let asker = Asker { address: Ipv4Addr::LOCALHOST.into(), rights: None, is_apart: false };
    request.extensions_mut().insert(asker);
    let answer = service.server().call(request).await.unwrap();
    assert!(!service.has_place());
    let end = answer.into_body().collect().await.unwrap();
    let status = end.trailers().and_then(Status::from_header_map).expect("trailers should carry a status");
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert!(service.has_place());
}
