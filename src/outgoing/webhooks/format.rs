//! Payload formats. Chat services reject unknown JSON fields or expect the text under a different key.

use rs_registry_support::http_client::ServerUrl;
use serde_json::json;

use super::message::{WebhookEvent, body, text};
use crate::config::WebhookFormat;

/// Stays below Discord's message size limit, which is also plenty for other chat services.
const MAX_TEXT_CHARS: usize = 1900;
const DISCORD_DOMAINS: [&str; 2] = ["discord.com", "discordapp.com"];
const GOOGLE_CHAT_DOMAIN: &str = "chat.googleapis.com";
/// Domains that host Microsoft Teams workflows.
const TEAMS_DOMAINS: [&str; 3] = ["logic.azure.com", "api.powerplatform.com", "webhook.office.com"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PayloadFormat {
    Events,
    /// Slack, Google Chat, Mattermost and others.
    Text,
    Discord,
    Teams,
}

impl PayloadFormat {
    pub(crate) fn resolve(configured: WebhookFormat, url: &ServerUrl) -> Self {
        let (host, _) = url.host_and_port();
        let host = host.to_ascii_lowercase();
        let is_in_domain = |domain: &str| {
            host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        let by_host = |fallback| {
            if DISCORD_DOMAINS.into_iter().any(is_in_domain) {
                Self::Discord
            } else if TEAMS_DOMAINS.into_iter().any(is_in_domain) {
                Self::Teams
            } else if is_in_domain(GOOGLE_CHAT_DOMAIN) {
                Self::Text
            } else {
                fallback
            }
        };
        match configured {
            WebhookFormat::Auto => by_host(Self::Events),
            WebhookFormat::Text => by_host(Self::Text),
            WebhookFormat::Events => Self::Events,
            WebhookFormat::Discord => Self::Discord,
            WebhookFormat::Teams => Self::Teams,
        }
    }

    /// Renders the request body for these events.
    pub(crate) fn body(self, cluster_name: &str, events: &[WebhookEvent]) -> String {
        let text = || truncate(&text(events));
        match self {
            Self::Events => body(cluster_name, events),
            Self::Text => json!({"text": text()}).to_string(),
            Self::Discord => json!({"content": text(), "allowed_mentions": {"parse": []}}).to_string(),
            Self::Teams => adaptive_card(&text()),
        }
    }
}

fn adaptive_card(text: &str) -> String {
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

fn truncate(text: &str) -> String {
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
    fn format_is_detected_from_host_and_rendered() {
        let format =
            |configured, url: &str| PayloadFormat::resolve(configured, &url.parse().expect("valid URL"));
        for (configured, url, expected) in [
            (WebhookFormat::Auto, "https://inventory.example", PayloadFormat::Events),
            (WebhookFormat::Text, "https://chat.example", PayloadFormat::Text),
            (WebhookFormat::Auto, "https://chat.googleapis.com/v1", PayloadFormat::Text),
            (WebhookFormat::Text, "https://discord.com/api", PayloadFormat::Discord),
            (WebhookFormat::Auto, "https://prod-1.westeurope.logic.azure.com", PayloadFormat::Teams),
            (WebhookFormat::Auto, "https://notdiscord.com", PayloadFormat::Events),
            (WebhookFormat::Events, "https://discord.com", PayloadFormat::Events),
        ] {
            assert_eq!(format(configured, url), expected, "{url}");
        }
        let events = vec![WebhookEvent::missed(5); 2];
        let render = |format: PayloadFormat| {
            serde_json::from_str::<Value>(&format.body("shop", &events)).expect("JSON")
        };
        let text = render(PayloadFormat::Events)["text"].clone();
        assert_eq!(render(PayloadFormat::Text), json!({"text": text}), "Google Chat rejects unknown fields");
        assert_eq!(render(PayloadFormat::Discord)["content"], text);
        let lines = &render(PayloadFormat::Teams)["attachments"][0]["content"]["body"];
        assert_eq!(lines.as_array().map(Vec::len), Some(2));
        assert_eq!(truncate(&"ö".repeat(5000)).chars().count(), MAX_TEXT_CHARS + 1);
    }
}
