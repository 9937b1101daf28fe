//! Points in time, such as `12h` ago or `2026-01-31T03:00:00Z`.

use std::str::FromStr;
use std::time::Duration;

use jiff::civil::Time;
use jiff::{Timestamp, ZonedDateTime};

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

/// Resolves a time of day, such as `14:02` or `9:30:15`, to epoch milliseconds of today in the system's time zone.
pub fn local_time_today(text: &str) -> Option<i64> {
    time_on_day_of(text, &ZonedDateTime::now())
}

fn time_on_day_of(text: &str, now: &ZonedDateTime) -> Option<i64> {
    let time =
        ["%H:%M", "%H:%M:%S"].into_iter().find_map(|format| Time::strptime(format, text.trim()).ok())?;
    // `ZonedDateTime::with` would keep the current offset, which may have changed since that time.
    let zoned = now.date().to_datetime(time).to_zoned_datetime(now.time_zone().clone()).ok()?;
    Some(zoned.timestamp().as_millisecond())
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
    fn time_of_day_is_today_in_the_local_zone() {
        let zone = jiff::tz::TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        for (now, text, expected) in [
            ("2026-01-30T23:30:00Z", "14:02", Some("2026-01-31T13:02:00Z")),
            ("2026-07-01T15:00:00Z", " 9:30:15", Some("2026-07-01T07:30:15Z")),
            ("2026-03-29T12:00:00Z", "01:00", Some("2026-03-29T00:00:00Z")),
            ("2026-07-01T15:00:00Z", "25:00", None),
            ("2026-07-01T15:00:00Z", "14", None),
        ] {
            let now = now.parse::<Timestamp>().unwrap().to_zoned_datetime(zone.clone());
            assert_eq!(time_on_day_of(text, &now).map(format_time).as_deref(), expected, "{text}");
        }
    }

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
