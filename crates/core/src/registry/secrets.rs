//! Redacts credentials that clients put into their registration, such as Spring Boot Admin's `user.password` metadata.
//!
//! Registry reads return them unchanged, as Eureka does. Anything that copies a registration elsewhere (logs, the event history,
//! the dashboard, webhooks) must redact it first.

use std::borrow::Cow;

use super::encoded_instance::InstanceSummary;
use super::instance::{DataCenter, Instance, Metadata};
use super::lease::Registration;

pub const REDACTED: &str = "******";

/// Keywords that mark a metadata key as secret. Matching ignores case and punctuation.
const SECRET_WORDS: [&str; 12] = [
    "password",
    "passwd",
    "passphrase",
    "pwd",
    "secret",
    "token",
    "credential",
    "authorization",
    "apikey",
    "accesskey",
    "privatekey",
    "signingkey",
];

fn is_secret_name(name: &str) -> bool {
    let letters: String =
        name.chars().filter(char::is_ascii_alphanumeric).map(|it| it.to_ascii_lowercase()).collect();
    SECRET_WORDS.iter().any(|word| letters.contains(word))
}

/// The value of a metadata entry as it may be displayed.
pub fn redact_value<'v>(name: &str, value: &'v str) -> Cow<'v, str> {
    if !value.is_empty() && is_secret_name(name) { Cow::Borrowed(REDACTED) } else { redact_text(value) }
}

/// Redacts the user information of URLs, and secret assignments as in query strings, connection strings and JVM options.
pub fn redact_text(text: &str) -> Cow<'_, str> {
    if !text.contains(['@', '=']) {
        return Cow::Borrowed(text);
    }
    let redacted = redact_assignments(&redact_user_info(text));
    if redacted == text { Cow::Borrowed(text) } else { Cow::Owned(redacted) }
}

fn redact_user_info(text: &str) -> String {
    let mut urls = text.split("://");
    let mut redacted = urls.next().unwrap_or_default().to_owned();
    for url in urls {
        let authority = url.split(['/', '?', '#', ' ']).next().unwrap_or_default();
        match authority.rfind('@') {
            Some(at) => redacted.extend(["://", REDACTED, &url[at..]]),
            None => redacted.extend(["://", url]),
        }
    }
    redacted
}

fn redact_assignments(text: &str) -> String {
    let mut redacted = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('=') {
        redacted.extend([before, "="]);
        rest = after;
        let is_in_name = |character: char| character.is_alphanumeric() || "._-[]".contains(character);
        let prefix = before.trim_end().trim_end_matches(is_in_name);
        if is_secret_name(&before[prefix.len()..]) {
            let is_option = before[prefix.len()..].starts_with('-');
            let value = after.trim_start();
            redacted.push_str(REDACTED);
            rest = &value[secret_length(value, prefix.ends_with(['?', '&']), is_option)..];
        }
    }
    redacted + rest
}

/// A value in a connection string may contain spaces and ampersands, so only a semicolon ends it.
fn secret_length(value: &str, is_in_query: bool, is_option: bool) -> usize {
    let end = match value.chars().next() {
        Some(quote @ ('"' | '\'')) => value[1..].rfind(quote).map(|index| index + 2),
        Some('{') => value.rfind('}').map(|index| index + 1),
        _ if is_in_query => value.find(['&', ' ']),
        _ if is_option => value.find(" -"),
        _ => value.find(';'),
    };
    end.unwrap_or(value.len())
}

impl Metadata {
    fn redacted(&self) -> Self {
        Self::from_pairs(self.iter().map(|(name, value)| (name, redact_value(name, value))))
    }
}

impl Instance {
    #[must_use]
    pub fn redacted(mut self) -> Self {
        self.metadata = self.metadata.redacted();
        if let DataCenter::Amazon(metadata) = &mut self.data_center {
            *metadata = metadata.redacted();
        }
        let urls = [
            &mut self.home_page_url,
            &mut self.status_page_url,
            &mut self.health_check_url,
            &mut self.secure_health_check_url,
        ];
        for url in urls.into_iter().flatten() {
            *url = redact_text(url).into();
        }
        self
    }
}

impl Registration {
    #[must_use]
    pub fn redacted(&self) -> Self {
        Self { instance: self.instance.decode().redacted().into(), ..self.clone() }
    }
}

impl InstanceSummary {
    #[must_use]
    pub fn redacted(mut self) -> Self {
        for (name, value) in &mut self.metadata {
            let redacted = redact_value(name, value);
            if redacted != value.as_str() {
                *value = redacted.into_owned();
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_recognized_by_name_in_any_spelling() {
        for name in [
            "user.password",
            "userpassword",
            "DB_PASSWORD",
            "client-secret",
            "apiKey",
            "x.api-key",
            "authToken",
        ] {
            assert_eq!(redact_value(name, "hunter2"), REDACTED, "{name}");
        }
        for name in ["user.name", "version", "zone", "shard.key", "management.port"] {
            assert_eq!(redact_value(name, "visible"), "visible", "{name}");
        }
    }

    #[test]
    fn credentials_inside_values_are_redacted() {
        for (text, expected) in [
            ("https://ops:p@ss@host:1/health", "https://******@host:1/health"),
            ("http://host/a@b?x=1", "http://host/a@b?x=1"),
            ("http://host/?token=abc&x=1", "http://host/?token=******&x=1"),
            ("jdbc:sqlserver://db;user=a;password=b", "jdbc:sqlserver://db;user=a;password=******"),
            ("http://a:b@one/,http://c:d@two/", "http://******@one/,http://******@two/"),
            ("Server=db;Password=a b&c;Pooling=true", "Server=db;Password=******;Pooling=true"),
            ("Uid=a; PWD = {x;y}; Port=1", "Uid=a; PWD =******; Port=1"),
            ("-Xmx1g -Ddb.password=a;b=ż -Dport=1", "-Xmx1g -Ddb.password=****** -Dport=1"),
            ("--api-key='a -b' --debug", "--api-key=****** --debug"),
            ("token rotation, ticket=7", "token rotation, ticket=7"),
            ("team@example.com", "team@example.com"),
        ] {
            assert_eq!(redact_value("management.url", text), expected);
        }
    }
}
