//! Tests that writes from disconnected clients are dropped, on a single-node cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Body;
use axum::http::{Method, Request, StatusCode, header};
use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::auth::audit::Requester;
use crate::http::{AfterIdle, AppState};
use crate::node::single_node_leader;
use crate::propose::{ClientConnection, ClientSocket};
use crate::state_machine::StateMachine;

const APP: &str = "/eureka/apps/ORDERS";
const INSTANCE: &str = "/eureka/apps/ORDERS/i-1";

#[derive(Debug, Default)]
struct FakeSocket {
    is_closed: AtomicBool,
    may_have_pending_reset: AtomicBool,
}

impl FakeSocket {
    fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }
}

impl ClientSocket for FakeSocket {
    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    fn may_have_pending_reset(&self) -> bool {
        self.may_have_pending_reset.load(Ordering::Relaxed)
    }
}

/// A debug dump of all registrations and their leases.
fn dump_registry(machine: &StateMachine) -> String {
    machine.with_registry(|registry| format!("{:?}", registry.registrations().collect::<Vec<_>>()))
}

/// One request for each kind of client write.
fn write_requests() -> Vec<(Method, String, Value)> {
    let instance = json!({
        "instanceId": "i-1", "app": "ORDERS", "hostName": "host", "ipAddr": "10.0.0.1", "status": "UP",
        "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
    });
    let item = json!({"appName": "ORDERS", "id": "i-1", "action": "Heartbeat"});
    let drain = json!({"instances": [{"app": "ORDERS", "id": "i-1"}], "settle": "0s", "timeout": "0s"});
    let path = |rest: &str| format!("{INSTANCE}{rest}");
    vec![
        (Method::POST, APP.to_owned(), json!({"instance": instance})),
        (Method::PUT, path(""), Value::Null),
        (Method::PUT, path("/metadata?version=2"), Value::Null),
        (Method::PUT, path("/status?value=OUT_OF_SERVICE"), Value::Null),
        (Method::DELETE, path("/status"), Value::Null),
        (Method::PUT, path("/status?value=OUT_OF_SERVICE&wait=readers&settle=0s&timeout=0s"), Value::Null),
        (Method::DELETE, path("/status"), Value::Null),
        (Method::POST, "/api/drains".to_owned(), drain),
        (Method::POST, "/eureka/peerreplication/batch/".to_owned(), json!({"replicationList": [item]})),
        (Method::DELETE, path(""), Value::Null),
    ]
}

async fn send(
    service: &Arc<AppState>,
    socket: &Arc<FakeSocket>,
    (method, path, body): &(Method, String, Value),
    is_deferrable: bool,
) -> StatusCode {
    let body = if body.is_null() { Body::empty() } else { Body::from(body.to_string()) };
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::CONTENT_TYPE, "application/json")
        .body(body)
        .unwrap();
    let connection = ClientConnection::new(socket);
    request.extensions_mut().insert(Requester { connection, ..Requester::default() });
    if is_deferrable {
        request.extensions_mut().insert(AfterIdle);
    }
    let (head, body) = service.handle(request).await.into_parts();
    // A drain streams its response until it completes.
    body.collect().await.unwrap();
    head.status
}

#[tokio::test]
async fn writes_from_disconnected_clients_are_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let node = single_node_leader(dir.path()).await;
    let (service, machine) = (node.http_state(), &node.context().state_machine);
    let dropped_writes = &machine.metrics().proposals.failed.client_gone;
    for (index, request) in write_requests().iter().enumerate() {
        let (connected, disconnected) = (Arc::default(), Arc::new(FakeSocket::default()));
        disconnected.close();
        let before = dump_registry(machine);
        assert_eq!(
            send(&service, &disconnected, request, false).await,
            StatusCode::SERVICE_UNAVAILABLE,
            "{request:?}"
        );
        assert_eq!(dump_registry(machine), before, "{request:?}");
        assert_eq!(dropped_writes.get(), index as u64 + 1);
        let status = send(&service, &connected, request, false).await;
        assert!(status.is_success() || status == StatusCode::GATEWAY_TIMEOUT, "{request:?}: {status}");
        assert_ne!(dump_registry(machine), before, "{request:?}");
    }
}

#[tokio::test]
async fn deferred_renewal_is_dropped_if_the_client_disconnects() {
    let dir = tempfile::tempdir().unwrap();
    let node = single_node_leader(dir.path()).await;
    let (service, machine) = (node.http_state(), &node.context().state_machine);
    let socket = Arc::new(FakeSocket::default());
    let write_requests = write_requests();
    assert_eq!(send(&service, &socket, &write_requests[0], false).await, StatusCode::NO_CONTENT);
    assert_eq!(send(&service, &socket, &write_requests[1], true).await, StatusCode::OK);
    let before = dump_registry(machine);
    let (status, ()) =
        tokio::join!(send(&service, &socket, &write_requests[1], true), async { socket.close() });
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(dump_registry(machine), before);
}

#[tokio::test]
async fn write_waits_for_a_possible_reset_without_delaying_others() {
    let dir = tempfile::tempdir().unwrap();
    let node = single_node_leader(dir.path()).await;
    let (service, requests) = (node.http_state(), write_requests());
    let (register, renew, cancel) = (&requests[0], &requests[1], requests.last().unwrap());
    let (other, unread) = (Arc::default(), Arc::new(FakeSocket::default()));
    assert_eq!(send(&service, &other, register, false).await, StatusCode::NO_CONTENT);
    unread.may_have_pending_reset.store(true, Ordering::Relaxed);
    let (status, ()) = tokio::join!(send(&service, &unread, cancel, false), async {
        for _ in 0..2 {
            assert_eq!(send(&service, &other, renew, false).await, StatusCode::OK);
        }
        unread.may_have_pending_reset.store(false, Ordering::Relaxed);
    });
    assert_eq!(status, StatusCode::OK);
}
