//! Reads the source that a node's `initial_registry` setting names.

use std::path::PathBuf;

use anyhow::{Context, anyhow, bail};
use rs_registry_core::registry::{EncodedInstance, InstanceKey};
use rs_registry_support::http_client::{HttpClient, ServerUrl};
use rs_registry_support::runtime::{WallClock, blocking};

use super::source::{CONNECT_TIMEOUT, Dump, Freshness, ImportSource, SERVICE_PATH, SourceListing};

/// Leaves time to distribute a file, and tolerates some clock skew.
const WARNING_FILE_AGE_MINUTES: i64 = 5;
/// Allows for a slow migration, because skipping its file leaves callers with an empty registry.
const MAX_FILE_AGE_MINUTES: i64 = 60;

/// A file that is too old to import. Its overrides would keep live instances out of service.
#[derive(Debug, thiserror::Error)]
#[error(
    "the last heartbeat in the file is {} old, and the limit is {MAX_FILE_AGE_MINUTES} minutes",
    describe_age(*age_minutes)
)]
pub struct StaleFileError {
    age_minutes: i64,
}

/// The validated contents of a saved `/eureka/apps` response or a running Eureka server.
#[derive(Debug)]
pub struct InitialRegistry {
    /// Each instance with its `lastDirtyTimestamp`.
    pub instances: Vec<(InstanceKey, EncodedInstance, i64)>,
    /// The number of invalid instances.
    pub skipped: usize,
    /// The name of one invalid instance, and the reason.
    pub first_skipped: Option<String>,
    /// `None` for a URL.
    pub sha256: Option<String>,
    /// Why the instances may be out of date.
    pub staleness: Option<String>,
    /// `None` for a URL, and for a file without timestamps.
    last_heartbeat_ms: Option<i64>,
}

impl InitialRegistry {
    pub fn is_url(source: &str) -> bool {
        source.contains("://")
    }

    /// The source without credentials. A URL that lacks its scheme counts as a path, but may have a password too.
    pub fn name(source: &str) -> String {
        source
            .rsplit_once('@')
            .filter(|(user, _)| user.contains(':'))
            .map_or(source, |(_, rest)| rest)
            .to_owned()
    }

    /// Reads a file or a URL. Fails if it is unreadable, is not a registry, or lists only invalid instances.
    /// Errors never contain the URL's password.
    pub async fn read(source: &str) -> anyhow::Result<Self> {
        let (listing, sha256) = if Self::is_url(source) {
            (read_url(source).await?, None)
        } else {
            let path = PathBuf::from(source);
            let dump = blocking(move || Dump::read(&path)).await?;
            let dump = dump.with_context(|| format!("file {}", Self::name(source)))?;
            (dump.reading, Some(dump.sha256))
        };
        let first_skipped =
            listing.skipped.reasons().next().map(|(name, reason)| format!("{name}: {reason}"));
        if let Some(reason) = &first_skipped
            && listing.listed.is_empty()
        {
            bail!("it lists no valid instance; {reason}");
        }
        let last_heartbeat_ms = if Self::is_url(source) { None } else { last_heartbeat_ms(&listing) };
        let staleness =
            if Self::is_url(source) { listing.warning } else { last_heartbeat_ms.and_then(age_warning) };
        let instances = listing.listed.into_iter().map(|(key, listed)| {
            (key, listed.registration.instance.clone(), listed.registration.last_dirty_ms)
        });
        Ok(Self {
            instances: instances.collect(),
            skipped: listing.skipped.count(),
            first_skipped,
            sha256,
            staleness,
            last_heartbeat_ms,
        })
    }

    /// Uses the current time, because a node can wait for its peers long after it has read the file.
    pub fn check_age(&self) -> Result<(), StaleFileError> {
        match self.last_heartbeat_ms.map(minutes_since) {
            Some(age_minutes) if age_minutes >= MAX_FILE_AGE_MINUTES => Err(StaleFileError { age_minutes }),
            _ => Ok(()),
        }
    }
}

/// Dates a file by its last heartbeat, because copying it resets its modification time.
fn last_heartbeat_ms(listing: &SourceListing) -> Option<i64> {
    let renewals = listing.listed.iter().map(|(_, listed)| listed.registration.lease.renewed_ms);
    renewals.filter(|ms| *ms > 0).max()
}

fn minutes_since(epoch_ms: i64) -> i64 {
    WallClock::system().epoch_ms().saturating_sub(epoch_ms) / 60_000
}

fn describe_age(minutes: i64) -> String {
    match minutes {
        ..120 => format!("{minutes} minutes"),
        120..2880 => format!("{} hours", minutes / 60),
        _ => format!("{} days", minutes / 1440),
    }
}

fn age_warning(last_heartbeat_ms: i64) -> Option<String> {
    let age_minutes = minutes_since(last_heartbeat_ms);
    (age_minutes >= WARNING_FILE_AGE_MINUTES).then(|| {
        format!(
            "the last heartbeat in the file is {} old, so callers can get instances that have since stopped; save \
             Eureka's registry immediately before the switch",
            describe_age(age_minutes)
        )
    })
}

/// Accepts the service URL that clients use, or the URL of the `apps` resource itself.
async fn read_url(source: &str) -> anyhow::Result<SourceListing> {
    let url: ServerUrl = source.parse().map_err(|error| anyhow!("the value {error}"))?;
    let path = url.path().strip_suffix("/apps").map(str::to_owned);
    let url = match path {
        Some(path) => url.with_path(&path),
        None => url.or_path(SERVICE_PATH),
    };
    Ok(ImportSource::new(HttpClient::new(None, CONNECT_TIMEOUT)?, url).read(Freshness::Current).await?)
}
