//! "Did you mean" suggestions for misspelled names.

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

#[cfg(test)]
mod tests {
    use super::*;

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
