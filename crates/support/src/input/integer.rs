//! Parses integer command-line arguments.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

/// Returns a clap value parser for integers in `range`. Its error states the allowed range.
pub fn integer_in_range<N>(
    range: RangeInclusive<N>,
) -> impl Fn(&str) -> Result<N, String> + Clone + Send + Sync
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
    fn error_states_allowed_range() {
        let parse = integer_in_range::<u32>(1..=300);
        assert_eq!(parse("300"), Ok(300));
        for text in ["5s", "0", "301", "-1", "", "1.5"] {
            assert!(parse(text).is_err_and(|error| error.contains("from 1 to 300")), "{text}");
        }
    }
}
