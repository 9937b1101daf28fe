//! Numbers with a unit, such as `1.5s` or `64 KiB`.

/// Parses a quantity into its smallest unit. `units` has each unit's lower-case name and factor, and `default_factor` applies to a
/// bare number. A fraction is accepted only if the result is a whole number.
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
