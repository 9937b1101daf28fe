//! What cargo-hakari calls a workspace hack, maintained by hand: it has no code, and enables the features that tests
//! need in the server's dependencies.
//!
//! Cargo unifies the features of the workspace's default members, so `cargo run` and `cargo test` share one build of
//! the server. The server does not depend on this crate: `cargo install` and `cargo build -p rs-registry` get none of
//! these features. `.ci/check-features` verifies both.
