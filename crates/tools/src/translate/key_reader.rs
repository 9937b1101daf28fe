//! Reads Spring keys and tracks which of them were carried over, so that every other key can be given a reason.

use std::collections::{BTreeMap, BTreeSet};

use super::reasons;
use crate::spring::{Environment, OPAQUE, canonical_key, display_key};

/// A parsed value and the key that it came from.
pub(crate) struct Sourced<T> {
    pub key: String,
    pub value: T,
}

impl<T> Sourced<T> {
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Sourced<U> {
        Sourced { key: self.key, value: convert(self.value) }
    }
}

pub(crate) struct KeyReader<'a> {
    environment: &'a Environment,
    /// By canonical key: `None` if the key was carried over, otherwise why its value was rejected.
    outcomes: BTreeMap<String, Option<String>>,
    pub variables: BTreeSet<String>,
    pub defaulted: BTreeSet<String>,
    pub warnings: Vec<String>,
}

impl<'a> KeyReader<'a> {
    pub(crate) fn new(environment: &'a Environment) -> Self {
        Self {
            environment,
            outcomes: BTreeMap::new(),
            variables: BTreeSet::new(),
            defaulted: BTreeSet::new(),
            warnings: Vec::new(),
        }
    }

    pub(crate) fn is_set(&self, key: &str) -> bool {
        self.environment.is_set(key)
    }

    /// Parses the first of `aliases` that is set. `parse` must reject text in which [`OPAQUE`] matters. Its error is a
    /// constant so that it cannot quote the value.
    pub(crate) fn take<T>(
        &mut self,
        aliases: &[&str],
        parse: impl FnOnce(&str) -> Result<T, &'static str>,
    ) -> Option<Sourced<T>> {
        let alias = aliases.iter().find(|key| self.is_set(key))?;
        let (key, expansion) = (display_key(alias), self.environment.get(alias)?);
        self.variables.extend(expansion.variables);
        self.defaulted.extend(expansion.defaulted);
        for other in aliases {
            self.outcomes
                .entry(canonical_key(other))
                .or_insert_with(|| Some(format!("{key} takes precedence")));
        }
        if expansion.text.is_empty() {
            self.outcomes.insert(canonical_key(alias), Some("the value is empty".to_owned()));
            return None;
        }
        let parsed = parse(&expansion.text).map_err(|expected| {
            if !expansion.unresolved.is_empty() {
                let names = Vec::from_iter(expansion.unresolved).join(", ");
                format!("cannot resolve {names}; set it as an environment variable and rerun")
            } else if expansion.text.contains(OPAQUE) {
                format!("{expected} (placeholders named like a secret are not expanded)")
            } else {
                expected.to_owned()
            }
        });
        let reason = parsed.as_ref().err().cloned();
        self.warnings.extend(reason.iter().map(|reason| format!("{key} was not carried over: {reason}")));
        self.outcomes.insert(canonical_key(alias), reason);
        parsed.ok().map(|value| Sourced { key, value })
    }

    /// `KEY: REASON` for each key in the files that was not carried over.
    pub(crate) fn unused(&self) -> impl Iterator<Item = String> {
        self.environment.properties().filter_map(|(key, property)| {
            let reason = match self.outcomes.get(key) {
                Some(outcome) => outcome.as_deref()?,
                None => reasons::for_key(key),
            };
            Some(format!("{}: {reason}", property.display_name()))
        })
    }

    /// Warnings for enabled features whose loss needs a decision by the operator.
    pub(crate) fn unsupported(&self) -> impl Iterator<Item = String> {
        let enabled = reasons::NEEDS_ATTENTION.into_iter().filter(|key| {
            let value = self.environment.get(key).unwrap_or_default().text.to_ascii_lowercase();
            !matches!(value.as_str(), "" | "none") && parse_bool(&value) != Ok(false)
        });
        enabled.map(|key| format!("{key}: {}", reasons::for_key(&canonical_key(key))))
    }
}

/// Accepts the same words as Spring.
pub(crate) fn parse_bool(text: &str) -> Result<bool, &'static str> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err("expected true or false"),
    }
}

/// Accepts names that are safe to print and to embed in a key, a URL or a path.
pub(crate) fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_name = text.chars().all(|c| c.is_alphanumeric() || "._-@+".contains(c));
    is_name.then(|| text.to_owned()).ok_or("expected a name of letters, digits and . _ - @ +")
}
