//! Protobuf messages for all persisted data, generated from `registry.proto`.

include!(concat!(env!("OUT_DIR"), "/rs_registry.registry.v1.rs"));
