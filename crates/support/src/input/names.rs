//! Matches names against wildcard patterns such as `ORDERS-*`, and suggests corrections for misspelled ones.

use std::convert::Infallible;
use std::str::FromStr;
use std::{fmt, slice};

/// A case-insensitive pattern in which `*` matches any sequence of characters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamePattern(String);

impl NamePattern {
    pub fn matches(&self, name: &str) -> bool {
        Self::any_matches(slice::from_ref(self), name)
    }

    pub fn any_matches(patterns: &[Self], name: &str) -> bool {
        let name = name.to_uppercase();
        patterns.iter().any(|pattern| matches_wildcard(&pattern.0, &name))
    }
}

/// Whether `name` matches a case-sensitive pattern in which `*` matches any sequence of characters.
pub fn matches_wildcard(pattern: &str, name: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == name };
    let Some(mut name) = name.strip_prefix(prefix) else { return false };
    let (parts, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    for part in parts.split('*') {
        // Taking the leftmost match leaves the most input for the remaining parts.
        let Some((_, after)) = name.split_once(part) else { return false };
        name = after;
    }
    name.ends_with(suffix)
}

impl FromStr for NamePattern {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.trim().to_uppercase()))
    }
}

impl fmt::Display for NamePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Minimum Jaro-Winkler similarity for a suggestion.
const MIN_SIMILARITY: f64 = 0.85;

/// Returns the candidate most similar to `name`, if any is similar enough.
pub fn closest_match<'k>(name: &str, known: impl IntoIterator<Item = &'k str>) -> Option<&'k str> {
    let normalize = |name: &str| name.to_ascii_lowercase().replace('-', "_");
    let name = normalize(name);
    let similarities = known.into_iter().map(|known| (strsim::jaro_winkler(&name, &normalize(known)), known));
    let best = similarities.max_by(|(one, _), (other, _)| one.total_cmp(other));
    best.filter(|(similarity, _)| *similarity >= MIN_SIMILARITY).map(|(_, known)| known)
}

/// A typo changes at most one in this many characters.
const CHARS_PER_TYPO: usize = 5;

/// The number of typos that turn `known` into `name`, if there are few. Much stricter than [`closest_match`], for a
/// decision rather than a suggestion.
pub fn typo_count(name: &str, known: &str) -> Option<usize> {
    let count = strsim::osa_distance(name, known);
    (count <= known.len() / CHARS_PER_TYPO).then_some(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn star_matches_any_sequence() {
        for (pattern, matching, non_matching) in [
            ("orders", &["ORDERS", "Orders"][..], &["ORDERS-2", ""][..]),
            ("ORDERS-*", &["orders-eu", "ORDERS-"], &["ORDERS", "MY-ORDERS-1"]),
            ("*-lane-*", &["A-LANE-7", "A-LANE-LANE-7"], &["LANE-7", "A-LANE"]),
            ("a*b*a", &["aba", "A-B-A", "abba"], &["ab", "ba", "aa"]),
            ("*", &["", "anything"], &[]),
        ] {
            let pattern: NamePattern = pattern.parse().expect("parsing is infallible");
            matching.iter().for_each(|name| assert!(pattern.matches(name), "{pattern} {name}"));
            let patterns = ["x".parse().expect("parsing is infallible"), pattern.clone()];
            assert!(NamePattern::any_matches(&patterns, matching[0]));
            non_matching.iter().for_each(|name| assert!(!pattern.matches(name), "{pattern} {name}"));
        }
    }

    #[test]
    fn suggests_for_typos_but_not_unrelated_words() {
        let known = ["node_id", "lease_tick_ms", "data_dir"];
        for (name, expected) in [
            ("nod_id", Some("node_id")),
            ("node-id", Some("node_id")),
            ("LEASE_TICK", Some("lease_tick_ms")),
            ("datadir", Some("data_dir")),
            ("colour", None),
        ] {
            assert_eq!(closest_match(name, known), expected, "{name}");
        }
    }
}
