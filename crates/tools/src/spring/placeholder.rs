//! Expands `${name}` and `${name:default}` placeholders.

use std::collections::BTreeSet;

use super::environment::Environment;
use super::key::{display_key, is_secret};

/// Stands in for a placeholder that is unresolvable or names a secret. Secrets are never expanded, so they cannot
/// leak through another key, and a URL stays usable when only its password is unknown.
pub(crate) const OPAQUE: char = '\u{fffd}';

/// Also what ends a circular reference.
const MAX_DEPTH: usize = 32;
const MAX_PLACEHOLDERS: usize = 1000;
const MAX_EXPANDED_BYTES: usize = 64 * 1024;

/// An expanded value. The names in it are safe to print; the text is not.
#[derive(Default)]
pub(crate) struct Expansion {
    pub text: String,
    /// Placeholders that are unset and have no default, are circular, or exceed a limit.
    pub unresolved: BTreeSet<String>,
    /// Placeholders that fell back to their defaults.
    pub defaulted: BTreeSet<String>,
    /// Environment variables that contributed.
    pub variables: BTreeSet<String>,
    placeholder_count: usize,
}

impl Environment {
    /// Returns the trimmed and expanded value of a key.
    pub(crate) fn get(&self, key: &str) -> Option<Expansion> {
        let raw = self.raw(key)?;
        let mut expansion = Expansion::default();
        expansion.variables.extend(raw.variable.map(display_key));
        let text = expansion.expand(self, raw.text, 0);
        text.trim().clone_into(&mut expansion.text);
        Some(expansion)
    }
}

impl Expansion {
    fn expand(&mut self, environment: &Environment, mut text: &str, depth: usize) -> String {
        let mut expanded = String::new();
        while let Some((before, rest)) = text.split_once("${") {
            let Some(end) = find_unnested(rest, '}') else { break };
            expanded.push_str(before);
            expanded.push_str(&self.resolve(environment, &rest[..end], depth + 1));
            text = &rest[end + 1..];
        }
        expanded + text
    }

    fn resolve(&mut self, environment: &Environment, placeholder: &str, depth: usize) -> String {
        let (name, default) = match find_unnested(placeholder, ':') {
            Some(colon) => (&placeholder[..colon], Some(&placeholder[colon + 1..])),
            None => (placeholder, None),
        };
        self.placeholder_count += 1;
        if depth > MAX_DEPTH || self.placeholder_count > MAX_PLACEHOLDERS {
            return self.give_up(name);
        }
        let key = self.expand(environment, name, depth);
        if is_secret(key.trim()) {
            return OPAQUE.to_string();
        }
        let value = match (environment.raw(key.trim()), default) {
            (Some(raw), _) => {
                self.variables.extend(raw.variable.map(display_key));
                raw.text
            }
            (None, Some(default)) => {
                self.defaulted.insert(display_key(name));
                default
            }
            (None, None) => return self.give_up(name),
        };
        let expanded = self.expand(environment, value, depth);
        if expanded.len() > MAX_EXPANDED_BYTES { self.give_up(name) } else { expanded }
    }

    fn give_up(&mut self, name: &str) -> String {
        self.unresolved.insert(display_key(name));
        OPAQUE.to_string()
    }
}

/// Finds a character outside nested braces.
fn find_unnested(text: &str, wanted: char) -> Option<usize> {
    let mut depth = 0_usize;
    text.find(|c: char| {
        let is_match = depth == 0 && c == wanted;
        match c {
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        is_match
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spring::properties;

    fn expand(value: &str) -> Expansion {
        let mut environment = Environment::new([("SERVER_PORT".to_owned(), "9000".to_owned())]);
        let text = "server.port=1\nmy-host=h\nwhich=my\nloop=${loop}${loop}\nuser.password=hunter2\nvalue=";
        environment.apply(&properties::parse(&format!("{text}{value}")).unwrap()[0]);
        environment.get("value").unwrap()
    }

    #[test]
    fn resolves_variables_then_keys_then_defaults() {
        let expansion = expand("${A:${B:http://${myHost}}}:${server.port:2}/${${which}-host}${C:} ${open");
        assert_eq!(expansion.text, "http://h:9000/h ${open");
        assert_eq!(Vec::from_iter(expansion.defaulted), ["A", "B", "C"]);
        assert_eq!(Vec::from_iter(expansion.variables), ["SERVER_PORT"]);
    }

    #[test]
    fn secrets_are_never_expanded() {
        assert_eq!(expand("${user.password}/${DB_PASS:hunter2}").text, format!("{OPAQUE}/{OPAQUE}"));
    }

    #[test]
    fn missing_and_circular_placeholders_are_reported() {
        assert_eq!(Vec::from_iter(expand("${MISSING}${loop}").unresolved), ["MISSING", "loop"]);
    }
}
