//! Client connections, and the middleware that runs around every handler.

pub mod access_control;
mod client_stream;
mod cors;
mod counted;
mod delivery;
mod http2;
mod linger;
pub mod listen;
mod other_protocol;
mod pace;
mod plain_path;
mod preface;
mod request_span;
mod wrong_url;
