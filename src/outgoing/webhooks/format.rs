//! Encodes and signs webhook requests.
//!
//! Chat services reject unknown JSON fields or expect the text under a different key, so each has its own
//! format. Signatures follow <https://www.standardwebhooks.com>, so that receivers can use its libraries.

use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::hmac;
use rs_registry_support::http_client::ServerUrl;
use serde_json::json;

use super::message::{MAX_TEXT_LINES, WebhookEvent, batch_len, body, text};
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

    /// How many leading events one request can carry without cutting any off. Always at least 1.
    pub(crate) fn batch_len(self, events: &[WebhookEvent]) -> usize {
        if self == Self::Events {
            return batch_len(events);
        }
        let mut chars = 0;
        let fits = |event: &&WebhookEvent| {
            chars += event.text.chars().count() + 1;
            chars <= MAX_TEXT_CHARS
        };
        events.iter().take(MAX_TEXT_LINES).take_while(fits).count().max(1)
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

/// Shorter secrets could be brute-forced.
const MIN_SECRET_BYTES: usize = 16;
const MAX_SECRETS: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    #[error("not valid base64; generate one with: echo whsec_$(openssl rand -base64 32)")]
    NotBase64,
    #[error(
        "shorter than {MIN_SECRET_BYTES} bytes; generate one with: echo whsec_$(openssl rand -base64 32)"
    )]
    TooShort,
    #[error(
        "more than {MAX_SECRETS} secrets in the file; keep the new one and, during rotation, the old one"
    )]
    TooMany,
}

/// The signing keys. Two keys allow rotating the secret one receiver at a time.
pub(crate) struct SigningSecrets(Vec<SigningSecret>);

struct SigningSecret(hmac::Key);

/// Parses one secret per line.
impl FromStr for SigningSecrets {
    type Err = SecretError;

    fn from_str(text: &str) -> Result<Self, SecretError> {
        let lines = text.lines().filter(|line| !line.trim().is_empty());
        let secrets = lines.map(str::parse).collect::<Result<Vec<SigningSecret>, _>>()?;
        match secrets.len() {
            0 => Err(SecretError::TooShort),
            1..=MAX_SECRETS => Ok(Self(secrets)),
            _ => Err(SecretError::TooMany),
        }
    }
}

impl SigningSecrets {
    /// Returns the `webhook-signature` header value. A receiver accepts the request if any signature
    /// verifies.
    pub(crate) fn sign(&self, id: &str, timestamp: i64, body: &[u8]) -> String {
        let signatures: Vec<String> = self.0.iter().map(|secret| secret.sign(id, timestamp, body)).collect();
        signatures.join(" ")
    }
}

impl FromStr for SigningSecret {
    type Err = SecretError;

    fn from_str(text: &str) -> Result<Self, SecretError> {
        let text = text.trim();
        let encoded = text.strip_prefix("whsec_").unwrap_or(text);
        let bytes = BASE64_STANDARD.decode(encoded).map_err(|_| SecretError::NotBase64)?;
        if bytes.len() < MIN_SECRET_BYTES {
            return Err(SecretError::TooShort);
        }
        Ok(Self(hmac::Key::new(hmac::HMAC_SHA256, &bytes)))
    }
}

impl SigningSecret {
    fn sign(&self, id: &str, timestamp: i64, body: &[u8]) -> String {
        let mut signing = hmac::Context::with_key(&self.0);
        signing.update(format!("{id}.{timestamp}.").as_bytes());
        signing.update(body);
        format!("v1,{}", BASE64_STANDARD.encode(signing.sign()))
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

    #[test]
    fn chat_batches_lose_no_event() {
        for (length, requests) in [(10, 3), (230, 7)] {
            let event =
                |number| WebhookEvent { text: format!("{number:ö>length$}."), ..WebhookEvent::missed(0) };
            let mut events: Vec<_> = (0..50).map(event).collect();
            for _ in 0..requests {
                let batch: Vec<_> = events.drain(..PayloadFormat::Text.batch_len(&events)).collect();
                let body = PayloadFormat::Text.body("shop", &batch);
                assert!(batch.iter().all(|event| body.contains(&event.text)), "{body}");
            }
            assert!(events.is_empty());
        }
    }

    /// Test vector from the Standard Webhooks reference libraries.
    #[test]
    fn signature_matches_standard_webhooks_test_vector() {
        let secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n";
        let signatures = |text: &str| {
            let secrets: SigningSecrets = text.parse().expect("secrets");
            secrets.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#)
        };
        let expected = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
        assert_eq!(signatures(secret), expected);
        let both = signatures(&format!("whsec_{}\r\n\n{secret}", "QUJD".repeat(8)));
        assert_eq!(both.split(' ').map(|it| it.starts_with("v1,")).collect::<Vec<_>>(), [true; 2]);
        assert!(both.ends_with(&format!(" {expected}")));
    }

    #[test]
    fn invalid_secret_is_rejected() {
        let parse_error = |text: &str| text.parse::<SigningSecrets>().err();
        assert_eq!(parse_error("secret!"), Some(SecretError::NotBase64));
        assert_eq!([parse_error("whsec_c2VjcmV0"), parse_error("\n")], [Some(SecretError::TooShort); 2]);
        assert_eq!(parse_error(&format!("{}\n", "QUJD".repeat(8)).repeat(3)), Some(SecretError::TooMany));
    }
}
