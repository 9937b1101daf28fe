//! Computes medians and quantiles, and formats numbers.

/// Returns the median, averaging the two middle values if the count is even.
pub fn median(values: &[f64]) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let middle = sorted.len() / 2;
    match sorted.len() {
        0 => None,
        odd if odd % 2 == 1 => Some(sorted[middle]),
        _ => Some((sorted[middle - 1] + sorted[middle]) / 2.0),
    }
}

/// Returns the value below which `fraction` of the values fall.
pub fn quantile(values: &[f64], fraction: f64) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let index = (fraction * sorted.len() as f64) as usize;
    sorted.get(index.min(sorted.len().saturating_sub(1))).copied()
}

/// Rounds to three significant digits and adds thousands separators.
pub fn format_number(value: f64) -> String {
    match value.abs() {
        0.0 => "0".to_owned(),
        magnitude if magnitude < 0.0995 => format!("{value:.3}"),
        magnitude if magnitude < 0.995 => format!("{value:.2}"),
        magnitude if magnitude < 9.95 => format!("{value:.1}"),
        magnitude if magnitude < 999.5 => format!("{value:.0}"),
        size => {
            let unit = 10_f64.powi(size.log10() as i32 - 2);
            with_separators((value / unit).round() * unit)
        }
    }
}

fn with_separators(value: f64) -> String {
    let digits = format!("{value:.0}");
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}
