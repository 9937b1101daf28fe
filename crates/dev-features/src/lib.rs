//! Enables the features that tests need in the server's dependencies. It has no code.
//!
//! Cargo unifies the features of the workspace's default members, so `cargo run` and `cargo test` share one build of
//! the server. The server does not depend on this crate: `cargo install` and `cargo build -p rs-registry` get none of
//! these features. `.ci/check-features` verifies both.
