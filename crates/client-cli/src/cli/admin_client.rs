//! An admin API client that fails over to the first available node.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use futures_util::future::join_all;
use http_body_util::BodyExt;
use hyper::body::Bytes;
use hyper::{Method, StatusCode, header};
use rs_registry_api::ErrorResponse;
use rs_registry_api::cluster::ClusterStatus;
use rs_registry_support::http_client::{ClientRequest, ClientResponse, HttpClient, ServerUrl, read_response};
use rs_registry_support::input::Reloading;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::nodes::{Credentials, TlsArgs};
use super::{nodes, one_line};
use crate::auth_failure::AuthFailure;

/// Longer than a node's commit timeout.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
/// The full registry takes about 1 KiB per instance.
pub(super) const MAX_RESPONSE_BYTES: usize = 2 << 30;
/// Timeout for status requests, which a node serves immediately or after querying its peers.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
pub const UNEXPECTED_RESPONSE: &str = "unexpected response; check that the URL points to an rs-registry node";

/// Identifies the CLI, so that nodes know this client does not call the instances it reads.
pub(super) const USER_AGENT: &str = concat!("rs-registry/", env!("CARGO_PKG_VERSION"));

/// A node's response. A non-JSON body is stored as a string.
#[derive(Debug)]
pub struct AdminResponse {
    pub status: StatusCode,
    pub body: Value,
    pub(super) auth_failure: Option<AuthFailure>,
}

impl AdminResponse {
    pub(super) fn new(client: &AdminClient, url: &ServerUrl, response: &ClientResponse) -> Self {
        let ClientResponse { status, headers, body } = response;
        let text = || Value::String(String::from_utf8_lossy(body).into_owned());
        Self {
            status: *status,
            body: serde_json::from_slice(body).unwrap_or_else(|_| text()),
            auth_failure: AuthFailure::detect(url, client.client.has_certificate(), *status, headers),
        }
    }

    /// Whether this is a 503 with an empty body. Nodes omit the reason because Eureka clients would parse it.
    fn is_empty_503(&self) -> bool {
        self.status == StatusCode::SERVICE_UNAVAILABLE && self.body.as_str() == Some("")
    }

    /// The message of a JSON error.
    pub(super) fn error(&self) -> Option<String> {
        ErrorResponse::deserialize(&self.body).ok().map(|response| response.error)
    }

    /// Returns the body of a 200 response. Any other status becomes an error with the node's message.
    pub fn into_body(self) -> anyhow::Result<Value> {
        if self.status == StatusCode::OK { Ok(self.body) } else { Err(self.into_error()) }
    }

    pub(super) fn into_error(self) -> anyhow::Error {
        if let Some(failure) = &self.auth_failure {
            return anyhow!("authentication failed: {failure}");
        }
        match (self.error(), self.body.as_str()) {
            (Some(error), _) => anyhow!("{error}"),
            (None, Some(text)) if !text.trim().is_empty() => anyhow!("{}: {}", self.status, text.trim()),
            (None, _) => anyhow!("the node returned {}", self.status),
        }
    }
}

/// Reads a response body without consuming it, so that commands can print it with its unknown fields.
pub fn parse<T: DeserializeOwned>(body: &Value) -> anyhow::Result<T> {
    T::deserialize(body).context(UNEXPECTED_RESPONSE)
}

/// The error of each URL that was tried.
#[derive(Default)]
pub(crate) struct UrlFailures(Vec<(String, anyhow::Error)>);

impl UrlFailures {
    pub(crate) fn push(&mut self, authority: &str, error: anyhow::Error) {
        self.0.push((authority.to_owned(), error));
    }

    pub(crate) fn into_error(mut self) -> anyhow::Error {
        if self.0.len() <= 1 {
            return self.0.pop().map_or_else(|| anyhow!("no URL specified"), |(_, error)| error);
        }
        let mut message = format!("all {} URLs failed:", self.0.len());
        for (authority, error) in &self.0 {
            let cause = one_line(error);
            if !cause.contains(authority) {
                message += &format!(" [{authority}]");
            }
            message += &format!(" {}.", cause.trim_end_matches('.'));
        }
        anyhow!(message)
    }
}

pub struct AdminClient {
    pub(super) client: HttpClient,
    /// The node URLs, with credentials.
    urls: Reloading<Vec<ServerUrl>>,
}

impl AdminClient {
    /// Fails early if a certificate or credential file is invalid.
    pub fn new(urls: Vec<ServerUrl>, tls: &TlsArgs, credentials: &Credentials) -> anyhow::Result<Self> {
        let client = tls.client(&urls, CONNECT_TIMEOUT)?;
        Ok(Self { client, urls: credentials.apply_to(urls.into_iter().map(nodes::root).collect())? })
    }

    /// The node URLs with the current credentials.
    pub fn nodes(&self) -> Vec<ServerUrl> {
        self.urls.current().to_vec()
    }

    pub fn node_count(&self) -> usize {
        self.urls.current().len()
    }

    /// The URL at `index`, with the current credentials.
    pub fn node(&self, index: usize) -> anyhow::Result<ServerUrl> {
        self.urls.current().get(index).cloned().context("no URL specified")
    }

    /// Returns a client that connects directly to another node with the current credentials. Any proxy path
    /// prefix is dropped.
    pub fn for_node(&self, authority: &str) -> Self {
        let url = self.node(0).map(|url| url.with_authority(authority).with_path(""));
        Self { client: self.client.clone(), urls: Reloading::fixed(url.into_iter().collect()) }
    }

    /// Returns a client with the current credentials that tries the URL at `index` first.
    pub(super) fn starting_at(&self, index: usize) -> Self {
        let mut urls = self.nodes();
        urls.rotate_left(index);
        Self { client: self.client.clone(), urls: Reloading::fixed(urls) }
    }

    /// Requests one node's status, without waiting for its peers.
    pub(super) async fn cluster_status(&self, url: &ServerUrl) -> anyhow::Result<AdminResponse> {
        self.get_status(url, "/api/cluster").await
    }

    /// Sends a GET to all nodes concurrently. Responses are labeled HOST:PORT, plus the URL's path if any.
    pub async fn get_from_all(&self, path: &str) -> Vec<(String, anyhow::Result<AdminResponse>)> {
        let urls = self.nodes();
        let requests = urls.iter().map(async |url| {
            let response = self.get_status(url, path).await;
            (format!("{}{}", url.authority(), url.path()), response)
        });
        join_all(requests).await
    }

    /// Returns the first response other than 503. If the nodes return 503 with an empty body, the reason is
    /// filled in from their status. Fails if no node is reachable.
    pub async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<AdminResponse> {
        let (url, response) = self.send(&method, path, body).await?;
        Ok(self.interpret(&url, &response).await)
    }

    /// Like a GET with [`Self::request`], but does not parse the body of a 200 response, which may be the whole registry.
    pub(super) async fn get_unparsed(&self, path: &str) -> anyhow::Result<Result<Bytes, AdminResponse>> {
        let (url, response) = self.send(&Method::GET, path, None).await?;
        if response.status == StatusCode::OK {
            return Ok(Ok(response.body));
        }
        Ok(Err(self.interpret(&url, &response).await))
    }

    async fn send(
        &self,
        method: &Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<(ServerUrl, ClientResponse)> {
        let mut unavailable = None;
        let mut failures = UrlFailures::default();
        for url in self.nodes() {
            match self.send_to(&url, method, path, body, REQUEST_TIMEOUT).await {
                Ok(response) if response.status == StatusCode::SERVICE_UNAVAILABLE => {
                    unavailable = Some((url, response))
                }
                Ok(response) => return Ok((url, response)),
                Err(error) => failures.push(url.authority(), error),
            }
        }
        // A 503 from a reachable node is more informative than a connection error.
        unavailable.ok_or_else(|| failures.into_error())
    }

    async fn interpret(&self, url: &ServerUrl, response: &ClientResponse) -> AdminResponse {
        let mut response = AdminResponse::new(self, url, response);
        if response.is_empty_503() && response.auth_failure.is_none() {
            response.body = json!(ErrorResponse { error: diagnose_unavailability(self).await });
        }
        response
    }

    async fn get_status(&self, url: &ServerUrl, path: &str) -> anyhow::Result<AdminResponse> {
        let response = self.send_to(url, &Method::GET, path, None, STATUS_TIMEOUT).await?;
        Ok(AdminResponse::new(self, url, &response))
    }

    async fn send_to(
        &self,
        url: &ServerUrl,
        method: &Method,
        path: &str,
        body: Option<&Value>,
        timeout: Duration,
    ) -> anyhow::Result<ClientResponse> {
        let mut request = ClientRequest::new(method.clone(), url, path)
            .header(header::ACCEPT, "application/json")
            .header(header::USER_AGENT, USER_AGENT)
            .accept_gzip();
        if let Some(body) = body {
            request = request.body("application/json", body.to_string());
        }
        Ok(self.client.send(request, timeout, MAX_RESPONSE_BYTES).await?)
    }
}

/// The download fails if no data arrives for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Upper bound on the size of any backup.
pub const MAX_BACKUP_BYTES: u64 = 64 << 30;

/// The message of a 503 response.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct NodeUnavailable(String);

impl AdminClient {
    /// Downloads `path`, trying each node until one sends the full response. `empty_writer` is called for each
    /// attempt. Returns the last writer, and that node's HOST:PORT.
    pub async fn download<W: Write>(
        &self,
        path: &str,
        mut empty_writer: impl FnMut() -> io::Result<W>,
        mut progress: impl FnMut(u64),
    ) -> anyhow::Result<(W, String)> {
        let mut unavailable = None;
        let mut failures = UrlFailures::default();
        for url in &self.nodes() {
            let mut writer = empty_writer().context("cannot write the file")?;
            match self.download_from(url, path, &mut writer, &mut progress).await {
                Ok(()) => return Ok((writer, url.authority().to_owned())),
                Err(error) if error.is::<NodeUnavailable>() => unavailable = Some(error),
                Err(error) => failures.push(url.authority(), error),
            }
        }
        match unavailable {
            Some(unavailable) => bail!("{unavailable}. {}", diagnose_unavailability(self).await),
            None => Err(failures.into_error()),
        }
    }

    async fn download_from(
        &self,
        url: &ServerUrl,
        path: &str,
        writer: &mut impl Write,
        progress: &mut impl FnMut(u64),
    ) -> anyhow::Result<()> {
        let authority = url.authority();
        let timeout_message = || format!("{authority} is not responding");
        let sent =
            timeout(REQUEST_TIMEOUT, self.client.start(ClientRequest::new(Method::GET, url, path))).await;
        let response = sent.with_context(timeout_message)??;
        if response.status() != StatusCode::OK {
            let rejection = timeout(REQUEST_TIMEOUT, read_response(url, response, MAX_RESPONSE_BYTES)).await;
            let rejection = rejection.with_context(timeout_message)??;
            let rejection = AdminResponse::new(self, url, &rejection);
            let is_unavailable =
                rejection.status == StatusCode::SERVICE_UNAVAILABLE && rejection.auth_failure.is_none();
            let rejection = rejection.into_body().map(drop).context(authority.to_owned());
            return rejection.map_err(|error| {
                if is_unavailable { NodeUnavailable(format!("{error:#}")).into() } else { error }
            });
        }
        let mut body = response.into_body();
        let mut received = 0;
        while let Some(frame) = timeout(IDLE_TIMEOUT, body.frame()).await.with_context(timeout_message)? {
            let frame = frame.with_context(|| {
                format!("{authority} closed the connection during the download; try again")
            })?;
            let Ok(data) = frame.into_data() else {
                continue;
            };
            received += data.len() as u64;
            if received > MAX_BACKUP_BYTES {
                bail!("the response from {authority} exceeds the maximum backup size");
            }
            writer.write_all(&data).context("cannot write the file")?;
            progress(received);
        }
        Ok(())
    }
}

/// Makes the node query the other members before responding.
pub(crate) const CLUSTER_WITH_MEMBERS_PATH: &str = "/api/cluster?ask=members";
const NO_LEADER: &str = "no node reports a leader with a quorum. Check that a majority of voters are running and can \
 reach each other: rs-registry cluster status";
const TRANSIENT_FAILURE_REASON: &str =
    "the leader has just changed, or the node is overloaded. Try again in a moment";

/// Queries all nodes and returns why the cluster is unavailable, with a suggested fix.
pub(crate) async fn diagnose_unavailability(client: &AdminClient) -> String {
    let responses = client.get_from_all(CLUSTER_WITH_MEMBERS_PATH).await;
    let responses =
        responses.into_iter().filter_map(|(_, response)| parse(&response.ok()?.into_body().ok()?).ok());
    reason(&responses.collect::<Vec<_>>())
}

fn reason(responses: &[ClusterStatus]) -> String {
    let mut reasons: Vec<&str> = Vec::new();
    for blocker in responses.iter().flat_map(|response| &response.blockers) {
        if !reasons.contains(&blocker.text.as_str()) {
            reasons.push(&blocker.text);
        }
    }
    if !reasons.is_empty() {
        return reasons.join(". ");
    }
    match responses.iter().any(|response| response.leader_id.is_some()) {
        true => TRANSIENT_FAILURE_REASON.to_owned(),
        false => NO_LEADER.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn proxy_path_prefixes_every_request() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let proxy = listener.local_addr().expect("an address");
        // Echo each request's path.
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = vec![0; 1024];
                let read = stream.read(&mut request).await.expect("a request");
                let request = String::from_utf8_lossy(&request[..read]);
                let path = request.split(' ').nth(1).expect("a path");
                let response = format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{path}");
                stream.write_all(response.as_bytes()).await.expect("write response");
            }
        });
        for (url, expected) in [
            ("/registry", "/registry/api/cluster"),
            ("/registry/eureka/", "/registry/api/cluster"),
            ("/eureka", "/api/cluster"),
        ] {
            let url = format!("http://{proxy}{url}").parse().expect("a URL");
            let client =
                AdminClient::new(vec![url], &TlsArgs::default(), &Credentials::default()).expect("a client");
            let response = client.request(Method::GET, "/api/cluster", None).await.expect("a response");
            assert_eq!(response.body, expected);
            let elsewhere = client.for_node(&proxy.to_string()).request(Method::GET, "/readyz", None).await;
            assert_eq!(elsewhere.expect("a response").body, "/readyz");
        }
    }

    #[test]
    fn node_error_message_is_propagated() {
        let response = |status, body| AdminResponse { status, body, auth_failure: None }.into_body();
        assert_eq!(response(StatusCode::OK, Value::from(1)).unwrap(), Value::from(1));
        let rejected = response(StatusCode::CONFLICT, serde_json::json!({"error": "it leads"}));
        assert_eq!(rejected.unwrap_err().to_string(), "it leads");
        let empty = response(StatusCode::SERVICE_UNAVAILABLE, Value::from(""));
        assert_eq!(empty.unwrap_err().to_string(), "the node returned 503 Service Unavailable");
    }

    #[test]
    fn reasons_are_deduplicated() {
        let reason = |responses: &[Value]| reason(&parse::<Vec<_>>(&json!(responses)).unwrap());
        let node = |texts: &[&str]| {
            let blockers: Vec<Value> = texts.iter().map(|text| json!({"code": "c", "text": text})).collect();
            json!({"leader_id": null, "obstacles": blockers})
        };
        assert_eq!(reason(&[node(&["a", "b"]), node(&["b", "c"])]), "a. b. c");
        assert_eq!(reason(&[json!({"leader_id": null})]), NO_LEADER);
        assert_eq!(reason(&[]), NO_LEADER);
        assert_eq!(reason(&[json!({"leader_id": 2, "obstacles": []})]), TRANSIENT_FAILURE_REASON);
    }
}
