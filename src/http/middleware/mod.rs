//! The steps that run around every request handler. [`pipeline`] has their order.

pub mod access_control;
mod cors;
pub mod delivery;
pub mod idle_marker;
pub mod instrumented;
pub mod normalize_path;
pub mod pipeline;
mod request_span;
mod wrong_url;
