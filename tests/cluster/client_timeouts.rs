//! The client timeouts that the manual, the chart and `dev` recommend leave time for failover.

/// JHipster's default. Spring cancels a heartbeat after this long.
const RENEWAL_INTERVAL_MS: u32 = 5000;
/// The number of failures that five nodes tolerate.
const UNREACHABLE_NODES: u32 = 2;

#[test]
fn recommended_timeouts_fit_in_one_renewal_interval() {
    for (source, text) in [
        ("the manual", include_str!("../../docs/clients.md")),
        ("the chart", include_str!("../../deploy/helm/rs-registry/templates/NOTES.txt")),
        ("dev", include_str!("../../crates/tools/src/cli/dev/table.rs")),
    ] {
        for key in ["connect-timeout=", "socket-timeout="] {
            assert!(text.contains(key), "{source} lacks {key}");
            for rest in text.split(key).skip(1) {
                let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
                let timeout_ms: u32 = digits.parse().expect("milliseconds");
                assert!(UNREACHABLE_NODES * timeout_ms < RENEWAL_INTERVAL_MS, "{source}: {key}{timeout_ms}");
            }
        }
    }
}
