//! Shared test fixtures, and tests that exercise encoders and decoders together.

pub mod arbitrary;
mod other_parsers;
mod round_trip;
pub mod samples;
