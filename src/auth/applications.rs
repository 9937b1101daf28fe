//! The applications that a user or token may write to, as patterns from the auth file.

use std::collections::HashMap;
use std::fmt;
use std::sync::{PoisonError, RwLock};

use rs_registry_support::input::NamePattern;
use serde::de::{Deserialize, Deserializer, Error};

use super::join_truncated;

const MAX_PATTERNS: usize = 100;
/// Size limit of the match cache. Most clients write to one application and renew it repeatedly.
const MAX_CACHED_NAMES: usize = 100;

#[derive(Debug)]
pub(crate) struct AllowedApplications {
    patterns: Box<[NamePattern]>,
    /// Match results by name. Almost every renewal is checked, and matching 100 patterns is 40 times slower.
    cache: RwLock<HashMap<Box<str>, bool>>,
}

impl AllowedApplications {
    /// Whether an application or VIP name matches any pattern. Surrounding whitespace is ignored, as it is in
    /// lookups.
    pub(crate) fn contains(&self, name: &str) -> bool {
        if let Some(matches) = self.cache.read().unwrap_or_else(PoisonError::into_inner).get(name) {
            return *matches;
        }
        let matches = NamePattern::any_matches(&self.patterns, name.trim());
        let mut cache = self.cache.write().unwrap_or_else(PoisonError::into_inner);
        if cache.len() < MAX_CACHED_NAMES {
            cache.insert(name.into(), matches);
        }
        matches
    }

    fn from_patterns(texts: &[String]) -> Result<Self, String> {
        let names = texts.iter().flat_map(|text| text.split(',')).map(str::trim);
        let patterns: Box<[NamePattern]> =
            names.filter(|name| !name.is_empty()).filter_map(|name| name.parse().ok()).collect();
        match patterns.len() {
            0 => Err("no applications are listed; omit this line to allow all, or use the read role to \
                 allow none"
                .to_owned()),
            1..=MAX_PATTERNS => Ok(Self { patterns, cache: RwLock::default() }),
            count => Err(format!(
                "{count} names exceed the limit of {MAX_PATTERNS}; use * as a wildcard, as in ORDERS-*"
            )),
        }
    }
}

/// Accepts an array of strings or a single comma-separated string.
impl<'de> Deserialize<'de> for AllowedApplications {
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
        Self::from_patterns(&texts).map_err(D::Error::custom)
    }
}

impl fmt::Display for AllowedApplications {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&join_truncated(&self.patterns))
    }
}

#[cfg(test)]
impl AllowedApplications {
    pub(crate) fn named(names: &[&str]) -> Self {
        Self::from_patterns(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>()).expect("names")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matching_ignores_case_and_whitespace() {
        let applications = AllowedApplications::named(&[" orders", "Orders-*, *-LANE-*", ""]);
        for name in ["ORDERS", "orders", " orders ", "ORDERS-EU", "ORDERS-A/B", "CART-LANE-7"] {
            assert!(applications.contains(name) && applications.contains(name), "{name}");
        }
        for name in ["", "ORDERS2", "MY-ORDERS", "ORDERS,CART", "CART-LANE"] {
            assert!(!applications.contains(name), "{name}");
        }
        assert_eq!(applications.to_string(), "ORDERS, ORDERS-*, *-LANE-*");
        assert!(AllowedApplications::named(&["*"]).contains("anything"));
    }

    #[test]
    fn match_results_are_cached() {
        let mut applications = AllowedApplications::named(&["ORDERS-*"]);
        assert!(applications.contains("ORDERS-1") && !applications.contains("CART"));
        applications.patterns = AllowedApplications::named(&["CART", "MENU"]).patterns;
        assert!(applications.contains("ORDERS-1") && !applications.contains("CART"));
        assert!(applications.contains("MENU"));
    }

    #[test]
    fn match_cache_is_bounded() {
        let applications = AllowedApplications::named(&["*"]);
        assert!((0..3 * MAX_CACHED_NAMES).all(|number| applications.contains(&number.to_string())));
        assert_eq!(applications.cache.read().expect("lock poisoned").len(), MAX_CACHED_NAMES);
    }
}
