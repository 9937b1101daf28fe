//! Translates the self-preservation settings.

use super::key_reader::{KeyReader, parse_bool};
use super::output::Output;

pub(crate) fn write(keys: &mut KeyReader<'_>, output: &mut Output) {
    output.blank_line();
    let aliases = ["eureka.server.enable-self-preservation", "eureka.enableSelfPreservation"];
    if let Some(enabled) = keys.take(&aliases, parse_bool) {
        output.origin([&enabled.key]);
        output.setting("self_preservation", enabled.value);
    }
    let aliases = ["eureka.server.renewal-percent-threshold", "eureka.renewalPercentThreshold"];
    if let Some(percent) = keys.take(&aliases, overdue_percent) {
        output.comment(&format!("From {}, inverted: the share of leases that may be overdue", percent.key));
        output.setting("self_preservation_threshold_percent", percent.value);
    }
}

/// Converts the fraction of renewals that must arrive to the nearest supported percentage that may be missing.
fn overdue_percent(text: &str) -> Result<u8, &'static str> {
    let fraction = text.parse::<f64>().ok().filter(|fraction| (0.0..=1.0).contains(fraction));
    let percent = (1.0 - fraction.ok_or("expected a fraction from 0 to 1, such as 0.85")?) * 100.0;
    Ok((1..99).find(|candidate| percent < f64::from(*candidate) + 0.5).unwrap_or(99))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_threshold_is_inverted_and_clamped() {
        for (text, percent) in [("0.85", 15), (".49", 51), ("0.9", 10), ("1", 1), ("0", 99)] {
            assert_eq!(overdue_percent(text), Ok(percent), "{text}");
        }
        assert!(overdue_percent("85").is_err() && overdue_percent("NaN").is_err());
    }
}
