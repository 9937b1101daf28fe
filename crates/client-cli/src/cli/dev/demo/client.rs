//! The registry connection of one sample instance or caller.

use std::collections::VecDeque;
use std::time::Duration;

use rs_registry_support::http_client::{
    ClientRequest, ClientResponse, HttpClient, HttpClientError, ServerUrl,
};

use crate::cli::admin_client::MAX_RESPONSE_BYTES;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Like Spring, it keeps its own connection to one node until a request fails. Dropping it closes the connection.
pub(super) struct StickyClient {
    http: HttpClient,
    /// The current node is first.
    nodes: VecDeque<ServerUrl>,
}

impl StickyClient {
    pub(super) fn new(nodes: &[ServerUrl]) -> Result<Self, HttpClientError> {
        Ok(Self { http: HttpClient::new(None, REQUEST_TIMEOUT)?, nodes: nodes.to_vec().into() })
    }

    /// Tries each node at most once.
    pub(super) async fn send(
        &mut self,
        request: impl Fn(&ServerUrl) -> ClientRequest<'_>,
    ) -> Option<ClientResponse> {
        for _ in 0..self.nodes.len() {
            let result = self.http.send(request(&self.nodes[0]), REQUEST_TIMEOUT, MAX_RESPONSE_BYTES).await;
            match result {
                Ok(response) if !response.status.is_server_error() => return Some(response),
                _ => self.nodes.rotate_left(1),
            }
        }
        None
    }
}
