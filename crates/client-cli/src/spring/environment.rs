//! The effective properties: environment variables layered over the active documents, with `${name}` and
//! `${name:default}` placeholders expanded.

use std::collections::{BTreeMap, BTreeSet};

use super::{canonical_key, display_key, is_secret};

#[derive(Clone)]
pub(crate) struct Environment {
    /// By canonical key.
    properties: BTreeMap<String, Property>,
    /// Name and value, by [`variable_key`].
    variables: BTreeMap<String, (String, String)>,
}

/// An unexpanded value.
pub(super) struct RawValue<'a> {
    pub text: &'a str,
    /// The environment variable that supplied it, if any.
    pub variable: Option<&'a str>,
}

impl Environment {
    pub(crate) fn new(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let variables = variables.into_iter().map(|(name, value)| (variable_key(&name), (name, value)));
        Self { properties: BTreeMap::new(), variables: variables.collect() }
    }

    /// Adds a document, which overrides those added before it.
    pub(super) fn apply(&mut self, document: &Document) {
        self.properties.extend(document.properties.clone());
    }

    /// The properties from files, sorted by canonical key.
    pub(crate) fn properties(&self) -> impl Iterator<Item = (&str, &Property)> {
        self.properties.iter().map(|(key, property)| (key.as_str(), property))
    }

    /// Whether the key has a non-blank value.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        self.raw(key).is_some_and(|value| !value.text.trim().is_empty())
    }

    fn raw(&self, key: &str) -> Option<RawValue<'_>> {
        if let Some((name, text)) = self.variables.get(&variable_key(key)) {
            return Some(RawValue { text, variable: Some(name) });
        }
        self.properties
            .get(&canonical_key(key))
            .map(|property| RawValue { text: &property.value, variable: None })
    }
}

/// Normalizes a name so that `server.servlet.context-path`, `SERVER_SERVLET_CONTEXTPATH` and
/// `SERVER_SERVLET_CONTEXT_PATH` are equal.
fn variable_key(name: &str) -> String {
    canonical_key(name).replace('.', "")
}

/// Deliberately not `Debug`: the value may be a password.
#[derive(Clone)]
pub(crate) struct Property {
    key: String,
    /// The value before placeholder expansion. Scalar lists are comma-joined, which Spring binds identically.
    pub(super) value: String,
    pub(super) line: usize,
}

impl Property {
    /// The key as written in the file, truncated to the part that is safe to print.
    pub(crate) fn display_name(&self) -> String {
        // A bare word without a value is more likely a wrapped value than a key.
        if self.value.is_empty() && !self.key.contains('.') {
            return format!("(line {})", self.line);
        }
        display_key(&self.key)
    }
}

#[derive(Clone, Default)]
pub(crate) struct Document {
    /// By canonical key.
    pub properties: BTreeMap<String, Property>,
}

impl Document {
    /// Sets a property. `key[0]` starts a list, and a higher index appends to it.
    pub(crate) fn insert(&mut self, key: &str, value: &str, line: usize) {
        let indexed = key.strip_suffix(']').and_then(|key| key.rsplit_once('['));
        let indexed = indexed.and_then(|(list, index)| Some((list, index.parse::<usize>().ok()?)));
        let (key, index) = indexed.unwrap_or((key, 0));
        let canonical = canonical_key(key);
        if let Some(list) = self.properties.get_mut(&canonical).filter(|_| index > 0) {
            list.value.push(',');
            list.value.push_str(value);
        } else {
            self.properties
                .insert(canonical, Property { key: key.to_owned(), value: value.to_owned(), line });
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.properties.get(&canonical_key(key)).map(|property| property.value.as_str())
    }

    pub(crate) fn first_line(&self) -> usize {
        self.properties.values().map(|property| property.line).min().unwrap_or(1)
    }
}

/// A syntax error or an exceeded limit. The reason never quotes the file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub(crate) struct SyntaxError {
    pub line: usize,
    pub reason: String,
}

/// Stands in for a placeholder that is unresolvable or names a secret. Secrets are never expanded, so they cannot
/// leak through another key, and a URL stays usable when only its password is unknown.
pub(crate) const OPAQUE: char = '\u{fffc}';

/// Maximum placeholder nesting depth. Also bounds circular references.
const MAX_DEPTH: usize = 32;
const MAX_PLACEHOLDERS: usize = 1000;
const MAX_EXPANDED_BYTES: usize = 64 * 1024;

/// An expanded value. The placeholder names are safe to print; the text may contain secrets.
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
