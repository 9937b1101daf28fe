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

use super::proxy::{self, Answer, Forwarder, Message, Unanswered};

const BATCH: &str = "/eureka/peerreplication/batch/";

const DELIVERIES: u32 = 3;

/// A linearizable delta read, so that every node returns the same response.
const CHANGES: &str = "/eureka/apps/delta?consistency=linearizable";

/// State shared by the duplicating proxies of all nodes.
pub struct Repeated {
    forwarder: Forwarder,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The nodes that received every delivery of each (action, instance ID) pair.
    reached: BTreeMap<(String, String), BTreeSet<SocketAddr>>,
    /// Every delta version observed. Each client-visible change produces a new version.
    versions: BTreeSet<String>,
    under_way: u32,
    last: Option<Instant>,
}

impl Repeated {
    pub fn new() -> Arc<Self> {
        Arc::new(Self { forwarder: Forwarder::new(), seen: Mutex::default() })
    }

    /// Starts a duplicating proxy in front of `node`.
    pub fn open(self: &Arc<Self>, runtime: &Handle, node: SocketAddr) -> SocketAddr {
        let (repeated, turn) = (self.clone(), Arc::new(AsyncMutex::new(())));
        proxy::open(runtime, move |message| {
            let (repeated, turn) = (repeated.clone(), turn.clone());
            async move { repeated.pass(message, node, turn.lock_owned().await).await.ok() }
        })
    }

    /// Returns the number of distinct delta versions observed so far.
    pub fn versions(&self) -> usize {
        self.seen().versions.len()
    }

    /// Returns how many nodes received this action, and when the last delivery finished (`None` while one is
    /// in flight).
    pub fn reached(&self, action: &str, id: &str) -> (usize, Option<Instant>) {
        let seen = self.seen();
        let key = (action.to_owned(), id.to_owned());
        let nodes = seen.reached.get(&key).map_or(0, BTreeSet::len);
        (nodes, seen.last.filter(|_| seen.under_way == 0))
    }

    /// Clears the recorded actions.
    pub fn forget(&self) {
        self.seen().reached.clear();
    }

    async fn pass(
        self: Arc<Self>,
        message: Message,
        node: SocketAddr,
        turn: OwnedMutexGuard<()>,
    ) -> Result<Answer, Unanswered> {
        if message.path != BATCH {
            return self.forwarder.send(&message, node).await;
        }
        self.seen().under_way += 1;
        let (first, answered) = oneshot::channel();
        // Spawn a task, because Eureka closes the connection after 200 ms.
        tokio::spawn(async move {
            let answer = self.forwarder.send(&message, node).await;
            let is_delivered = answer.is_ok();
            // Fails only if Eureka has stopped waiting for the response.
            let _ = first.send(answer);
            let is_repeated = is_delivered && self.repeat(&message, node).await.is_ok();
            let mut seen = self.seen();
            if is_repeated {
                seen.note(&message, node);
            }
            seen.under_way -= 1;
            seen.last = Some(Instant::now());
            drop(turn);
        });
        answered.await.unwrap_or_else(|error| Err(Unanswered::Broken(error.to_string())))
    }

    async fn repeat(&self, message: &Message, node: SocketAddr) -> Result<(), Unanswered> {
        self.look(node).await?;
        for _ in 1..DELIVERIES {
            self.forwarder.send(message, node).await?;
            self.look(node).await?;
        }
        Ok(())
    }

    async fn look(&self, node: SocketAddr) -> Result<(), Unanswered> {
        let delta = self.forwarder.send(&Message::get(CHANGES), node).await?;
        let delta: Value = serde_json::from_slice(&delta.body)
            .map_err(|error| Unanswered::Broken(format!("no delta: {error}")))?;
        self.seen().versions.insert(delta["applications"]["versions__delta"].to_string());
        Ok(())
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Seen {
    fn note(&mut self, batch: &Message, node: SocketAddr) {
        let items = serde_json::from_slice(&batch.body).map(|mut body: Value| body["replicationList"].take());
        for item in items.ok().as_ref().and_then(Value::as_array).into_iter().flatten() {
            let text = |name: &str| item[name].as_str().unwrap_or_default().to_owned();
            self.reached.entry((text("action"), text("id"))).or_default().insert(node);
        }
    }
}
