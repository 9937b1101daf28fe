//! Options that clients can embed in their base URL, as path segments between the prefix and the resource.

pub const HOLD: &str = "hold-";
pub const ONLY: &str = "only-";
pub const LANE: &str = "lane-";
pub const ELSE: &str = "else-";
pub const WITH_LANES: &str = "with-lanes";

/// Whether a path segment between the prefix and the resource is an option.
pub fn is_option(segment: &str) -> bool {
    [HOLD, ONLY, LANE, ELSE].iter().any(|prefix| segment.starts_with(prefix)) || is_with_lanes(segment)
}

/// Matches `with-lanes`, with or without `;matrix=parameters`.
fn is_with_lanes(segment: &str) -> bool {
    segment.split(';').next() == Some(WITH_LANES)
}
