//! Wire compatibility with Eureka, tested on a single node. [`replay`] sends requests recorded against a real
//! Eureka server and compares the responses; `differences.toml` lists the intended differences. The other
//! modules send unusual, invalid and malicious requests.
//!
//! `cargo test --test wire`

mod bodies;
mod connections;
mod documents;
mod expected;
mod harness;
mod http2;
mod lenient_input;
mod names;
mod normalization;
mod paths;
mod random_requests;
mod replay;
mod sizes;
mod steeltoe;
