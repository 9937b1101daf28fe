//! Tests for import reconciliation.
mod against_model;
mod model;
mod multiple_sources;
