//! Points in time, such as `12h` ago or `2026-01-31T03:00:00Z`.

use std::str::FromStr;
use std::time::Duration;

use jiff::Timestamp;

use super::parse_duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PointInTime {
    Ago(Duration),
    EpochMs(i64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "is not a time; use a duration such as 90m, 12h or 7d, or an RFC 3339 time with an offset, such as \
     2026-01-31T03:00:00Z or 2026-01-31T03:00:00+01:00"
)]
pub struct TimeError;

impl FromStr for PointInTime {
    type Err = TimeError;

    fn from_str(text: &str) -> Result<Self, TimeError> {
        let absolute = |_| text.trim().parse::<Timestamp>().map(|time| Self::EpochMs(time.as_millisecond()));
        parse_duration(text).map(Self::Ago).or_else(absolute).map_err(|_| TimeError)
    }
}

impl PointInTime {
    pub fn epoch_ms(self, now_ms: i64) -> i64 {
        match self {
            Self::Ago(duration) => {
                now_ms.saturating_sub(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
            }
            Self::EpochMs(ms) => ms,
        }
    }
}

/// Formats epoch milliseconds as an RFC 3339 time in UTC, to the second.
pub fn format_time(epoch_ms: i64) -> String {
    Timestamp::from_second(epoch_ms.div_euclid(1000))
        .map_or_else(|_| epoch_ms.to_string(), |time| time.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_durations_and_times_with_an_offset() {
        const THREE_AM_MS: i64 = 1_769_828_400_000;
        let parse =
            |text: &str| text.parse::<PointInTime>().map(|time| time.epoch_ms(THREE_AM_MS + 7_200_000));
        for text in
            ["2h", " 120 min", "2026-01-31T03:00:00Z", "2026-01-31t04:00:00.000+01:00", "2026-01-31 03:00z "]
        {
            assert_eq!(parse(text), Ok(THREE_AM_MS), "{text}");
        }
        for text in
            ["", "12", "yesterday", "03:00", "2026-01-31", "2026-01-31T03:00:00", "2026-02-31T03:00:00Z"]
        {
            assert_eq!(parse(text), Err(TimeError), "{text}");
        }
        assert_eq!(format_time(THREE_AM_MS + 999), "2026-01-31T03:00:00Z");
    }
}
