//! Types generated from `xds.proto`, a subset of the Envoy API with only the fields used here.

tonic::include_proto!("envoy.service.discovery.v3");
