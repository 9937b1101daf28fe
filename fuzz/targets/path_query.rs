//! Fuzzes a request's path and query.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| properties::path_and_query(input));
