//! The webhooks that are sent the changes of instances.

use std::path::PathBuf;

use serde::Deserialize;

use super::comma_list::List;
use super::server_list::{Server, ServerError, ServerList, expanded};
use super::{Config, Violation};
use crate::http_client::ServerUrl;
use crate::input::{NamePattern, word};
use crate::registry::MAX_EUREKA_PEERS;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Webhook {
    /// Without the slash at the end and the query.
    pub url: ServerUrl,
    /// The slash at the end and the query, if there are any.
    pub rest_of_url: String,
    pub events: WebhookEvents,
    pub format: WebhookFormat,
    /// Only events of these applications; of all if it names none.
    pub applications: List<NamePattern>,
    /// Send secret metadata values, such as `user.password`, instead of redacting them.
    pub include_secrets: bool,
    /// The file with the secrets that sign the requests, one a line.
    pub secret_file: Option<PathBuf>,
    /// The file with the token for the header `Authorization`.
    pub token_file: Option<PathBuf>,
    /// The certificate authorities of a server with https; by default those that the system trusts.
    pub ca_file: Option<PathBuf>,
}

/// Which events a webhook gets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WebhookEvents {
    #[default]
    All,
    /// That an application has no instance left, and self-preservation.
    Outages,
    /// Warning and critical alerts, when they start, change severity and end.
    Alerts,
    /// The same in the form that version 0.3 released.
    Troubles,
}

/// The form of the body of a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WebhookFormat {
    /// The form that fits the host name of the receiver: the text for chats, and the events for others.
    #[default]
    Auto,
    /// The events for programs, and a text.
    Events,
    /// The text alone, for chats.
    Text,
    Discord,
    Teams,
}

pub type Webhooks = ServerList<Webhook>;

impl Webhook {
    /// Its server, for people.
    pub fn name(&self) -> String {
        self.url.clone().with_path("").to_string()
    }
}

/// A table `[[webhook]]` of the config file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Table {
    url: String,
    #[serde(default, deserialize_with = "word")]
    events: WebhookEvents,
    #[serde(default, deserialize_with = "word")]
    format: WebhookFormat,
    #[serde(default)]
    applications: List<NamePattern>,
    #[serde(default)]
    include_secrets: bool,
    secret_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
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
        }
    }
}

impl Server for Webhook {
    type Table = Table;
    const EXPECTED: &'static str = "URL,... or tables [[webhook]] with url and, if need be, events (all, alerts or outages), \
                                    format, applications, include_secrets, secret_file, token_file and ca_file";
    const MOST: usize = 8;

    fn new(table: Table) -> Result<Self, ServerError> {
        let text = table.url.trim();
        let (base, query) = text.split_at(text.find('?').unwrap_or(text.len()));
        let has_path = base.split_once("://").is_some_and(|(_, place)| place.contains('/'));
        let slash = if base.ends_with('/') || !has_path { "/" } else { "" };
        Ok(Self {
            url: base.parse()?,
            rest_of_url: format!("{slash}{query}"),
            events: table.events,
            format: table.format,
            applications: table.applications,
            include_secrets: table.include_secrets,
            secret_file: expanded(table.secret_file)?,
            token_file: expanded(table.token_file)?,
            ca_file: expanded(table.ca_file)?,
        })
    }

    /// Its path often has a secret.
    fn shown(&self) -> String {
        self.name() + "/…"
    }

    fn is_same(&self, other: &Self) -> bool {
        self.url == other.url && self.rest_of_url == other.rest_of_url
    }
}

impl Config {
    /// How far each of them has come is stored in one list.
    pub(super) fn check_webhooks(&self) -> Result<(), Violation> {
        let both = self.webhook.len() + self.eureka_peer.len();
        if both <= MAX_EUREKA_PEERS {
            return Ok(());
        }
        Err(Violation {
            key: "webhook",
            problem: format!(
                "there are {both} webhooks and Eureka servers, and at most {MAX_EUREKA_PEERS} can be"
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_sent_as_it_was_written_and_shown_without_its_path() {
        for (text, rest) in [
            ("https://hooks.example/T0/SECRET", ""),
            ("https://hooks.example/T0/", "/"),
            ("https://hooks.example", "/"),
            ("https://hooks.example?sig=SECRET", "/?sig=SECRET"),
            ("https://hooks.example/a?sig=SECRET", "?sig=SECRET"),
        ] {
            let webhooks: Webhooks = text.parse().expect(text);
            assert_eq!(webhooks[0].rest_of_url, rest, "{text}");
            assert_eq!(webhooks.to_string(), "https://hooks.example/…");
        }
        let error = "https://a/x,hooks.example/SECRET".parse::<Webhooks>().unwrap_err().to_string();
        assert!(error.starts_with("number 2 is no URL") && !error.contains("SECRET"), "{error}");
        let twice = "http://a/x,http://a/x".parse::<Webhooks>().unwrap_err().to_string();
        assert_eq!(twice, "number 2, http://a/…, is there twice");
    }

    #[test]
    fn tables_say_what_is_sent() {
        #[derive(Deserialize)]
        struct File {
            webhook: Webhooks,
        }
        let file: File = toml::from_str(
            "[[webhook]]\nurl = \"http://a/x\"\nevents = \"outages\"\nsecret_file = \"/s\"\n[[webhook]]\nurl = \"http://b\"\n",
        )
        .expect("a good file");
        assert_eq!(file.webhook[0].events, WebhookEvents::Outages);
        assert_eq!(file.webhook[0].secret_file.as_deref(), Some("/s".as_ref()));
        assert_eq!(file.webhook[1].events, WebhookEvents::All);
        let error = toml::from_str::<File>("[[webhook]]\nurl = \"http://a\"\nsecret = \"s\"\n")
            .err()
            .expect("an error");
        assert!(error.to_string().contains("secret_file"), "{error}");
    }
}
