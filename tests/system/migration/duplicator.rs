//! A proxy in front of a node that delivers each Eureka replication batch three times and reads the delta
//! after each delivery.
//!
//! Eureka receives the first response, since it would otherwise retry the batch itself. Its later requests to
//! the node are blocked until the last delivery completes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, oneshot};

use super::proxy::{self, ForwardError, Forwarder, ProxiedRequest, ProxiedResponse};

const BATCH_PATH: &str = "/eureka/peerreplication/batch/";

const DELIVERIES: u32 = 3;

/// A linearizable delta read, so that every node returns the same response.
const DELTA_PATH: &str = "/eureka/apps/delta?consistency=linearizable";

/// State shared by the duplicating proxies of all nodes.
pub struct BatchDuplicator {
    forwarder: Forwarder,
    delivery_log: Mutex<DeliveryLog>,
}

#[derive(Default)]
struct DeliveryLog {
    /// The nodes that received every delivery of each (action, instance ID) pair.
    reached: BTreeMap<(String, String), BTreeSet<SocketAddr>>,
    /// Every delta version observed. Each client-visible change produces a new version.
    versions: BTreeSet<String>,
    in_flight: u32,
    last_delivery: Option<Instant>,
}

impl BatchDuplicator {
    pub fn new() -> Arc<Self> {
        Arc::new(Self { forwarder: Forwarder::new(), delivery_log: Mutex::default() })
    }

    /// Starts a duplicating proxy in front of `node`.
    pub fn open(self: &Arc<Self>, runtime: &Handle, node: SocketAddr) -> SocketAddr {
        let (duplicator, node_lock) = (self.clone(), Arc::new(AsyncMutex::new(())));
        proxy::open(runtime, move |message| {
            let (duplicator, node_lock) = (duplicator.clone(), node_lock.clone());
            async move { duplicator.forward(message, node, node_lock.lock_owned().await).await.ok() }
        })
    }

    /// Returns the number of distinct delta versions observed so far.
    pub fn versions(&self) -> usize {
        self.delivery_log().versions.len()
    }

    /// Returns how many nodes received this action, and when the last delivery finished (`None` while one is
    /// in flight).
    pub fn reached(&self, action: &str, id: &str) -> (usize, Option<Instant>) {
        let delivery_log = self.delivery_log();
        let key = (action.to_owned(), id.to_owned());
        let nodes = delivery_log.reached.get(&key).map_or(0, BTreeSet::len);
        (nodes, delivery_log.last_delivery.filter(|_| delivery_log.in_flight == 0))
    }

    /// Clears the recorded actions.
    pub fn clear_deliveries(&self) {
        self.delivery_log().reached.clear();
    }

    async fn forward(
        self: Arc<Self>,
        message: ProxiedRequest,
        node: SocketAddr,
        node_lock: OwnedMutexGuard<()>,
    ) -> Result<ProxiedResponse, ForwardError> {
        if message.path != BATCH_PATH {
            return self.forwarder.send(&message, node).await;
        }
        self.delivery_log().in_flight += 1;
        let (first_tx, first_rx) = oneshot::channel();
        // Spawn a task, because Eureka closes the connection after 200 ms.
        tokio::spawn(async move {
            let response = self.forwarder.send(&message, node).await;
            let is_delivered = response.is_ok();
            // Fails only if Eureka has stopped waiting for the response.
            let _ = first_tx.send(response);
            let is_repeated = is_delivered && self.repeat(&message, node).await.is_ok();
            let mut delivery_log = self.delivery_log();
            if is_repeated {
                delivery_log.record_batch(&message, node);
            }
            delivery_log.in_flight -= 1;
            delivery_log.last_delivery = Some(Instant::now());
            drop(node_lock);
        });
        first_rx.await.unwrap_or_else(|error| Err(ForwardError::Interrupted(error.to_string())))
    }

    async fn repeat(&self, message: &ProxiedRequest, node: SocketAddr) -> Result<(), ForwardError> {
        self.record_delta_version(node).await?;
        for _ in 1..DELIVERIES {
            self.forwarder.send(message, node).await?;
            self.record_delta_version(node).await?;
        }
        Ok(())
    }

    async fn record_delta_version(&self, node: SocketAddr) -> Result<(), ForwardError> {
        let delta = self.forwarder.send(&ProxiedRequest::get(DELTA_PATH), node).await?;
        let delta: Value = serde_json::from_slice(&delta.body)
            .map_err(|error| ForwardError::Interrupted(format!("no delta: {error}")))?;
        self.delivery_log().versions.insert(delta["applications"]["versions__delta"].to_string());
        Ok(())
    }

    fn delivery_log(&self) -> MutexGuard<'_, DeliveryLog> {
        self.delivery_log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DeliveryLog {
    fn record_batch(&mut self, batch: &ProxiedRequest, node: SocketAddr) {
        let items = serde_json::from_slice(&batch.body).map(|mut body: Value| body["replicationList"].take());
        for item in items.ok().as_ref().and_then(Value::as_array).into_iter().flatten() {
            let text = |name: &str| item[name].as_str().unwrap_or_default().to_owned();
            self.reached.entry((text("action"), text("id"))).or_default().insert(node);
        }
    }
}
