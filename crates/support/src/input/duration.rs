//! Durations, such as `900ms`, `1.5s` or `1h30m`.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// Upper bound that keeps additions to an `Instant` or timestamp from overflowing.
const MAX_DURATION: Duration = Duration::from_secs(u32::MAX as u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not a duration; use a number and a lowercase unit, such as 900ms, 1.5s, 2m, 1h30m or 7d")]
pub struct DurationError;

/// Parses a duration. The unit is required, and the result must be a whole number of milliseconds.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    // jiff accepts `01:30:00`, which could be meant as a time of day.
    if text.contains(':') {
        return Err(DurationError);
    }
    let span: Span = text.trim().parse().map_err(|_| DurationError)?;
    let signed = span.to_duration(SpanRelativeTo::days_are_24_hours()).map_err(|_| DurationError)?;
    let duration = Duration::try_from(signed).map_err(|_| DurationError)?;
    let is_whole_ms = duration.subsec_nanos().is_multiple_of(1_000_000);
    if is_whole_ms && duration <= MAX_DURATION { Ok(duration) } else { Err(DurationError) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_durations_as_go_writes_them() {
        for (text, ms) in
            [("1h30m", 5_400_000), ("1m0s", 60_000), ("2h0m0.5s", 7_200_500), ("1d12h", 129_600_000)]
        {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["1h30", "1d12", "12h1d", "1d-1h", "-1m0s", "01:30:00", "1m0.0001s"] {
            assert_eq!(parse_duration(text), Err(DurationError), "{text}");
        }
    }

    #[test]
    fn parses_number_with_unit() {
        for (text, millis) in [
            ("900ms", 900),
            ("40s", 40_000),
            ("5min", 300_000),
            ("3 secs", 3000),
            ("1.5m", 90_000),
            ("PT5S", 5000),
            ("2m", 120_000),
            ("0s", 0),
            ("1.5s", 1500),
            (" 1 h ", 3_600_000),
            ("7d", 604_800_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "s", "40", "-1s", "1h ago", "0.5ms", "6M", "6mo", "P6M", "1.5d", "4294967296s", "١s"]
        {
            assert_eq!(parse_duration(text), Err(DurationError), "{text}");
        }
    }
}
