//! Reads single instances from a Eureka peer, which does not cache those responses.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use hyper::header::ACCEPT;
use hyper::{Method, StatusCode};
use rs_registry_client_cli::import::instance_path;
use rs_registry_core::eureka::{MAX_BATCH_BYTES, decode_listed_instance};
use rs_registry_core::registry::{InstanceKey, Status};
use rs_registry_support::http_client::{ClientRequest, ClientResponse, HttpClient, ServerUrl};
use tokio::time::sleep;

const MAX_CONCURRENT_READS: usize = 4;

#[derive(Debug, Clone, Copy)]
pub(super) enum PeerCopy {
    Missing,
    Listed { last_dirty_ms: Option<i64>, overridden: Option<Status> },
}

impl PeerCopy {
    pub(super) fn is_newer_than(self, dirty_ms: i64) -> bool {
        matches!(self, Self::Listed { last_dirty_ms, .. } if last_dirty_ms > Some(dirty_ms))
    }

    pub(super) fn overridden(self) -> Option<Status> {
        match self {
            Self::Missing => None,
            Self::Listed { overridden, .. } => overridden,
        }
    }
}

/// The results of reading several instances. One that is in neither map got no usable response.
#[derive(Debug, Default)]
pub(super) struct PeerCopies {
    pub copies: BTreeMap<InstanceKey, PeerCopy>,
    /// The status of each response that had no instance. Spring Security can turn a 404 into a 401.
    pub errors: BTreeMap<InstanceKey, StatusCode>,
}

/// `timeout` covers all reads together.
pub(super) async fn read_copies(
    client: &HttpClient,
    url: &ServerUrl,
    keys: Vec<InstanceKey>,
    timeout: Duration,
) -> PeerCopies {
    let reads = stream::iter(keys).map(|key| async move {
        let request =
            ClientRequest::new(Method::GET, url, instance_path(&key)).header(ACCEPT, "application/json");
        (client.send(request, timeout, MAX_BATCH_BYTES).await, key)
    });
    let reads = reads.buffer_unordered(MAX_CONCURRENT_READS).take_until(sleep(timeout));
    let mut results = PeerCopies::default();
    for (response, key) in reads.collect::<Vec<_>>().await {
        let Ok(response) = response else { continue };
        if let Some(copy) = parse_copy(&response, &key) {
            results.copies.insert(key, copy);
        } else {
            results.errors.insert(key, response.status);
        }
    }
    results
}

fn parse_copy(response: &ClientResponse, key: &InstanceKey) -> Option<PeerCopy> {
    if response.status == StatusCode::NOT_FOUND {
        return Some(PeerCopy::Missing);
    }
    let document = decode_listed_instance(&response.body).ok()?.document;
    let listed = document.into_registration(key.app.as_str()).ok()?;
    let overridden = Some(listed.instance.overridden_status).filter(|status| *status != Status::Unknown);
    Some(PeerCopy::Listed { last_dirty_ms: listed.last_dirty_ms, overridden })
}
