//! Reads a benchmark's command line and environment.

use std::env;
use std::str::FromStr;

use anyhow::{anyhow, ensure};

/// Whether this is `cargo bench`. `cargo test --all-targets` also runs benchmarks, and must not generate
/// minutes of load.
pub fn is_bench() -> bool {
    env::args().any(|argument| argument == "--bench")
}

/// Reads a positive integer from an environment variable.
pub fn env_number(name: &str, default: u32) -> anyhow::Result<u32> {
    let Ok(text) = env::var(name) else { return Ok(default) };
    let env_number =
        text.parse().map_err(|_| anyhow!("invalid {name}={text}: expected a positive integer"))?;
    ensure!(env_number > 0, "{name} must be greater than 0");
    Ok(env_number)
}

/// Reads a comma-separated list from an environment variable, or `None` if it is unset.
pub fn env_list<T: FromStr<Err: std::fmt::Display>>(name: &str) -> anyhow::Result<Option<Vec<T>>> {
    let Ok(text) = env::var(name) else { return Ok(None) };
    let values =
        text.split(',').map(|item| item.trim().parse().map_err(|error| anyhow!("{name}: {item}: {error}")));
    values.collect::<anyhow::Result<_>>().map(Some)
}
