//! Parsers for duration flags that accept a unit, and read a bare number as seconds.

use std::ops::RangeInclusive;
use std::time::Duration;

use rs_registry_support::input::parse_duration;

/// Returns a clap value parser for durations within `range_secs`.
pub(super) fn duration_in_range(
    range_secs: RangeInclusive<u32>,
) -> impl Fn(&str) -> Result<Duration, String> + Clone + Send + Sync {
    let (min, max) = range_secs.into_inner();
    let seconds = |count: u32| Duration::from_secs(count.into());
    move |text| {
        let duration = text.trim().parse().map(seconds).or_else(|_| parse_duration(text)).ok();
        duration.filter(|duration| (seconds(min)..=seconds(max)).contains(duration)).ok_or_else(|| {
            format!("expected a duration from {min}s to {max}s, such as 5s or 1.5m; a bare number is seconds")
        })
    }
}

/// Like [`duration_in_range`], for a value that the Eureka protocol counts in whole seconds.
pub(super) fn whole_seconds_in_range(
    range_secs: RangeInclusive<u32>,
) -> impl Fn(&str) -> Result<u32, String> + Clone + Send + Sync {
    let parse = duration_in_range(range_secs);
    move |text| {
        let duration = parse(text)?;
        let seconds = u32::try_from(duration.as_secs()).ok().filter(|_| duration.subsec_nanos() == 0);
        seconds.ok_or_else(|| "expected a whole number of seconds".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_applies_with_and_without_a_unit() {
        let parse = duration_in_range(1..=300);
        for (text, ms) in [("300", 300_000), (" +1 ", 1000), ("5m", 300_000), ("1500ms", 1500)] {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["0", "301", "999ms", "6m", "-1", "", "5x"] {
            assert!(parse(text).is_err_and(|error| error.contains("from 1s to 300s")), "{text}");
        }
    }

    #[test]
    fn fraction_of_a_second_is_not_rounded() {
        let parse = whole_seconds_in_range(1..=300);
        assert_eq!(parse("1.5m"), Ok(90));
        assert!(parse("1.5s").is_err());
    }
}
