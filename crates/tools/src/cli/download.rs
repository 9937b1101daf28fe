//! Streams responses that are too large for memory to a file.

use std::fs::File;
use std::io::{Seek, Write};
use std::time::Duration;

use anyhow::{Context, bail};
use http_body_util::BodyExt;
use hyper::{Method, StatusCode};
use rs_registry_support::http_client::{ClientRequest, ServerUrl, read_response};
use tokio::time::timeout;

use super::admin_client::{AdminClient, AdminResponse, MAX_RESPONSE_BYTES, REQUEST_TIMEOUT};
use super::no_quorum::why_unavailable;

/// The download fails if no data arrives for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Upper bound on the size of any backup.
const MAX_DOWNLOAD_BYTES: u64 = 64 << 30;

/// The message of a 503 response.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct NodeUnavailable(String);

impl AdminClient {
    /// Downloads `path` into a file, trying each node until one sends the full response. Returns that node's
    /// HOST:PORT.
    pub async fn download(
        &self,
        path: &str,
        mut file: &File,
        mut progress: impl FnMut(u64),
    ) -> anyhow::Result<String> {
        let (mut unavailable, mut last_error) = (None, None);
        for url in &self.nodes()? {
            file.rewind().and_then(|()| file.set_len(0)).context("cannot write the file")?;
            match self.download_from(url, path, file, &mut progress).await {
                Ok(()) => return Ok(url.authority().to_owned()),
                Err(error) if error.is::<NodeUnavailable>() => unavailable = Some(error),
                Err(error) => last_error = Some(error),
            }
        }
        match unavailable {
            Some(unavailable) => bail!("{unavailable}. {}", why_unavailable(self).await),
            None => Err(last_error.context("no URL specified")?),
        }
    }

    async fn download_from(
        &self,
        url: &ServerUrl,
        path: &str,
        mut file: &File,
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
            let rejection = AdminResponse::new(rejection.status, &rejection.body);
            let is_unavailable = rejection.status == StatusCode::SERVICE_UNAVAILABLE;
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
            if received > MAX_DOWNLOAD_BYTES {
                bail!("the response from {authority} exceeds the maximum backup size");
            }
            file.write_all(&data).context("cannot write the file")?;
            progress(received);
        }
        Ok(())
    }
}
