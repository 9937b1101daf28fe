//! Writes batches to the first node of this cluster that accepts them.

use std::time::Duration;

use bytes::Bytes;
use hyper::header::{self, HeaderName};
use hyper::{Method, StatusCode};
use rs_registry_core::eureka::{
    DecodeError, ItemResponse, MAX_BATCH_BYTES, MAX_OUTGOING_ITEMS, OutgoingBatch, decode_batch_response,
};
use rs_registry_support::http_client::{Answer, HttpClient, HttpClientError, Request, ServerUrl};
use tokio::time::{Instant, sleep};

use super::source::{Reading, Source, SourceError};
use super::task::Task;

/// Marks the batch as an import, which never overwrites a client's own writes.
const IMPORT: HeaderName = HeaderName::from_static("x-registry-import");

/// Longer than a node's commit timeout.
const ANSWER_PATIENCE: Duration = Duration::from_secs(10);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct Writer {
    client: HttpClient,
    /// URLs including the Eureka API path, such as `/eureka`.
    nodes: Vec<ServerUrl>,
    /// The index of the node that accepted the last batch.
    current: usize,
    /// Maximum tasks per batch. Reduced when a node rejects a batch as too large.
    most: usize,
    /// Timeout for a batch, including retries.
    patience: Duration,
}

/// The cluster's response to a task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskAnswer {
    /// One HTTP status per step.
    pub statuses: Vec<u16>,
    /// Why a step was rejected, if the node gave a reason.
    pub reason: Option<String>,
}

/// A failure to write to the cluster.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error("no node accepts writes; last error: {0}")]
    Lost(#[source] Box<NodeError>),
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
pub enum NodeError {
    #[error(transparent)]
    Exchange(#[from] HttpClientError),
    #[error("{0} returned {1}")]
    Status(String, StatusCode),
    #[error(
        "{0} returned 401; check the credentials in the URL (http://USER:PASSWORD@HOST:PORT) or in --token-file"
    )]
    Unauthorized(String),
    #[error("{0} returned 403: {1}")]
    Forbidden(String, String),
    #[error("{0} does not accept replication; check that it is an rs-registry node")]
    NotFound(String),
    #[error("{0} cannot parse the batch (400); it may be running an older version")]
    Unreadable(String),
    #[error("{0} returned an invalid batch response: {1}")]
    NoAnswer(String, DecodeError),
    #[error("{url} returned {answers} results for {items} items; check that it is an rs-registry node")]
    Answers { url: String, items: usize, answers: usize },
}

impl NodeError {
    /// Whether the same batch may succeed later or on another node.
    fn is_passing(&self) -> bool {
        match self {
            NodeError::Exchange(error) => matches!(
                error,
                HttpClientError::Connect { .. }
                    | HttpClientError::NotHttps { .. }
                    | HttpClientError::Certificate { .. }
                    | HttpClientError::OutdatedCertificate { .. }
                    | HttpClientError::NotHttp { .. }
                    | HttpClientError::Timeout { .. }
                    | HttpClientError::Broken { .. }
            ),
            NodeError::Status(_, status) => {
                status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS
            }
            _ => false,
        }
    }
}

impl Writer {
    /// `timeout` bounds each batch, including retries across all nodes.
    pub fn new(client: HttpClient, nodes: Vec<ServerUrl>, patience: Duration) -> Self {
        Self { client, nodes, current: 0, most: MAX_OUTGOING_ITEMS, patience }
    }

    #[must_use]
    pub fn with_patience(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }

    /// Reads the registry from the first node that responds.
    pub async fn read(&self) -> Result<Reading, WriteError> {
        let mut last = WriteError::NoNode;
        for node in &self.nodes {
            match Source::new(self.client.clone(), node.clone()).read().await {
                Ok(reading) => return Ok(reading),
                Err(error) => last = WriteError::Unreadable(error),
            }
        }
        Err(last)
    }

    /// Writes as many leading tasks as fit in one batch, and returns a result for each. Fails on a timeout or
    /// a non-retryable error.
    pub async fn write(&mut self, tasks: &[Task]) -> Result<Vec<TaskAnswer>, WriteError> {
        loop {
            let mut batch = OutgoingBatch::default();
            let fit = tasks.iter().take(self.most).take_while(|task| batch.push(&task.items())).count();
            if fit == 0 {
                return Ok(Vec::new());
            }
            let items = batch.len();
            match self.deliver(batch.finish().into(), items).await? {
                Some(responses) => return Ok(by_task(&tasks[..fit], responses)),
                // The batch exceeds the node's body size limit.
                None if fit > 1 => self.most = fit / 2,
                None => {
                    let statuses = vec![StatusCode::PAYLOAD_TOO_LARGE.as_u16(); items];
                    return Ok(vec![TaskAnswer { statuses, reason: None }]);
                }
            }
        }
    }

    /// Returns the item responses from the first node that accepts the batch, or `None` if it is too large.
    async fn deliver(&mut self, body: Bytes, items: usize) -> Result<Option<Vec<ItemResponse>>, WriteError> {
        let deadline = Instant::now() + self.patience;
        let mut pause = FIRST_PAUSE;
        loop {
            let mut last = None;
            for attempt in 0..self.nodes.len() {
                let place = (self.current + attempt) % self.nodes.len();
                match self.post(&self.nodes[place], body.clone(), items).await {
                    Ok(responses) => {
                        self.current = place;
                        return Ok(responses);
                    }
                    Err(error) if error.is_passing() => last = Some(error),
                    Err(error) => return Err(WriteError::Node(error)),
                }
            }
            let last = last.ok_or(WriteError::NoNode)?;
            if Instant::now() + pause >= deadline {
                return Err(WriteError::Lost(Box::new(last)));
            }
            sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    async fn post(
        &self,
        node: &ServerUrl,
        body: Bytes,
        items: usize,
    ) -> Result<Option<Vec<ItemResponse>>, NodeError> {
        let request = Request::new(Method::POST, node, "/peerreplication/batch/")
            .header(header::ACCEPT, "application/json")
            .header(IMPORT, "true")
            .body("application/json", body);
        let answer = self.client.send(request, ANSWER_PATIENCE, MAX_BATCH_BYTES).await?;
        responses(node, &answer, items)
    }
}

/// Decodes a batch response. Returns `None` if the batch was too large for the node.
fn responses(
    node: &ServerUrl,
    answer: &Answer,
    items: usize,
) -> Result<Option<Vec<ItemResponse>>, NodeError> {
    match answer.status {
        StatusCode::OK => {}
        StatusCode::PAYLOAD_TOO_LARGE => return Ok(None),
        StatusCode::UNAUTHORIZED => return Err(NodeError::Unauthorized(node.to_string())),
        StatusCode::FORBIDDEN => {
            let told = String::from_utf8_lossy(&answer.body);
            // Older nodes send no reason.
            let reason = if told.trim().is_empty() { "the user needs the write role" } else { told.trim() };
            return Err(NodeError::Forbidden(node.to_string(), reason.to_owned()));
        }
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {
            return Err(NodeError::NotFound(node.to_string()));
        }
        StatusCode::BAD_REQUEST => return Err(NodeError::Unreadable(node.to_string())),
        status => return Err(NodeError::Status(node.to_string(), status)),
    }
    let responses = decode_batch_response(&answer.body);
    let responses = responses.map_err(|reason| NodeError::NoAnswer(node.to_string(), reason))?;
    if responses.len() != items {
        return Err(NodeError::Answers { url: node.to_string(), items, answers: responses.len() });
    }
    Ok(Some(responses))
}

fn by_task(tasks: &[Task], responses: Vec<ItemResponse>) -> Vec<TaskAnswer> {
    let mut responses = responses.into_iter();
    let answer = |task: &Task| {
        let mut answer = TaskAnswer::default();
        for response in responses.by_ref().take(task.steps.len()) {
            answer.statuses.push(response.status_code);
            answer.reason = answer.reason.take().or(response.reason);
        }
        answer
    };
    tasks.iter().map(answer).collect()
}

#[cfg(test)]
mod tests {
    use rs_registry_core::eureka::decode_batch;
    use rs_registry_core::registry::{AppName, InstanceId, Key};
    use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;
    use tokio::sync::mpsc;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(10);

    /// Starts a stub node whose status depends on the batch's sequence number and size. Each batch size is
    /// sent to the returned channel.
    async fn node(status: fn(usize, usize) -> u16) -> (ServerUrl, mpsc::UnboundedReceiver<usize>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}/eureka", listener.local_addr().expect("an address"));
        let (tell, told) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            for before in 0.. {
                let (stream, _) = listener.accept().await.expect("a connection");
                let mut stream = BufReader::new(stream);
                let (mut length, mut line) = (0, String::new());
                while stream.read_line(&mut line).await.expect("a head") > 2 {
                    if let Some(said) = line.strip_prefix("content-length: ") {
                        length = said.trim().parse().expect("a length");
                    }
                    line.clear();
                }
                let mut body = vec![0; length];
                stream.read_exact(&mut body).await.expect("a body");
                let items = decode_batch(&body).expect("a batch").len();
                let _ = tell.send(items);
                let answers = vec!["{\"statusCode\":200}"; items].join(",");
                let head = format!("HTTP/1.1 {} Some\r\nconnection: close\r\n\r\n", status(before, items));
                let answer = format!("{head}{{\"responseList\":[{answers}]}}");
                stream.write_all(answer.as_bytes()).await.expect("write response");
            }
        });
        (url.parse().expect("a URL"), told)
    }

    fn writer(nodes: Vec<ServerUrl>, patience: Duration) -> Writer {
        Writer::new(HttpClient::new(None, PATIENCE).expect("a client"), nodes, patience)
    }

    fn answered(status: u16) -> TaskAnswer {
        TaskAnswer { statuses: vec![status], reason: None }
    }

    fn tasks(count: usize) -> Vec<Task> {
        let key = |number| {
            let id = InstanceId::parse(&format!("i-{number}")).expect("an id");
            Key::new(AppName::parse("APP").expect("a name"), id)
        };
        (0..count).map(|number| Task::cancel(key(number))).collect()
    }

    #[tokio::test]
    async fn the_first_node_that_takes_a_batch_gets_the_next_one_too() {
        let (busy, mut told_busy) = node(|_, _| 503).await;
        let (free, mut told_free) = node(|_, _| 200).await;
        let gone = "http://127.0.0.1:1/eureka".parse().expect("a URL");
        let mut writer = writer(vec![gone, busy, free], PATIENCE);
        for _ in 0..2 {
            assert_eq!(
                writer.write(&tasks(2)).await.expect("batch accepted"),
                [answered(200), answered(200)]
            );
        }
        assert_eq!((told_free.recv().await, told_free.recv().await), (Some(2), Some(2)));
        assert_eq!(told_busy.recv().await, Some(2));
        assert!(told_busy.try_recv().is_err(), "the busy node was tried again");
    }

    #[tokio::test]
    async fn nodes_that_are_busy_are_asked_again() {
        let (url, _told) = node(|before, _| if before < 2 { 503 } else { 200 }).await;
        let mut writer = writer(vec![url.clone()], PATIENCE);
        assert_eq!(writer.write(&tasks(1)).await.expect("batch accepted"), [answered(200)]);

        let (url, _told) = node(|_, _| 503).await;
        let mut writer = self::writer(vec![url], FIRST_PAUSE);
        let error = writer.write(&tasks(1)).await.expect_err("no node accepts the batch");
        assert!(matches!(error, WriteError::Lost(_)), "{error:?}");
    }

    #[tokio::test]
    async fn a_batch_is_as_short_as_a_node_wants_it() {
        let (url, mut told) = node(|_, items| if items > 3 { 413 } else { 200 }).await;
        let mut writer = writer(vec![url], PATIENCE);
        assert_eq!(writer.write(&tasks(10)).await.expect("batch accepted").len(), 2);
        assert_eq!((told.recv().await, told.recv().await, told.recv().await), (Some(10), Some(5), Some(2)));
        assert_eq!(writer.write(&tasks(10)).await.expect("batch accepted").len(), 2);
        assert_eq!(told.recv().await, Some(2), "the reduced batch size persists");
        assert_eq!(writer.write(&[]).await.expect("nothing").len(), 0);

        let (url, _told) = node(|_, _| 413).await;
        let mut writer = self::writer(vec![url], PATIENCE);
        assert_eq!(writer.write(&tasks(2)).await.expect("a response"), [answered(413)]);
    }
}
