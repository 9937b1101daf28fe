//! Writes batches to the first node of this cluster that accepts them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{self, HeaderName};
use hyper::{Method, StatusCode};
use rs_registry_core::eureka::{
    BatchAction, DecodeError, ItemResponse, MAX_BATCH_BYTES, MAX_OUTGOING_ITEMS, OutgoingBatch, OutgoingItem,
    decode_batch_response,
};
use rs_registry_core::registry::{InstanceKey, Status};
use rs_registry_support::http_client::{
    ClientRequest, ClientResponse, HttpClient, HttpClientError, ServerUrl,
};
use rs_registry_support::input::Reloading;
use tokio::time::{Instant, sleep};

use super::source::{ImportSource, SourceError, SourceInstance, SourceListing};
use crate::auth_failure::AuthFailure;

/// Marks the batch as an import, which never overwrites a client's own writes.
const IMPORT_HEADER: HeaderName = HeaderName::from_static("x-registry-import");

/// Longer than a node's commit timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
pub(crate) struct BatchWriter {
    /// Otherwise it writes like a replicating Eureka server.
    is_import: bool,
    client: HttpClient,
    /// URLs including the Eureka API path, such as `/eureka`.
    nodes: Reloading<Vec<ServerUrl>>,
    /// The index of the node that accepted the last batch.
    current: usize,
    /// Maximum tasks per batch. Reduced when a node rejects a batch as too large.
    max_batch_size: usize,
    /// Timeout for a batch, including retries.
    timeout: Duration,
}

/// The cluster's response to a task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TaskResult {
    /// One HTTP status per step.
    pub statuses: Vec<u16>,
    /// Why a step was rejected, if the node gave a reason.
    pub reason: Option<String>,
}

/// A failure to write to the cluster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error("no node accepts writes; last error: {0}")]
    Unavailable(#[source] Box<NodeError>),
    #[error(transparent)]
    Node(NodeError),
    /// The cluster's existing instances could not be read.
    #[error("cannot read the target cluster's registry: {0}")]
    Unreadable(#[source] SourceError),
    #[error("no target node specified")]
    NoNode,
}

/// Why a node did not accept a batch.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NodeError {
    #[error(transparent)]
    Http(#[from] HttpClientError),
    #[error("{0} returned {1}")]
    Status(String, StatusCode),
    #[error("{0} returned {status}: {1}", status = .1.status.as_u16())]
    Auth(String, AuthFailure),
    #[error("{0} returned 403: {1}")]
    Forbidden(String, String),
    #[error("{0} does not accept replication; check that it is an rs-registry node")]
    NotFound(String),
    #[error("{0} cannot parse the batch (400); check that it is an rs-registry node")]
    Unreadable(String),
    #[error("{0} returned an invalid batch response: {1}")]
    InvalidResponse(String, DecodeError),
    #[error("{url} returned {results} results for {items} items; check that it is an rs-registry node")]
    ResultCountMismatch { url: String, items: usize, results: usize },
}

impl NodeError {
    /// Whether the same batch may succeed later or on another node.
    fn is_retryable(&self) -> bool {
        match self {
            NodeError::Http(error) => matches!(
                error,
                HttpClientError::Connect { .. }
                    | HttpClientError::NotHttps { .. }
                    | HttpClientError::Certificate { .. }
                    | HttpClientError::CertificateValidity { .. }
                    | HttpClientError::NotHttp { .. }
                    | HttpClientError::Timeout { .. }
                    | HttpClientError::ConnectionClosed { .. }
            ),
            NodeError::Status(_, status) | NodeError::Auth(_, AuthFailure { status, .. }) => {
                status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS
            }
            _ => false,
        }
    }
}

impl BatchWriter {
    /// `timeout` bounds each batch, including retries across all nodes.
    pub(crate) fn new(client: HttpClient, nodes: Reloading<Vec<ServerUrl>>, timeout: Duration) -> Self {
        Self { is_import: true, client, nodes, current: 0, max_batch_size: MAX_OUTGOING_ITEMS, timeout }
    }

    #[must_use]
    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// A writer that may also change the instances of this cluster's clients.
    pub(super) fn as_eureka_peer(&self) -> Self {
        Self { is_import: false, ..self.clone() }
    }

    /// Reads the full registry or the delta from the first node that responds.
    pub(crate) async fn read(&self, is_full: bool) -> Result<SourceListing, WriteError> {
        let mut last_error = WriteError::NoNode;
        for node in self.nodes.current().iter() {
            match ImportSource::new(self.client.clone(), node.clone()).read_target(is_full).await {
                Ok(reading) => return Ok(reading),
                Err(error) => last_error = WriteError::Unreadable(error),
            }
        }
        Err(last_error)
    }

    /// Reads one instance, trying the nodes in the same order as a write.
    pub(super) async fn read_instance(&self, key: &InstanceKey) -> Result<Arc<SourceInstance>, WriteError> {
        let mut last_error = WriteError::NoNode;
        let nodes = self.nodes.current();
        for node in nodes.iter().cycle().skip(self.current).take(nodes.len()) {
            match ImportSource::new(self.client.clone(), node.clone()).read_target_instance(key).await {
                Ok(copy) => return Ok(copy),
                Err(error) => last_error = WriteError::Unreadable(error),
            }
        }
        Err(last_error)
    }

    /// Writes as many leading tasks as fit in one batch, and returns a result for each. Fails on a timeout or
    /// a non-retryable error.
    pub(crate) async fn write(&mut self, tasks: &[ImportTask]) -> Result<Vec<TaskResult>, WriteError> {
        loop {
            let mut batch = OutgoingBatch::default();
            let fit =
                tasks.iter().take(self.max_batch_size).take_while(|task| batch.push(&task.items())).count();
            if fit == 0 {
                return Ok(Vec::new());
            }
            let items = batch.len();
            match self.deliver(batch.finish().into(), items).await? {
                Some(responses) => return Ok(by_task(&tasks[..fit], responses)),
                // The batch exceeds the node's body size limit.
                None if fit > 1 => self.max_batch_size = fit / 2,
                None => {
                    let statuses = vec![StatusCode::PAYLOAD_TOO_LARGE.as_u16(); items];
                    return Ok(vec![TaskResult { statuses, reason: None }]);
                }
            }
        }
    }

    /// Returns the item responses from the first node that accepts the batch, or `None` if it is too large.
    async fn deliver(&mut self, body: Bytes, items: usize) -> Result<Option<Vec<ItemResponse>>, WriteError> {
        let deadline = Instant::now() + self.timeout;
        let mut backoff = INITIAL_BACKOFF;
        loop {
            let mut last_error = None;
            let nodes = self.nodes.current();
            for attempt in 0..nodes.len() {
                let index = (self.current + attempt) % nodes.len();
                match self.post(&nodes[index], body.clone(), items).await {
                    Ok(responses) => {
                        self.current = index;
                        return Ok(responses);
                    }
                    Err(error) if error.is_retryable() => last_error = Some(error),
                    Err(error) => return Err(WriteError::Node(error)),
                }
            }
            let last_error = last_error.ok_or(WriteError::NoNode)?;
            if Instant::now() + backoff >= deadline {
                return Err(WriteError::Unavailable(Box::new(last_error)));
            }
            sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    async fn post(
        &self,
        node: &ServerUrl,
        body: Bytes,
        items: usize,
    ) -> Result<Option<Vec<ItemResponse>>, NodeError> {
        let request = ClientRequest::new(Method::POST, node, "/peerreplication/batch/")
            .header(header::ACCEPT, "application/json")
            .header(IMPORT_HEADER, if self.is_import { "true" } else { "false" })
            .body("application/json", body);
        let reply = self.client.send(request, REQUEST_TIMEOUT, MAX_BATCH_BYTES).await?;
        match AuthFailure::detect(node, self.client.has_certificate(), reply.status, &reply.headers) {
            Some(failure) => Err(NodeError::Auth(node.to_string(), failure)),
            None => responses(node, &reply, items),
        }
    }
}

/// Decodes a batch response. Returns `None` if the batch was too large for the node.
fn responses(
    node: &ServerUrl,
    reply: &ClientResponse,
    items: usize,
) -> Result<Option<Vec<ItemResponse>>, NodeError> {
    match reply.status {
        StatusCode::OK => {}
        StatusCode::PAYLOAD_TOO_LARGE => return Ok(None),
        StatusCode::FORBIDDEN => {
            let message = String::from_utf8_lossy(&reply.body);
            return Err(NodeError::Forbidden(node.to_string(), message.trim().to_owned()));
        }
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {
            return Err(NodeError::NotFound(node.to_string()));
        }
        StatusCode::BAD_REQUEST => return Err(NodeError::Unreadable(node.to_string())),
        status => return Err(NodeError::Status(node.to_string(), status)),
    }
    let responses = decode_batch_response(&reply.body);
    let responses = responses.map_err(|reason| NodeError::InvalidResponse(node.to_string(), reason))?;
    if responses.len() != items {
        return Err(NodeError::ResultCountMismatch {
            url: node.to_string(),
            items,
            results: responses.len(),
        });
    }
    Ok(Some(responses))
}

fn by_task(tasks: &[ImportTask], responses: Vec<ItemResponse>) -> Vec<TaskResult> {
    let mut responses = responses.into_iter();
    let reply = |task: &ImportTask| {
        let mut reply = TaskResult::default();
        for response in responses.by_ref().take(task.steps.len()) {
            reply.statuses.push(response.status_code);
            reply.reason = reply.reason.take().or(response.reason);
        }
        reply
    };
    tasks.iter().map(reply).collect()
}

/// The steps for one instance. They must be sent in the same batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ImportTask {
    pub key: InstanceKey,
    pub steps: Vec<ImportStep>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ImportStep {
    Register(Arc<SourceInstance>),
    SetStatus(Status),
    /// Removes the override and sets this status.
    RemoveStatus(Status),
    Renew(Arc<SourceInstance>),
    Cancel,
}

impl ImportTask {
    /// Registers an instance as listed. `local_override` is its current override in this cluster.
    pub(crate) fn register(
        key: InstanceKey,
        listed: &Arc<SourceInstance>,
        local_override: Option<Status>,
    ) -> Self {
        let mut steps = Vec::new();
        let overridden = listed.overridden();
        // A registration does not change an existing override.
        if local_override.is_some() && local_override != overridden {
            steps.push(ImportStep::RemoveStatus(listed.status()));
        }
        steps.push(ImportStep::Register(listed.clone()));
        if let Some(overridden) = overridden {
            steps.push(ImportStep::SetStatus(overridden));
            // Register again: a client-reported DOWN or STARTING takes precedence over the override.
            if listed.status() != overridden {
                steps.push(ImportStep::Register(listed.clone()));
            }
        }
        Self { key, steps }
    }

    pub(crate) fn renew(key: InstanceKey, listed: &Arc<SourceInstance>) -> Self {
        Self { key, steps: vec![ImportStep::Renew(listed.clone())] }
    }

    pub(crate) fn cancel(key: InstanceKey) -> Self {
        Self { key, steps: vec![ImportStep::Cancel] }
    }

    pub(super) fn removes_override(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, ImportStep::RemoveStatus(_)))
    }

    pub(crate) fn items(&self) -> Vec<OutgoingItem<'_>> {
        self.steps.iter().map(|step| self.item(step)).collect()
    }

    fn item<'t>(&'t self, step: &'t ImportStep) -> OutgoingItem<'t> {
        let (app, id) = (self.key.app.as_str(), self.key.id.as_str());
        let plain = |action, status| OutgoingItem {
            action,
            app,
            id,
            last_dirty_ms: None,
            status,
            overridden_status: None,
            instance: None,
        };
        match step {
            ImportStep::Register(listed) => OutgoingItem {
                last_dirty_ms: Some(listed.registration.last_dirty_ms),
                instance: Some(&listed.registration),
                ..plain(BatchAction::Register, Some(listed.status()))
            },
            ImportStep::Renew(listed) => OutgoingItem {
                last_dirty_ms: Some(listed.registration.last_dirty_ms),
                overridden_status: listed.overridden(),
                ..plain(BatchAction::Heartbeat, Some(listed.status()))
            },
            ImportStep::SetStatus(status) => plain(BatchAction::StatusUpdate, Some(*status)),
            ImportStep::RemoveStatus(status) => plain(BatchAction::DeleteStatusOverride, Some(*status)),
            ImportStep::Cancel => plain(BatchAction::Cancel, None),
        }
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::eureka::decode_batch;
    use rs_registry_core::registry::{AppName, InstanceId, InstanceKey};
    use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;
    use tokio::sync::mpsc;

    use super::*;

    const TEST_TIMEOUT: Duration = Duration::from_secs(10);

    /// Starts a stub node whose status depends on the batch's sequence number and size. Each batch size is
    /// sent to the returned channel.
    async fn node(status: fn(usize, usize) -> u16) -> (ServerUrl, mpsc::UnboundedReceiver<usize>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}/eureka", listener.local_addr().expect("an address"));
        let (batch_sizes_tx, batch_sizes) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            for sequence in 0..=usize::MAX {
                let (stream, _) = listener.accept().await.expect("a connection");
                let mut stream = BufReader::new(stream);
                let (mut length, mut line) = (0, String::new());
                while stream.read_line(&mut line).await.expect("a head") > 2 {
                    if let Some(value) = line.strip_prefix("content-length: ") {
                        length = value.trim().parse().expect("a length");
                    }
                    line.clear();
                }
                let mut body = vec![0; length];
                stream.read_exact(&mut body).await.expect("a body");
                let items = decode_batch(&body).expect("a batch").len();
                let _ = batch_sizes_tx.send(items);
                let results = vec!["{\"statusCode\":200}"; items].join(",");
                let head = format!("HTTP/1.1 {} Some\r\nconnection: close\r\n\r\n", status(sequence, items));
                let reply = format!("{head}{{\"responseList\":[{results}]}}");
                stream.write_all(reply.as_bytes()).await.expect("write response");
            }
        });
        (url.parse().expect("a URL"), batch_sizes)
    }

    fn writer(nodes: Vec<ServerUrl>, timeout: Duration) -> BatchWriter {
        BatchWriter::new(
            HttpClient::new(None, TEST_TIMEOUT).expect("a client"),
            Reloading::fixed(nodes),
            timeout,
        )
    }

    fn task_result(status: u16) -> TaskResult {
        TaskResult { statuses: vec![status], reason: None }
    }

    fn tasks(count: usize) -> Vec<ImportTask> {
        let key = |number| {
            let id = InstanceId::parse(&format!("i-{number}")).expect("an id");
            InstanceKey::new(AppName::parse("APP").expect("a name"), id)
        };
        (0..count).map(|number| ImportTask::cancel(key(number))).collect()
    }

    #[tokio::test]
    async fn writer_sticks_to_the_node_that_accepted_the_last_batch() {
        let (busy, mut busy_batches) = node(|_, _| 503).await;
        let (free, mut free_batches) = node(|_, _| 200).await;
        let unreachable_url = "http://127.0.0.1:1/eureka".parse().expect("a URL");
        let mut writer = writer(vec![unreachable_url, busy, free], TEST_TIMEOUT);
        for _ in 0..2 {
            assert_eq!(
                writer.write(&tasks(2)).await.expect("batch accepted"),
                [task_result(200), task_result(200)]
            );
        }
        assert_eq!((free_batches.recv().await, free_batches.recv().await), (Some(2), Some(2)));
        assert_eq!(busy_batches.recv().await, Some(2));
        assert!(busy_batches.try_recv().is_err(), "the busy node was tried again");
    }

    #[tokio::test]
    async fn busy_nodes_are_retried() {
        let (url, _batch_sizes) = node(|sequence, _| if sequence < 2 { 503 } else { 200 }).await;
        let mut writer = writer(vec![url.clone()], TEST_TIMEOUT);
        assert_eq!(writer.write(&tasks(1)).await.expect("batch accepted"), [task_result(200)]);

        let (url, _batch_sizes) = node(|_, _| 503).await;
        let mut writer = self::writer(vec![url], INITIAL_BACKOFF);
        let error = writer.write(&tasks(1)).await.expect_err("no node accepts the batch");
        assert!(matches!(error, WriteError::Unavailable(_)), "{error:?}");
    }

    #[tokio::test]
    async fn batch_shrinks_to_fit_the_node_limit() {
        let (url, mut batch_sizes) = node(|_, items| if items > 3 { 413 } else { 200 }).await;
        let mut writer = writer(vec![url], TEST_TIMEOUT);
        assert_eq!(writer.write(&tasks(10)).await.expect("batch accepted").len(), 2);
        assert_eq!(
            (batch_sizes.recv().await, batch_sizes.recv().await, batch_sizes.recv().await),
            (Some(10), Some(5), Some(2))
        );
        assert_eq!(writer.write(&tasks(10)).await.expect("batch accepted").len(), 2);
        assert_eq!(batch_sizes.recv().await, Some(2), "the reduced batch size persists");
        assert_eq!(writer.write(&[]).await.expect("nothing").len(), 0);

        let (url, _batch_sizes) = node(|_, _| 413).await;
        let mut writer = self::writer(vec![url], TEST_TIMEOUT);
        assert_eq!(writer.write(&tasks(2)).await.expect("a response"), [task_result(413)]);
    }
}
