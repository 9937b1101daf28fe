//! Parses integer command-line arguments.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

/// Returns a clap value parser for integers in `range`. Its error states the allowed range.
pub fn whole_number<N>(range: RangeInclusive<N>) -> impl Fn(&str) -> Result<N, String> + Clone + Send + Sync
where
    N: FromStr + PartialOrd + Display + Clone + Send + Sync,
{
    move |text| {
        let number = text.trim().parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| {
            format!("expected an integer from {} to {}, without a unit", range.start(), range.end())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_texts_are_refused_with_what_is_allowed() {
        let parse = whole_number::<u32>(1..=300);
        assert_eq!(parse("300"), Ok(300));
        for text in ["5s", "0", "301", "-1", "", "1.5"] {
            assert!(parse(text).is_err_and(|error| error.contains("from 1 to 300")), "{text}");
        }
    }
}
