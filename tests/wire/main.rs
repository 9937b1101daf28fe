//! Wire compatibility with Eureka, tested on a single node. [`replay`] sends requests recorded against a real
//! Eureka server and compares the responses; `differences.toml` lists the intended differences. The other
//! modules send unusual, invalid and malicious requests.
//!
//! `cargo test --test wire`

mod bodies;
mod connections;
mod documents;
mod expected;
mod framing;
mod golden;
mod http_client;
mod meaning;
mod mistakes;
mod names;
mod noise;
mod paths;
mod replay;
mod sizes;
mod steeltoe;
