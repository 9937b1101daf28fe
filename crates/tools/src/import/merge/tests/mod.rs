//! Tests for import reconciliation.
mod against_model;
mod model;
mod of_sources;
