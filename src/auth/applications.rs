//! The applications that a user or token may write to, as patterns from the auth file.

use std::collections::HashMap;
use std::fmt;
use std::sync::{PoisonError, RwLock};

use rs_registry_support::input::NamePattern;
use serde::de::{Deserialize, Deserializer, Error};

use super::listed;

const MAX_PATTERNS: usize = 100;
/// Size limit of the match cache. Most clients write to one application and renew it repeatedly.
const MAX_KNOWN: usize = 100;

#[derive(Debug)]
pub struct Applications {
    patterns: Box<[NamePattern]>,
    /// Match results by name. Almost every renewal is checked, and matching 100 patterns is 40 times slower.
    known: RwLock<HashMap<Box<str>, bool>>,
}

impl Applications {
    /// Whether an application or VIP name matches any pattern. Surrounding whitespace is ignored, as it is in
    /// lookups.
    pub fn include(&self, name: &str) -> bool {
        if let Some(matches) = self.known.read().unwrap_or_else(PoisonError::into_inner).get(name) {
            return *matches;
        }
        let matches = NamePattern::any_matches(&self.patterns, name.trim());
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        if known.len() < MAX_KNOWN {
            known.insert(name.into(), matches);
        }
        matches
    }

    fn of(texts: &[String]) -> Result<Self, String> {
        let names = texts.iter().flat_map(|text| text.split(',')).map(str::trim);
        let patterns: Box<[NamePattern]> =
            names.filter(|name| !name.is_empty()).filter_map(|name| name.parse().ok()).collect();
        match patterns.len() {
            0 => Err("no applications are listed; omit this line to allow all, or use the read role to \
                 allow none"
                .to_owned()),
            1..=MAX_PATTERNS => Ok(Self { patterns, known: RwLock::default() }),
            count => Err(format!(
                "{count} names exceed the limit of {MAX_PATTERNS}; use * as a wildcard, as in ORDERS-*"
            )),
        }
    }
}

/// Accepts an array of strings or a single comma-separated string.
impl<'de> Deserialize<'de> for Applications {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let texts = match toml::Value::deserialize(deserializer)? {
            toml::Value::String(text) => Some(vec![text]),
            toml::Value::Array(items) => {
                let texts = items.into_iter().map(|item| match item {
                    toml::Value::String(text) => Some(text),
                    _ => None,
                });
                texts.collect()
            }
            _ => None,
        };
        let texts = texts.ok_or_else(|| {
            D::Error::custom("expected quoted names: applications = [\"ORDERS\", \"ORDERS-*\"]")
        })?;
        Self::of(&texts).map_err(D::Error::custom)
    }
}

impl fmt::Display for Applications {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&listed(&self.patterns))
    }
}

#[cfg(test)]
impl Applications {
    pub fn named(names: &[&str]) -> Self {
        Self::of(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>()).expect("names")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_as_people_write_them() {
        let applications = Applications::named(&[" orders", "Orders-*, *-LANE-*", ""]);
        for name in ["ORDERS", "orders", " orders ", "ORDERS-EU", "ORDERS-A/B", "CART-LANE-7"] {
            assert!(applications.include(name) && applications.include(name), "{name}");
        }
        for name in ["", "ORDERS2", "MY-ORDERS", "ORDERS,CART", "CART-LANE"] {
            assert!(!applications.include(name), "{name}");
        }
        assert_eq!(applications.to_string(), "ORDERS, ORDERS-*, *-LANE-*");
        assert!(Applications::named(&["*"]).include("anything"));
    }

    #[test]
    fn a_name_goes_through_the_patterns_only_once() {
        let mut applications = Applications::named(&["ORDERS-*"]);
        assert!(applications.include("ORDERS-1") && !applications.include("CART"));
        applications.patterns = Applications::named(&["CART", "MENU"]).patterns;
        assert!(applications.include("ORDERS-1") && !applications.include("CART"));
        assert!(applications.include("MENU"));
    }

    #[test]
    fn the_names_that_are_remembered_are_bounded() {
        let applications = Applications::named(&["*"]);
        assert!((0..3 * MAX_KNOWN).all(|number| applications.include(&number.to_string())));
        assert_eq!(applications.known.read().expect("lock poisoned").len(), MAX_KNOWN);
    }
}
