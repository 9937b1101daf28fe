//! Webhooks that are notified of instance changes.

use std::path::PathBuf;

use rs_registry_core::registry::MAX_EUREKA_PEERS;
use rs_registry_support::http_client::{ProxyUrl, ServerUrl};
use rs_registry_support::input::{NamePattern, word};
use serde::Deserialize;

use super::server_list::{CommaList, ServerEntry, ServerEntryError, ServerList, expand_optional_path};
use super::{Config, ConfigViolation};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Webhook {
    /// The URL without its trailing slash and query string.
    pub url: ServerUrl,
    /// The trailing slash and query string, if any.
    pub url_suffix: String,
    pub events: WebhookEvents,
    pub format: WebhookFormat,
    /// Send only events for these applications. Empty means all applications.
    pub applications: CommaList<NamePattern>,
    /// Send secret metadata values, such as `user.password`, instead of redacting them.
    pub include_secrets: bool,
    /// File containing the request signing secrets, one per line.
    pub secret_file: Option<PathBuf>,
    /// File containing the token for the `Authorization` header.
    pub token_file: Option<PathBuf>,
    /// CA bundle for HTTPS. Defaults to the system trust store.
    pub ca_file: Option<PathBuf>,
    /// The HTTP proxy that requests are tunneled through.
    pub proxy_url: Option<ProxyUrl>,
}

/// Which events a webhook receives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WebhookEvents {
    #[default]
    All,
    /// Only applications that lose their last instance, and self-preservation events.
    Outages,
    /// Warning and critical alerts, when they fire, change severity or resolve.
    Alerts,
}

/// The request body format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WebhookFormat {
    /// Chosen from the receiver's host name: a text message for known chat services, events otherwise.
    #[default]
    Auto,
    /// Structured events plus a text summary.
    Events,
    /// Only the text summary, for chat services.
    Text,
    Discord,
    Teams,
}

pub type Webhooks = ServerList<Webhook>;

impl Webhook {
    /// A display name: the URL without its path.
    pub fn name(&self) -> String {
        self.url.clone().with_path("").to_string()
    }
}

/// A `[[webhook]]` table in the config file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Table {
    url: String,
    #[serde(default, deserialize_with = "word")]
    events: WebhookEvents,
    #[serde(default, deserialize_with = "word")]
    format: WebhookFormat,
    #[serde(default)]
    applications: CommaList<NamePattern>,
    #[serde(default)]
    include_secrets: bool,
    secret_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    proxy_url: Option<String>,
}

impl From<String> for Table {
    fn from(url: String) -> Self {
        let (events, format, applications) = Default::default();
        Self {
            url,
            events,
            format,
            applications,
            include_secrets: false,
            secret_file: None,
            token_file: None,
            ca_file: None,
            proxy_url: None,
        }
    }
}

impl ServerEntry for Webhook {
    type Table = Table;
    const EXPECTED: &'static str = "URL,... or [[webhook]] tables with url and optional events (all, alerts or \
     outages), format, applications, include_secrets, secret_file, token_file, ca_file and proxy_url";
    const MAX_ENTRIES: usize = 8;

    fn new(table: Table) -> Result<Self, ServerEntryError> {
        let text = table.url.trim();
        let (base, query) = text.split_at(text.find('?').unwrap_or(text.len()));
        let has_path = base.split_once("://").is_some_and(|(_, host_and_path)| host_and_path.contains('/'));
        let slash = if base.ends_with('/') || !has_path { "/" } else { "" };
        Ok(Self {
            url: base.parse()?,
            url_suffix: format!("{slash}{query}"),
            events: table.events,
            format: table.format,
            applications: table.applications,
            include_secrets: table.include_secrets,
            secret_file: expand_optional_path(table.secret_file)?,
            token_file: expand_optional_path(table.token_file)?,
            ca_file: expand_optional_path(table.ca_file)?,
            proxy_url: table.proxy_url.as_deref().map(str::parse).transpose()?,
        })
    }

    /// Omits the path, which often contains a secret.
    fn redacted(&self) -> String {
        self.name() + "/…"
    }

    fn is_same_server(&self, other: &Self) -> bool {
        self.url == other.url && self.url_suffix == other.url_suffix
    }
}

impl Config {
    /// Webhooks and Eureka peers share one limit because their delivery progress is stored in one list.
    pub(super) fn check_webhooks(&self) -> Result<(), ConfigViolation> {
        let total = self.webhook.len() + self.eureka_peer.len();
        if total <= MAX_EUREKA_PEERS {
            return Ok(());
        }
        Err(ConfigViolation {
            key: "webhook",
            problem: format!(
                "too many webhooks and Eureka servers: got {total}, the combined maximum is \
                 {MAX_EUREKA_PEERS}"
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_is_preserved_but_displayed_without_its_path() {
        for (text, rest) in [
            ("https://hooks.example/T0/SECRET", ""),
            ("https://hooks.example/T0/", "/"),
            ("https://hooks.example", "/"),
            ("https://hooks.example?sig=SECRET", "/?sig=SECRET"),
            ("https://hooks.example/a?sig=SECRET", "?sig=SECRET"),
        ] {
            let webhooks: Webhooks = text.parse().expect(text);
            assert_eq!(webhooks[0].url_suffix, rest, "{text}");
            assert_eq!(webhooks.to_string(), "https://hooks.example/…");
        }
        let error = "https://a/x,hooks.example/SECRET".parse::<Webhooks>().unwrap_err().to_string();
        assert!(
            error.starts_with("entry 2 is not a valid server URL") && !error.contains("SECRET"),
            "{error}"
        );
        let duplicate = "http://a/x,http://a/x".parse::<Webhooks>().unwrap_err().to_string();
        assert_eq!(duplicate, "entry 2: duplicate server http://a/…");
    }

    #[test]
    fn parses_webhook_tables() {
        #[derive(Deserialize)]
        struct File {
            webhook: Webhooks,
        }
        let file: File = toml::from_str(
            "[[webhook]]\nurl = \"http://a/x\"\nevents = \"outages\"\nsecret_file = \
             \"/s\"\n[[webhook]]\nurl = \"http://b\"\n",
        )
        .expect("valid file");
        assert_eq!(file.webhook[0].events, WebhookEvents::Outages);
        assert_eq!(file.webhook[0].secret_file.as_deref(), Some("/s".as_ref()));
        assert_eq!(file.webhook[1].events, WebhookEvents::All);
        let error = toml::from_str::<File>("[[webhook]]\nurl = \"http://a\"\nsecret = \"s\"\n")
            .err()
            .expect("unknown key is rejected");
        assert!(error.to_string().contains("secret_file"), "{error}");
    }
}
