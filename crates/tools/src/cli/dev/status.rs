//! Polls node status over HTTP.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use rs_registry_support::http_client::{HttpClient, HttpClientError, Request, ServerUrl};
use serde::Deserialize;

use super::ports::NodePlan;

#[derive(Debug, Clone)]
pub struct StatusClient(HttpClient);

/// A snapshot of one node's status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observation {
    /// Whether `/readyz` returned 200.
    pub ready: bool,
    /// `None` if `/api/cluster` did not respond in time.
    pub cluster: Option<ClusterStatus>,
}

/// The subset of the `/api/cluster` response that `dev` uses.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ClusterStatus {
    pub role: String,
    pub leader_id: Option<u64>,
    pub term: u64,
}

/// The leader as reported by the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    pub id: u64,
    pub term: u64,
}

const ANSWER_PATIENCE: Duration = Duration::from_secs(1);
const ANSWER_MAX_BYTES: usize = 1024 * 1024;

impl StatusClient {
    pub fn new() -> Result<Self, HttpClientError> {
        HttpClient::new(None, ANSWER_PATIENCE).map(Self)
    }

    /// Queries a node's status. A missing or malformed response is part of the observation, not an error.
    pub async fn observe(&self, node: &NodePlan) -> Observation {
        let ready = self.get(node, "/readyz").await.is_some();
        let cluster = self.get(node, "/api/cluster").await;
        Observation { ready, cluster: cluster.and_then(|body| serde_json::from_slice(&body).ok()) }
    }

    /// Returns the body of a successful response.
    async fn get(&self, node: &NodePlan, path: &str) -> Option<Bytes> {
        let url: ServerUrl = format!("http://{}", node.http_from_here()).parse().ok()?;
        let request = Request::new(Method::GET, &url, path);
        let answer = self.0.send(request, ANSWER_PATIENCE, ANSWER_MAX_BYTES).await.ok()?;
        answer.status.is_success().then_some(answer.body)
    }
}

/// The leader with the highest term reported by any node.
pub fn leader<'a>(observations: impl IntoIterator<Item = &'a Observation>) -> Option<Leader> {
    observations
        .into_iter()
        .filter_map(|observation| observation.cluster.as_ref())
        .filter_map(|cluster| Some(Leader { id: cluster.leader_id?, term: cluster.term }))
        .max_by_key(|leader| leader.term)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    fn observation(leader_id: Option<u64>, term: u64) -> Observation {
        let cluster = ClusterStatus { role: "follower".into(), leader_id, term };
        Observation { ready: true, cluster: Some(cluster) }
    }

    #[test]
    fn the_latest_term_with_a_leader_counts() {
        let stale = observation(Some(1), 3);
        let fresh = observation(Some(2), 4);
        let voting = observation(None, 5);
        assert_eq!(leader([&stale, &fresh, &voting]), Some(Leader { id: 2, term: 4 }));
        assert_eq!(leader([&voting, &Observation::default()]), None);
    }

    /// Starts a stub node that serves a canned response for each path.
    async fn node(answers: [(&'static str, &'static str); 2]) -> NodePlan {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let http = listener.local_addr().expect("an address");
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = vec![0; 1024];
                let read = stream.read(&mut request).await.expect("a request");
                let request = String::from_utf8_lossy(&request[..read]).into_owned();
                let answer = answers.iter().find(|(path, _)| request.starts_with(&format!("GET {path} ")));
                let (_, answer) = answer.expect("a known path");
                stream.write_all(answer.as_bytes()).await.expect("write response");
            }
        });
        NodePlan { id: 1, http, peer: http }
    }

    #[tokio::test]
    async fn a_node_that_is_ready_is_seen_with_its_leader() {
        let node = node([
            ("/readyz", "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"),
            (
                "/api/cluster",
                "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n\
                 {\"node_id\":1,\"role\":\"leader\",\"leader_id\":1,\"term\":7,\"voters\":[1]}",
            ),
        ])
        .await;
        let seen = StatusClient::new().expect("a client").observe(&node).await;
        let cluster = ClusterStatus { role: "leader".into(), leader_id: Some(1), term: 7 };
        assert_eq!(seen, Observation { ready: true, cluster: Some(cluster) });
    }

    #[tokio::test]
    async fn a_node_that_is_not_ready_or_not_there_is_seen_as_that() {
        let unavailable = "HTTP/1.1 503 Unavailable\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
        let garbled = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\n[]";
        let starting = node([("/readyz", unavailable), ("/api/cluster", garbled)]).await;
        assert_eq!(StatusClient::new().expect("a client").observe(&starting).await, Observation::default());

        let closed =
            TcpListener::bind("127.0.0.1:0").await.expect("a port").local_addr().expect("an address");
        let gone = NodePlan { id: 1, http: closed, peer: closed };
        assert_eq!(StatusClient::new().expect("a client").observe(&gone).await, Observation::default());
    }
}
