//! Fuzzes XML registration bodies.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| properties::register(rs_registry_core::eureka::RequestFormat::Xml, input));
