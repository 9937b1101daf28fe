//! Types generated from `history.proto`.

include!("../../proto/generated/rs_registry.history.v1.rs");
