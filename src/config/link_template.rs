//! Links from the dashboard to other tools, such as metrics and logs.

use std::str::FromStr;

use thiserror::Error;

/// Placeholders allowed in a link URL. The dashboard substitutes the instance's values.
const PLACEHOLDERS: [&str; 6] = ["app", "id", "host", "ip", "zone", "version"];

/// A named link whose URL may contain placeholders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkTemplate {
    pub name: String,
    pub url: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "{0:?} is not NAME=URL (for example Logs=https://logs.internal/?q={{app}}); the URL may contain {{app}}, \
     {{id}}, {{host}}, {{ip}}, {{zone}} and {{version}}; escape commas as %2C and other braces as %7B and %7D"
)]
pub struct LinkTemplateError(String);

impl FromStr for LinkTemplate {
    type Err = LinkTemplateError;

    fn from_str(text: &str) -> Result<Self, LinkTemplateError> {
        let malformed = || LinkTemplateError(text.to_owned());
        let (name, url) = text.split_once('=').ok_or_else(malformed)?;
        let (name, url) = (name.trim(), url.trim());
        let lower = url.to_ascii_lowercase();
        let is_http = ["http://", "https://"].iter().any(|scheme| lower.starts_with(scheme));
        if name.is_empty() || !is_http || !has_only_placeholders(url) {
            return Err(malformed());
        }
        Ok(Self { name: name.to_owned(), url: url.to_owned() })
    }
}

/// Whether every brace in `url` belongs to a known placeholder.
fn has_only_placeholders(url: &str) -> bool {
    let mut parts = url.split('{');
    let prefix = parts.next().unwrap_or_default();
    let starts_with_placeholder = |part: &str| {
        part.split_once('}').is_some_and(|(name, rest)| PLACEHOLDERS.contains(&name) && !rest.contains('}'))
    };
    !prefix.contains('}') && parts.all(starts_with_placeholder)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::required_flags;
    use crate::config::{Config, ConfigFlags};

    #[test]
    fn link_requires_a_name_and_known_placeholders() {
        let text = "Metrics = https://m.internal/d?var-app={app}&var-id={id}, Logs=HTTP://logs";
        let flags =
            ConfigFlags::from_pairs(required_flags().iter().chain(&[("dashboard_links", text)]).copied());
        let links = Config::load(&flags, None, []).expect("valid config").dashboard_links;
        let links: Vec<_> = links.iter().map(|link| (link.name.as_str(), link.url.as_str())).collect();
        let metrics = "https://m.internal/d?var-app={app}&var-id={id}";
        assert_eq!(links, [("Metrics", metrics), ("Logs", "HTTP://logs")]);
        for text in [
            "https://logs",
            "=https://logs",
            "Logs=logs.internal",
            "Logs=javascript:alert(1)",
            "Logs=https://logs/{application}",
            "Logs=https://logs/{app",
            "Logs=https://logs/app}",
            "Logs=https://logs/{app}}",
        ] {
            assert_eq!(text.parse::<LinkTemplate>(), Err(LinkTemplateError(text.to_owned())), "{text}");
        }
    }
}
