//! Benchmarks against real three-node clusters: `cargo bench -p rs-registry-white-box --bench e2e -- NAME`.
//!
//! [`compare`] measures rs-registry against other servers, [`growth`] measures it at several registry sizes,
//! and [`scenarios`] measure failures, restarts and long runs. Each documents its environment variables.
//!
//! `NODE_BINARY` is the absolute path of the binary for the nodes, such as the output of `deploy/build.sh`. It
//! defaults to the binary that Cargo builds with the benchmark, which always serves as `rs-registry bench`.

mod common;
mod compare;
mod growth;
mod scenarios;

use std::env;

use anyhow::Context;

use self::compare::replay::ReplayServer;

fn main() -> anyhow::Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    if let Some(replay) = ReplayServer::from_args(&args) {
        return replay.serve();
    }
    // `cargo test --all-targets` also runs benchmarks, and must not generate minutes of load.
    if !args.iter().any(|arg| arg == "--bench") {
        eprintln!("skipping the e2e benchmarks: run them with `cargo bench`");
        return Ok(());
    }
    let names = format!("compare, growth, production, {}", scenarios::ALL.map(|(name, _)| name).join(", "));
    match args.iter().find(|arg| !arg.starts_with('-')).map(String::as_str) {
        Some("compare") => compare::run(),
        Some("production") => compare::production::run(),
        Some("growth") => growth::run(),
        Some(name) => {
            scenarios::run(name).with_context(|| format!("unknown benchmark {name:?}: use one of {names}"))
        }
        None => anyhow::bail!(
            "usage: cargo bench -p rs-registry-white-box --bench e2e -- NAME, where NAME is one of {names}"
        ),
    }
}
