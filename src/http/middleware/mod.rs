//! The steps that run around every request handler.

pub mod access_control;
pub mod cors;
pub mod idle_marker;
pub mod instrumented;
pub mod normalize_path;
pub mod request_span;
pub mod wrong_url;
