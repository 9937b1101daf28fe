//! The steps that run around every request handler.

pub mod access_control;
pub mod cors;
pub mod counted;
pub mod pace;
pub mod plain_path;
pub mod request_span;
pub mod wrong_url;
