//! Streams responses that are too large for memory to a file.

use std::fs::File;
use std::io::{Seek, Write};
use std::time::Duration;

use anyhow::{Context, bail};
use http_body_util::BodyExt;
use hyper::{Method, StatusCode};
use rs_registry_support::http_client::{Request, ServerUrl, read_answer};
use tokio::time::timeout;

use super::admin_client::{ANSWER_MAX_BYTES, ANSWER_PATIENCE, AdminAnswer, AdminClient};
use super::no_quorum::why_unavailable;

/// The download fails if no data arrives for this long.
const SILENCE: Duration = Duration::from_secs(30);
/// Upper bound on the size of any backup.
const MAX_BYTES: u64 = 64 << 30;

/// The message of a 503 response.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Unavailable(String);

impl AdminClient {
    /// Downloads `path` into a file, trying each node until one sends the full response. Returns that node's
    /// HOST:PORT.
    pub async fn download(
        &self,
        path: &str,
        mut into: &File,
        mut progress: impl FnMut(u64),
    ) -> anyhow::Result<String> {
        let (mut unavailable, mut last) = (None, None);
        for url in &self.nodes()? {
            into.rewind().and_then(|()| into.set_len(0)).context("cannot write the file")?;
            match self.download_from(url, path, into, &mut progress).await {
                Ok(()) => return Ok(url.authority().to_owned()),
                Err(error) if error.is::<Unavailable>() => unavailable = Some(error),
                Err(error) => last = Some(error),
            }
        }
        match unavailable {
            Some(unavailable) => bail!("{unavailable}. {}", why_unavailable(self).await),
            None => Err(last.context("no URL specified")?),
        }
    }

    async fn download_from(
        &self,
        url: &ServerUrl,
        path: &str,
        mut into: &File,
        progress: &mut impl FnMut(u64),
    ) -> anyhow::Result<()> {
        let authority = url.authority();
        let unanswered = || format!("{authority} is not responding");
        let asking = timeout(ANSWER_PATIENCE, self.client.start(Request::new(Method::GET, url, path))).await;
        let response = asking.with_context(unanswered)??;
        if response.status() != StatusCode::OK {
            let refusal = timeout(ANSWER_PATIENCE, read_answer(url, response, ANSWER_MAX_BYTES)).await;
            let refusal = refusal.with_context(unanswered)??;
            let refusal = AdminAnswer::new(refusal.status, &refusal.body);
            let is_unavailable = refusal.status == StatusCode::SERVICE_UNAVAILABLE;
            let refusal = refusal.good().map(drop).context(authority.to_owned());
            return refusal.map_err(|error| {
                if is_unavailable { Unavailable(format!("{error:#}")).into() } else { error }
            });
        }
        let mut body = response.into_body();
        let mut received = 0;
        while let Some(frame) = timeout(SILENCE, body.frame()).await.with_context(unanswered)? {
            let frame = frame.with_context(|| {
                format!("{authority} closed the connection during the download; try again")
            })?;
            let Ok(data) = frame.into_data() else {
                continue;
            };
            received += data.len() as u64;
            if received > MAX_BYTES {
                bail!("the response from {authority} exceeds the maximum backup size");
            }
            into.write_all(&data).context("cannot write the file")?;
            progress(received);
        }
        Ok(())
    }
}
