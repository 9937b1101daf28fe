//! Fuzzes the content negotiation headers, such as `Accept`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| properties::header(input));
