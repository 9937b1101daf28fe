//! Shared test fixtures, and tests that exercise encoders and decoders together.

pub mod arbitrary;
mod round_trip;
pub mod samples;
mod xml_interop;
