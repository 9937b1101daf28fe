//! Loads Spring Boot configuration files the way Spring Boot does: YAML and `.properties`, multiple documents per
//! file, profiles, relaxed key spellings and placeholders.
//!
//! Any value may be a password, so errors carry positions and key names but never values.

mod document;
mod environment;
mod file;
mod key;
mod loader;
mod placeholder;
mod profile_expression;
mod properties;
mod yaml;

pub(crate) use environment::Environment;
pub(crate) use key::{canonical_key, display_key};
pub(crate) use loader::{LoadedConfig, load};
pub(crate) use placeholder::OPAQUE;
