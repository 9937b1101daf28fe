//! Numbers with a unit, such as `64 KiB`, and durations, such as `900ms`, `1.5s` or `2h`.

use std::time::Duration;

/// Parses a quantity into its base unit. `units` maps lowercase unit names to factors, and `default_factor`
/// applies to a bare number. A fraction is accepted only if the result is a whole number.
pub fn parse_quantity(text: &str, units: &[(&str, u64)], default_factor: Option<u64>) -> Option<u64> {
    let end = text.find(|c: char| !(c.is_ascii_digit() || "_.".contains(c))).unwrap_or(text.len());
    let (digits, unit) = text.split_at(end);
    let unit = unit.trim().to_ascii_lowercase();
    let factor = units.iter().find(|(name, _)| *name == unit).map(|(_, factor)| *factor);
    let factor = factor.or(default_factor.filter(|_| unit.is_empty()))?;

    let digits = digits.replace('_', "");
    let (whole, fraction) = digits.split_once('.').unwrap_or((&digits, ""));
    let whole: u64 = whole.parse().ok()?;
    let fraction = fraction.trim_end_matches('0');
    let denominator = 10_u64.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let numerator =
        if fraction.is_empty() { 0 } else { fraction.parse::<u64>().ok()?.checked_mul(factor)? };
    if numerator % denominator != 0 {
        return None;
    }
    whole.checked_mul(factor)?.checked_add(numerator / denominator)
}

/// Unit suffixes and their length in milliseconds.
pub const DURATION_UNITS: [(&str, u64); 8] = [
    ("ms", 1),
    ("s", 1000),
    ("sec", 1000),
    ("secs", 1000),
    ("m", 60_000),
    ("min", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
];
/// Upper bound that keeps additions to an `Instant` or timestamp from overflowing.
const MAX_PARSED_DURATION_MS: u64 = u32::MAX as u64 * 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not a duration; use a number and a unit, such as 900ms, 1.5s, 2m, 1h30m or 7d")]
pub struct DurationError;

/// Parses Go's syntax, such as `1h30m`. jiff's other forms, such as `01:30:00`, could be mistaken for a time of day.
fn compound_ms(text: &str) -> Option<u64> {
    if !text.chars().all(|c| c.is_ascii_digit() || ".hmsHMS".contains(c)) {
        return None;
    }
    let duration: jiff::SignedDuration = text.to_ascii_lowercase().parse().ok()?;
    let ms = u64::try_from(duration.as_millis()).ok()?;
    (duration.subsec_nanos() % 1_000_000 == 0).then_some(ms)
}

/// Parses days followed by smaller units, such as `1d12h`.
fn with_days_ms(text: &str) -> Option<u64> {
    let (days, rest) = text.split_at(text.find(['d', 'D'])? + 1);
    parse_quantity(days, &DURATION_UNITS, None)?.checked_add(compound_ms(rest)?)
}

/// Units are case-insensitive here, but Grafana and systemd read `6M` as six months.
pub fn month_warning(text: &str) -> Option<String> {
    let number = text.trim().strip_suffix('M')?.trim_end();
    let months: u16 = number.parse().ok()?;
    Some(format!(
        "{number}M is in minutes, not months; write {number}m, or {}d for months",
        u32::from(months) * 30
    ))
}

/// Parses a duration. The unit is required, and the result must be a whole number of milliseconds.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    parse_quantity(text.trim(), &DURATION_UNITS, None)
        .or_else(|| compound_ms(text.trim()))
        .or_else(|| with_days_ms(text.trim()))
        .filter(|ms| *ms <= MAX_PARSED_DURATION_MS)
        .map(Duration::from_millis)
        .ok_or(DurationError)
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
            ("40S", 40_000),
            ("2m", 120_000),
            ("0s", 0),
            ("1.5s", 1500),
            (" 1 h ", 3_600_000),
            ("7d", 604_800_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "s", "40", "-1s", "+1s", "0.5ms", "1w", "4294967296s", "١s"] {
            assert_eq!(parse_duration(text), Err(DurationError), "{text}");
        }
    }
}
