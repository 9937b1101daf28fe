//! Fuzzes the body of a replication batch.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| properties::batch(input));
