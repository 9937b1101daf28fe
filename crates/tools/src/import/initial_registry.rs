//! Reads the source that a node's `initial_registry` setting names.

use std::path::PathBuf;

use anyhow::{Context, anyhow, bail};
use rs_registry_core::registry::{EncodedInstance, InstanceKey};
use rs_registry_support::http_client::{HttpClient, ServerUrl};
use rs_registry_support::runtime::blocking;

use super::source::{CONNECT_TIMEOUT, Dump, ImportSource, SERVICE_PATH, SourceListing};

/// The validated contents of a saved `/eureka/apps` response or a running Eureka server.
#[derive(Debug)]
pub struct InitialRegistry {
    /// Each instance with its `lastDirtyTimestamp`.
    pub instances: Vec<(InstanceKey, EncodedInstance, i64)>,
    /// The number of invalid instances.
    pub skipped: usize,
    /// The name of one invalid instance, and the reason.
    pub first_skipped: Option<String>,
}

impl InitialRegistry {
    /// Reads a file or a URL. Fails if it is unreadable, is not a registry, or lists only invalid instances.
    /// Errors never contain the URL's password.
    pub async fn read(source: &str) -> anyhow::Result<Self> {
        let listing =
            if source.contains("://") { read_url(source).await? } else { read_file(source).await? };
        let first_skipped =
            listing.skipped.reasons().next().map(|(name, reason)| format!("{name}: {reason}"));
        if let Some(reason) = &first_skipped
            && listing.listed.is_empty()
        {
            bail!("it lists no valid instance; {reason}");
        }
        let instances = listing.listed.into_iter().map(|(key, listed)| {
            (key, listed.registration.instance.clone(), listed.registration.last_dirty_ms)
        });
        Ok(Self { instances: instances.collect(), skipped: listing.skipped.count(), first_skipped })
    }
}

async fn read_file(source: &str) -> anyhow::Result<SourceListing> {
    let path = PathBuf::from(source);
    let dump = blocking(move || Dump::read(&path)).await?;
    // A URL without a scheme ends up here, and may contain a password.
    let name =
        source.rsplit_once('@').filter(|(user, _)| user.contains(':')).map_or(source, |(_, rest)| rest);
    Ok(dump.with_context(|| format!("file {name}"))?.reading)
}

/// Accepts the service URL that clients use, or the URL of the `apps` resource itself.
async fn read_url(source: &str) -> anyhow::Result<SourceListing> {
    let url: ServerUrl = source.parse().map_err(|error| anyhow!("the value {error}"))?;
    let path = url.path().strip_suffix("/apps").map(str::to_owned);
    let url = match path {
        Some(path) => url.with_path(&path),
        None => url.or_path(SERVICE_PATH),
    };
    Ok(ImportSource::new(HttpClient::new(None, CONNECT_TIMEOUT)?, url).read().await?)
}
