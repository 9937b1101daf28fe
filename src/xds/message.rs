//! Types generated from `xds.proto`, a subset of the Envoy API with only the fields used here.

include!("../../proto/generated/envoy.service.discovery.v3.rs");
