//! Reads single instances from a Eureka peer, which does not cache those responses.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use hyper::header::ACCEPT;
use hyper::{Method, StatusCode};
use rs_registry_client_cli::import::instance_path;
use rs_registry_core::eureka::{MAX_BATCH_BYTES, decode_listed_instance};
use rs_registry_core::registry::{InstanceKey, Status};
use rs_registry_support::http_client::{ClientRequest, HttpClient, ServerUrl};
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

/// Omits the instances that could not be read within `timeout`, which covers all reads together.
pub(super) async fn read_copies(
    client: &HttpClient,
    url: &ServerUrl,
    keys: Vec<InstanceKey>,
    timeout: Duration,
) -> BTreeMap<InstanceKey, PeerCopy> {
    let reads = stream::iter(keys)
        .map(|key| async move { read_copy(client, url, &key, timeout).await.map(|copy| (key, copy)) });
    let reads = reads.buffer_unordered(MAX_CONCURRENT_READS).take_until(sleep(timeout));
    reads.collect::<Vec<_>>().await.into_iter().flatten().collect()
}

async fn read_copy(
    client: &HttpClient,
    url: &ServerUrl,
    key: &InstanceKey,
    timeout: Duration,
) -> Option<PeerCopy> {
    let request = ClientRequest::new(Method::GET, url, instance_path(key)).header(ACCEPT, "application/json");
    let response = client.send(request, timeout, MAX_BATCH_BYTES).await.ok()?;
    if response.status == StatusCode::NOT_FOUND {
        return Some(PeerCopy::Missing);
    }
    let document = decode_listed_instance(&response.body).ok()?.document;
    let listed = document.into_registration(key.app.as_str()).ok()?;
    let overridden = Some(listed.instance.overridden_status).filter(|status| *status != Status::Unknown);
    Some(PeerCopy::Listed { last_dirty_ms: listed.last_dirty_ms, overridden })
}
