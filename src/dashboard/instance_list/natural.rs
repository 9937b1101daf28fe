//! Natural sort order, in which `orders-2` precedes `orders-10`.

/// A byte string that orders like the text, except that runs of ASCII digits compare by their value. Building it
/// once per instance makes each comparison in a large sort a `memcmp`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NaturalKey(Vec<u8>);

impl NaturalKey {
    pub(super) fn new(text: &str) -> Self {
        let mut key = Vec::with_capacity(text.len() + 16);
        for run in text.as_bytes().chunk_by(|left, right| left.is_ascii_digit() == right.is_ascii_digit()) {
            if !run[0].is_ascii_digit() {
                key.extend_from_slice(run);
                continue;
            }
            let digits = &run[run.iter().take_while(|digit| **digit == b'0').count()..];
            // The marker orders a number like any digit relative to other characters. A longer number is larger.
            key.push(b'0');
            key.extend(u16::try_from(digits.len()).unwrap_or(u16::MAX).to_be_bytes());
            key.extend_from_slice(digits);
        }
        Self(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_compare_by_value() {
        let ascending = [
            "",
            "1.9.0",
            "1.10.0",
            "a",
            "a-0",
            "a-2",
            "a-2.b",
            "a-003",
            "a-10",
            "a-99999999999999999999",
            "a-100000000000000000000",
            "a-b",
            "a1",
            "ż2",
            "ż10",
        ];
        for pair in ascending.windows(2) {
            assert!(NaturalKey::new(pair[0]) < NaturalKey::new(pair[1]), "{pair:?}");
        }
    }
}
