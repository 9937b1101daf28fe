//! The effective properties: environment variables, layered over the active documents.

use std::collections::BTreeMap;

use super::document::{Document, Property};
use super::key::canonical_key;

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

    pub(super) fn raw(&self, key: &str) -> Option<RawValue<'_>> {
        if let Some((name, text)) = self.variables.get(&variable_key(key)) {
            return Some(RawValue { text, variable: Some(name) });
        }
        self.properties
            .get(&canonical_key(key))
            .map(|property| RawValue { text: &property.value, variable: None })
    }
}

/// Equal for `server.servlet.context-path`, `SERVER_SERVLET_CONTEXTPATH` and `SERVER_SERVLET_CONTEXT_PATH`.
fn variable_key(name: &str) -> String {
    canonical_key(name).replace('.', "")
}
