//! Access control and TLS.

mod access;
mod client_tls;
mod command_line;
mod endings;
mod exposure;
mod flood;
mod limits;
mod peer_tls;
mod rights;
mod streams;
mod whole;
