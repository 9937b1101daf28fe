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

type Answer = Box<dyn Fn(&[Value]) -> (u16, Value) + Send>;

pub struct EurekaServer {
    addr: SocketAddr,
    heard: Arc<Heard>,
    /// Stops the server on drop.
    _stop: oneshot::Sender<()>,
}

struct Heard {
    /// The items of all accepted batches, in order.
    items: Mutex<Vec<Value>>,
    answer: Mutex<Answer>,
}

impl EurekaServer {
    /// Starts a server that accepts everything.
    pub fn start() -> Self {
        let heard = Arc::new(Heard { items: Mutex::default(), answer: Mutex::new(Box::new(all_taken)) });
        let (stop, stopped) = oneshot::channel::<()>();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
        let addr = listener.local_addr().expect("local address");
        listener.set_nonblocking(true).expect("set nonblocking");
        let app = axum::Router::new()
            .route("/eureka/peerreplication/batch/", post(replicate))
            .with_state(heard.clone());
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
        Self { addr, heard, _stop: stop }
    }

    pub fn url(&self) -> String {
        format!("http://{}/eureka/", self.addr)
    }

    /// Sets the handler for subsequent batches. It returns the status code and the response body.
    pub fn answer(&self, answer: impl Fn(&[Value]) -> (u16, Value) + Send + 'static) {
        *self.heard.answer.lock().unwrap_or_else(PoisonError::into_inner) = Box::new(answer);
    }

    /// Responds to subsequent batches with 503.
    pub fn be_busy(&self) {
        self.answer(|_| (503, Value::Null));
    }

    pub fn take_all(&self) {
        self.answer(all_taken);
    }

    /// Returns the items received for an instance, in order.
    pub fn items_of(&self, id: &str) -> Vec<Value> {
        let items = self.heard.items.lock().unwrap_or_else(PoisonError::into_inner);
        items.iter().filter(|item| item["id"] == id).cloned().collect()
    }

    /// Returns the actions received for an instance, in order.
    pub fn actions_of(&self, id: &str) -> Vec<String> {
        self.items_of(id).iter().map(|item| item["action"].as_str().unwrap_or_default().to_owned()).collect()
    }

    /// Waits until exactly these actions have been received for an instance.
    pub fn until_received(&self, id: &str, actions: &[&str]) {
        until(&format!("the Eureka server receives {actions:?} for {id}"), || match self.actions_of(id) {
            received if received == actions => Ok(()),
            received => Err(format!("{received:?}")),
        });
    }
}

/// Responds with 200 for every item.
fn all_taken(items: &[Value]) -> (u16, Value) {
    answers(items, |_| json!({"statusCode": 200}))
}

/// Builds a batch response by applying `item_result` to each item.
pub fn answers(items: &[Value], one: impl Fn(&Value) -> Value) -> (u16, Value) {
    (200, json!({"responseList": items.iter().map(one).collect::<Vec<_>>()}))
}

async fn replicate(State(heard): State<Arc<Heard>>, body: Bytes) -> impl IntoResponse {
    let batch: Value = serde_json::from_slice(&body).expect("valid JSON");
    let items = batch["replicationList"].as_array().expect("replication list").clone();
    let (status, answer) = heard.answer.lock().unwrap_or_else(PoisonError::into_inner)(&items);
    if status == 200 {
        heard.items.lock().unwrap_or_else(PoisonError::into_inner).extend(items);
    }
    (
        StatusCode::from_u16(status).expect("valid status code"),
        [("Content-Type", "application/json")],
        answer.to_string(),
    )
}
