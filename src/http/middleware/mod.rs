//! The steps that run around every request handler. [`pipeline`] has their order.

pub(crate) mod access_control;
mod cors;
pub(crate) mod delivery;
pub(crate) mod idle_marker;
pub(crate) mod instrumented;
pub(crate) mod normalize_path;
pub(crate) mod pipeline;
mod request_span;
mod wrong_url;
