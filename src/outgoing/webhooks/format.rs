//! Payload formats. Chat services reject unknown JSON fields or expect the text under a different key.

use rs_registry_support::http_client::ServerUrl;
use serde_json::json;

use super::message::{Event, body, text};
use crate::config::WebhookFormat;

/// Stays below Discord's message size limit, which is also plenty for other chat services.
const MAX_TEXT_CHARS: usize = 1900;
const DISCORD: [&str; 2] = ["discord.com", "discordapp.com"];
const GOOGLE_CHAT: &str = "chat.googleapis.com";
/// Domains that host Microsoft Teams workflows.
const TEAMS: [&str; 3] = ["logic.azure.com", "api.powerplatform.com", "webhook.office.com"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Events,
    /// Slack, Google Chat, Mattermost and others.
    Text,
    Discord,
    Teams,
}

impl Format {
    pub fn of(wanted: WebhookFormat, url: &ServerUrl) -> Self {
        let (host, _) = url.host_and_port();
        let host = host.to_ascii_lowercase();
        let is_at = |domain: &str| {
            host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        let by_host = |other| {
            if DISCORD.into_iter().any(is_at) {
                Self::Discord
            } else if TEAMS.into_iter().any(is_at) {
                Self::Teams
            } else if is_at(GOOGLE_CHAT) {
                Self::Text
            } else {
                other
            }
        };
        match wanted {
            WebhookFormat::Auto => by_host(Self::Events),
            WebhookFormat::Text => by_host(Self::Text),
            WebhookFormat::Events => Self::Events,
            WebhookFormat::Discord => Self::Discord,
            WebhookFormat::Teams => Self::Teams,
        }
    }

    /// Renders the request body for these events.
    pub fn body(self, cluster_name: &str, events: &[Event]) -> String {
        let text = || shortened(&text(events));
        match self {
            Self::Events => body(cluster_name, events),
            Self::Text => json!({"text": text()}).to_string(),
            Self::Discord => json!({"content": text(), "allowed_mentions": {"parse": []}}).to_string(),
            Self::Teams => card(&text()),
        }
    }
}

fn card(text: &str) -> String {
    let lines = text.lines().map(|line| json!({"type": "TextBlock", "text": line, "wrap": true}));
    let content = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.4",
        "body": lines.collect::<Vec<_>>(),
    });
    let attachment = json!({"contentType": "application/vnd.microsoft.card.adaptive", "content": content});
    json!({"type": "message", "attachments": [attachment]}).to_string()
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(MAX_TEXT_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_receiver_gets_what_it_takes() {
        let format = |wanted, url: &str| Format::of(wanted, &url.parse().expect("valid URL"));
        for (wanted, url, expected) in [
            (WebhookFormat::Auto, "https://inventory.example", Format::Events),
            (WebhookFormat::Text, "https://chat.example", Format::Text),
            (WebhookFormat::Auto, "https://chat.googleapis.com/v1", Format::Text),
            (WebhookFormat::Text, "https://discord.com/api", Format::Discord),
            (WebhookFormat::Auto, "https://prod-1.westeurope.logic.azure.com", Format::Teams),
            (WebhookFormat::Auto, "https://notdiscord.com", Format::Events),
            (WebhookFormat::Events, "https://discord.com", Format::Events),
        ] {
            assert_eq!(format(wanted, url), expected, "{url}");
        }
        let events = vec![Event::missed(5); 2];
        let of = |format: Format| serde_json::from_str::<Value>(&format.body("shop", &events)).expect("JSON");
        let text = of(Format::Events)["text"].clone();
        assert_eq!(of(Format::Text), json!({"text": text}), "Google Chat rejects unknown fields");
        assert_eq!(of(Format::Discord)["content"], text);
        let lines = &of(Format::Teams)["attachments"][0]["content"]["body"];
        assert_eq!(lines.as_array().map(Vec::len), Some(2));
        assert_eq!(shortened(&"ö".repeat(5000)).chars().count(), MAX_TEXT_CHARS + 1);
    }
}
