//! Loads Spring Boot configuration files the way Spring Boot does: YAML and `.properties`, multiple documents per
//! file, profiles, relaxed key spellings and placeholders.
//!
//! Any value may be a password, so errors carry positions and key names but never values.

mod environment;
mod loader;
mod properties;
mod yaml;

pub(crate) use environment::{Environment, OPAQUE};
pub(crate) use loader::{LoadedConfig, load};

const MAX_DISPLAYED_CHARS: usize = 120;
const SECRET_SUFFIXES: [&str; 8] =
    ["password", "passwd", "pass", "pwd", "secret", "token", "credential", "credentials"];

/// Maps all spellings of a key to one: `serviceUrl`, `service-url` and `service_url` are equal, as are `a[b]` and `a.b`.
pub(crate) fn canonical_key(key: &str) -> String {
    let significant = key.chars().filter(|c| !matches!(c, '-' | '_' | ']'));
    let dotted: String = significant.map(|c| if c == '[' { '.' } else { c.to_ascii_lowercase() }).collect();
    dotted.replace("..", ".")
}

/// Whether a key, one segment of it, or an environment variable is named like a secret.
pub(crate) fn is_secret(name: &str) -> bool {
    let name = canonical_key(name);
    SECRET_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}

/// The text of a TODO for something that the files do not state. Every inference must be reported with one.
pub(crate) fn assumption(claim: &str, remedy: &str) -> String {
    format!("assumed that {claim}; if not, {remedy}")
}

/// Truncates a key where a typo may have turned a value into part of it, as in `{password:hunter2}` or
/// `password: {hunter2}`.
pub(crate) fn display_key(key: &str) -> String {
    let is_plain = |c: &char| c.is_ascii_alphanumeric() || "._-[]/*".contains(*c);
    let plain: String = key.chars().take_while(is_plain).take(MAX_DISPLAYED_CHARS).collect();
    let mut displayed = String::new();
    for segment in plain.split_inclusive('.') {
        displayed.push_str(segment);
        if is_secret(segment.trim_end_matches('.')) {
            break;
        }
    }
    if displayed.len() < key.len() {
        displayed.push('…');
    }
    displayed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relaxed_spellings_are_equal() {
        for key in ["a.service-url.defaultZone", "a.serviceUrl[defaultZone]", "A.service_url.[default-zone]"]
        {
            assert_eq!(canonical_key(key), "a.serviceurl.defaultzone", "{key}");
        }
    }

    #[test]
    fn values_that_became_part_of_a_key_are_not_displayed() {
        for (key, displayed) in [
            ("server.ssl.key-store-password", "server.ssl.key-store-password"),
            ("user.password:hunter2", "user.password…"),
            ("user.password.hunter2", "user.password.…"),
            ("a.b\u{1b}[2J", "a.b…"),
        ] {
            assert_eq!(display_key(key), displayed);
        }
    }
}
