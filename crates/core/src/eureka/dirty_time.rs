//! Validates `lastDirtyTimestamp`, which versions an instance's document and which clients parse as a date.

use std::ops::RangeInclusive;

use crate::registry::MAX_DIRTY_MS;

/// Years 1 to 9999 in epoch milliseconds, the range that every client's date type can represent. Steeltoe
/// discards the entire registry if a single instance has a timestamp outside it.
pub(super) const RANGE_MS: RangeInclusive<i64> = -62_135_596_800_000..=MAX_DIRTY_MS;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("lastDirtyTimestamp {0} is outside the years 1 to 9999; use epoch milliseconds")]
pub struct DirtyTimeOutOfRange(pub i64);

/// Returns `ms` unchanged if every client can parse it as a date.
pub fn check_dirty_time(ms: i64) -> Result<i64, DirtyTimeOutOfRange> {
    if RANGE_MS.contains(&ms) { Ok(ms) } else { Err(DirtyTimeOutOfRange(ms)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_years_1_to_9999() {
        for ms in [-62_135_596_800_000, -5, 0, 1_700_000_000_000, 253_402_300_799_999] {
            assert_eq!(check_dirty_time(ms), Ok(ms));
        }
        for ms in [i64::MIN, -62_135_596_800_001, 253_402_300_800_000, i64::MAX] {
            assert_eq!(check_dirty_time(ms), Err(DirtyTimeOutOfRange(ms)));
        }
    }
}
