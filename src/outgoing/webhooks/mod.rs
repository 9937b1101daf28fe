//! Delivers instance changes and alerts to the configured webhooks, and never contacts any other URL.
//!
//! For instance changes, the change feed serves as the delivery queue. Alerts have no queue: `reconcile`
//! computes what a receiver lacks, and `alerts` sends it. Only `quorum` also runs on nodes that do not lead.

mod alerts;
mod delivery;
mod format;
mod message;
mod quorum;
pub(crate) mod reconcile;
mod resume;
mod sender;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;
use std::{io, slice};

use format::{PayloadFormat, SecretError, SigningSecrets};
use message::WebhookSubscription;
use rs_registry_core::registry::{ExpiryPolicy, WEBHOOK_PROGRESS_PREFIX};
use rs_registry_support::http_client::{HttpClient, HttpClientError, ServerUrl, ServerUrlError};
use rs_registry_support::input::{self, NamePattern};
use rs_registry_support::metrics::{Metrics, WebhookCounts};
use xxhash_rust::xxh3::xxh3_64;

use crate::config;

/// Checkpoints are throttled because progress advances continuously and each one costs a log entry. A new
/// leader may redeliver up to one interval of events.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A webhook is misconfigured. Messages identify it by server only, because the path may be secret.
#[derive(Debug, thiserror::Error)]
pub enum WebhooksError {
    #[error("cannot read file {} for webhook {webhook}", file.display())]
    File { webhook: String, file: PathBuf, source: io::Error },
    #[error("invalid secret for webhook {webhook}: {source}")]
    Secret { webhook: String, source: SecretError },
    #[error("invalid token for webhook {webhook}: it {source}")]
    Token { webhook: String, source: ServerUrlError },
    #[error("cannot create HTTP client for webhook {webhook}")]
    Client { webhook: String, source: Box<HttpClientError> },
}

/// Returns the dashboard's public URL, with a trailing slash, if it is known. It can change while the node runs.
pub type DashboardUrlSource = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// The configured webhooks.
#[derive(Clone, Default)]
pub struct Webhooks(Vec<Arc<Webhook>>);

pub struct Webhook {
    /// Unique name. Does not include the URL path.
    name: String,
    cluster_name: String,
    dashboard_url: Option<DashboardUrlSource>,
    /// The key under which the webhook's progress is stored in the replicated state.
    progress_key: Box<str>,
    url: ServerUrl,
    path_and_query: String,
    subscription: WebhookSubscription,
    applications: Arc<[NamePattern]>,
    format: PayloadFormat,
    secrets: Option<SigningSecrets>,
    client: HttpClient,
    counts: WebhookCounts,
    /// Used to publish node warnings.
    metrics: Arc<Metrics>,
    /// Log time up to which all changes have been delivered. Zero or negative if unknown.
    delivered_ms: AtomicI64,
}

impl Webhooks {
    pub fn new(
        configured: &[config::Webhook],
        cluster_name: &str,
        expiry_policy: ExpiryPolicy,
        dashboard_url: Option<&DashboardUrlSource>,
        metrics: &Arc<Metrics>,
    ) -> Result<Self, WebhooksError> {
        let webhooks = configured.iter().enumerate().map(|(index, webhook)| {
            // The path may be secret, so webhooks on the same host are distinguished by number.
            let name = match configured[..index].iter().filter(|other| other.name() == webhook.name()).count()
            {
                0 => webhook.name(),
                earlier => format!("{} #{}", webhook.name(), earlier + 1),
            };
            Webhook::new(webhook, name, cluster_name, expiry_policy, dashboard_url.cloned(), metrics)
                .map(Arc::new)
        });
        Ok(Self(webhooks.collect::<Result<_, _>>()?))
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Webhook>> {
        self.0.iter()
    }

    /// Whether a webhook for alerts has this progress key.
    pub(super) fn receives_alerts(&self, key: &str) -> bool {
        self.iter().any(|webhook| webhook.subscription.is_for_alerts() && *webhook.progress_key == *key)
    }
}

impl Webhook {
    fn new(
        configured: &config::Webhook,
        name: String,
        cluster_name: &str,
        expiry_policy: ExpiryPolicy,
        dashboard_url: Option<DashboardUrlSource>,
        metrics: &Arc<Metrics>,
    ) -> Result<Self, WebhooksError> {
        let webhook = || name.clone();
        let mut url = configured.url.clone();
        if let Some(file) = &configured.token_file {
            let token = read_text_file(file, &name)?;
            url = url
                .with_token(token.trim())
                .map_err(|source| WebhooksError::Token { webhook: webhook(), source })?;
        }
        let secrets = configured.secret_file.as_deref().map(|file| {
            let secrets = read_text_file(file, &name)?.parse();
            secrets.map_err(|source| WebhooksError::Secret { webhook: webhook(), source })
        });
        let client = HttpClient::with_proxy(
            configured.ca_file.as_deref(),
            CONNECT_TIMEOUT,
            configured.proxy_url.clone(),
        )
        .and_then(|client| client.preload_roots(slice::from_ref(&url)).map(|()| client))
        .map_err(|source| WebhooksError::Client { webhook: webhook(), source: Box::new(source) })?;
        // Hash the URL: it may contain a secret, and the replicated state is displayed and backed up.
        let hash = xxh3_64(format!("{}{}", configured.url, configured.url_suffix).as_bytes());
        Ok(Self {
            progress_key: format!("{WEBHOOK_PROGRESS_PREFIX}{} {hash:016x}", configured.name()).into(),
            counts: metrics.webhook(&name),
            metrics: metrics.clone(),
            name,
            cluster_name: cluster_name.to_owned(),
            dashboard_url,
            url,
            path_and_query: configured.url_suffix.clone(),
            subscription: WebhookSubscription {
                events: configured.events,
                include_secrets: configured.include_secrets,
                expiry_policy,
            },
            applications: configured.applications.iter().cloned().collect(),
            format: PayloadFormat::resolve(configured.format, &configured.url),
            secrets: secrets.transpose()?,
            client,
            delivered_ms: AtomicI64::new(i64::MIN),
        })
    }
}

fn read_text_file(file: &Path, webhook: &str) -> Result<String, WebhooksError> {
    let read_error =
        |source| WebhooksError::File { webhook: webhook.to_owned(), file: file.to_owned(), source };
    let contents = input::read_file(file, input::MAX_SECRET_FILE_BYTES).map_err(read_error)?;
    let text = input::decode(&contents).map_err(|cause| read_error(io::Error::other(cause)))?;
    Ok(text.to_string())
}
