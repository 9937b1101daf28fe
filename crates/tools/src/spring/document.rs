//! One document of a configuration file, flattened to key-value pairs.

use std::collections::BTreeMap;

use super::key::{canonical_key, display_key};

/// Deliberately not `Debug`: the value may be a password.
#[derive(Clone)]
pub(crate) struct Property {
    key: String,
    /// Unexpanded. A list of scalars is joined with commas, which Spring binds the same way.
    pub(super) value: String,
    pub(super) line: usize,
}

impl Property {
    /// The key as written in the file, as far as it is safe to print.
    pub(crate) fn display_name(&self) -> String {
        // A lone word is more likely a value that wrapped onto its own line than a key.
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
