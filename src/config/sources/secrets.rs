//! Decides which keys and values may appear in errors and in the output of `config check`.
//!
//! A few settings accept URLs with secrets, and never quote them. Any other setting quotes its value, unless that
//! looks like a secret that was given to the wrong setting.

use figment::Figment;
use rs_registry_support::input::{closest_match, is_pem};

use super::explain::text;

/// Whether the setting's value may contain a secret by design. Its own errors never quote one.
pub(super) fn accepts_secrets(key: &str) -> bool {
    matches!(key, "eureka_peer" | "webhook" | "otlp_endpoint" | "initial_registry")
}

/// Whether `value` is PEM text, or a URL with credentials or a query.
pub(super) fn looks_secret(value: &str) -> bool {
    is_pem(value) || (value.contains("://") && value.contains(['@', '?']))
}

/// Returns `problem`, or a replacement if it could quote a secret.
pub(super) fn safe_problem(key: &str, problem: String, sources: &Figment) -> String {
    let value = sources.find_value(key).map(|value| text(&value)).unwrap_or_default();
    if accepts_secrets(key) || !looks_secret(&value) {
        return problem;
    }
    let found = if is_pem(&value) {
        "PEM text; save it to a file and use its path"
    } else {
        "a URL with credentials or a query"
    };
    format!("this setting does not accept {found}")
}

/// Whether an unknown key looks like the name of a setting, rather than like part of a URL or password.
pub(super) fn is_quotable_key(key: &str, known: &[&str]) -> bool {
    const MAX_KEY_LEN: usize = 48;
    let is_name = |is_letter: fn(&u8) -> bool| {
        key.len() <= MAX_KEY_LEN && key.bytes().all(|byte| is_letter(&byte) || b"_-".contains(&byte))
    };
    is_name(u8::is_ascii_lowercase)
        || (is_name(u8::is_ascii_alphanumeric) && closest_match(key, known.iter().copied()).is_some())
}
