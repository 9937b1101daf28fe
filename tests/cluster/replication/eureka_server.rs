//! A fake Eureka server that records replication batches and returns scripted responses.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::post;
use rs_registry_testkit::until;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::oneshot;

type BatchHandler = Box<dyn Fn(&[Value]) -> (u16, Value) + Send>;

pub struct EurekaServer {
    addr: SocketAddr,
    state: Arc<FakeEurekaState>,
    /// Stops the server on drop.
    _stop: oneshot::Sender<()>,
}

struct FakeEurekaState {
    /// The items of all accepted batches, in order.
    items: Mutex<Vec<Value>>,
    handler: Mutex<BatchHandler>,
    read_status: Mutex<StatusCode>,
}

impl EurekaServer {
    /// Starts a server that accepts everything.
    pub fn start() -> Self {
        let state = Arc::new(FakeEurekaState {
            items: Mutex::default(),
            handler: Mutex::new(Box::new(accept_every_item)),
            read_status: Mutex::new(StatusCode::NOT_FOUND),
        });
        let (stop, stopped) = oneshot::channel::<()>();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
        let addr = listener.local_addr().expect("local address");
        listener.set_nonblocking(true).expect("set nonblocking");
        let app = axum::Router::new()
            .route("/eureka/peerreplication/batch/", post(replicate))
            .fallback(read)
            .with_state(state.clone());
        thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().expect("build runtime");
            runtime.block_on(async {
                let listener = TcpListener::from_std(listener).expect("register listener");
                let serving = axum::serve(listener, app);
                tokio::select! {
                    served = serving => served.expect("server failed"),
                    _ = stopped => {}
                }
            });
        });
        Self { addr, state, _stop: stop }
    }

    pub fn url(&self) -> String {
        format!("http://{}/eureka/", self.addr)
    }

    /// Sets the handler for subsequent batches. It returns the status code and the response body.
    pub fn set_handler(&self, set_handler: impl Fn(&[Value]) -> (u16, Value) + Send + 'static) {
        *self.state.handler.lock().unwrap_or_else(PoisonError::into_inner) = Box::new(set_handler);
    }

    /// Responds to subsequent batches with 503.
    pub fn reject_all(&self) {
        self.set_handler(|_| (503, Value::Null));
    }

    pub fn accept_all(&self) {
        self.set_handler(accept_every_item);
    }

    /// Sets the response to reads of an instance, which is 404 at first.
    pub fn set_read_status(&self, status: StatusCode) {
        *self.state.read_status.lock().unwrap_or_else(PoisonError::into_inner) = status;
    }

    /// Returns the items received for an instance, in order.
    pub fn items_of(&self, id: &str) -> Vec<Value> {
        let items = self.state.items.lock().unwrap_or_else(PoisonError::into_inner);
        items.iter().filter(|item| item["id"] == id).cloned().collect()
    }

    /// Returns the actions received for an instance, in order.
    pub fn actions_of(&self, id: &str) -> Vec<String> {
        self.items_of(id).iter().map(|item| item["action"].as_str().unwrap_or_default().to_owned()).collect()
    }

    /// Waits until exactly these actions have been received for an instance.
    pub fn wait_for_actions(&self, id: &str, actions: &[&str]) {
        until(&format!("the Eureka server receives {actions:?} for {id}"), || match self.actions_of(id) {
            received if received == actions => Ok(()),
            received => Err(format!("{received:?}")),
        });
    }
}

/// Responds with 200 for every item.
fn accept_every_item(items: &[Value]) -> (u16, Value) {
    batch_response(items, |_| json!({"statusCode": 200}))
}

/// Builds a batch response by applying `item_result` to each item.
pub fn batch_response(items: &[Value], item_result: impl Fn(&Value) -> Value) -> (u16, Value) {
    (200, json!({"responseList": items.iter().map(item_result).collect::<Vec<_>>()}))
}

async fn read(State(state): State<Arc<FakeEurekaState>>) -> StatusCode {
    *state.read_status.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn replicate(State(state): State<Arc<FakeEurekaState>>, body: Bytes) -> impl IntoResponse {
    let batch: Value = serde_json::from_slice(&body).expect("valid JSON");
    let items = batch["replicationList"].as_array().expect("replication list").clone();
    let (status, response) = state.handler.lock().unwrap_or_else(PoisonError::into_inner)(&items);
    if status == 200 {
        state.items.lock().unwrap_or_else(PoisonError::into_inner).extend(items);
    }
    (
        StatusCode::from_u16(status).expect("valid status code"),
        [("Content-Type", "application/json")],
        response.to_string(),
    )
}
