//! Protobuf messages for all persisted data, generated from `registry.proto`.

include!("../../proto/generated/rs_registry.registry.v1.rs");
