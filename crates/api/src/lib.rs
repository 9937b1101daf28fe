//! The request and response types of the `/api/*` routes, shared by the server, the CLI and the tests.
//!
//! The CLI also talks to older and newer servers, so response types default missing fields, and accept unknown
//! fields and enum values. Request types reject unknown fields, and therefore omit unset ones.
//!
//! `Option<Option<T>>` is a field that is either omitted or nullable. Timestamps are epoch milliseconds of log time.
//!
//! The doc comments are published in `openapi.json`, which `tests/openapi.rs` generates. A response field counts as
//! required there unless its comment says when it is "Omitted".
//!
//! The JSON is a released interface. The Rust items of this crate are internal and may change in any release.

pub mod alerts;
pub mod applications;
pub mod auth;
pub mod changes;
pub mod cluster;
pub mod dashboard;
pub mod instances;
pub mod readers;

use serde::{Deserialize, Serialize};

/// The OpenAPI 3.1 document of the HTTP API.
pub const OPENAPI: &str = include_str!("../openapi.json");

pub type NodeId = u64;

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ErrorResponse {
    pub error: String,
}

/// Identifies an instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct InstanceRef {
    pub app: String,
    pub id: String,
}
