//! Fuzzes compressed bodies.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| properties::gzip(input));
