//! Tests for import reconciliation.
mod against_model;
mod held_updates;
mod model;
mod multiple_sources;
