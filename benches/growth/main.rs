//! Measures how costs scale with registry size: three nodes, 1,000 to 300,000 instances, 100 per application.
//!
//! `cargo bench --bench growth` measures every size once per round. It prints a table of medians to stdout
//! and saves it, with a plot, to `target/growth`, which also holds the node data.
//!
//! - `GROWTH_SIZES`: instance counts (default `1000,10000,100000,300000`).
//! - `GROWTH_ROUNDS`: number of rounds (default 3).
//! - `GROWTH_SECS`: measurement duration per load, in seconds (default 5).
//! - `NODE_BINARY`: the binary for the nodes, as in `compare`.

#[path = "../common/mod.rs"]
mod common;

mod growth;
mod plot;
mod reads;
mod size;
mod table;

use std::process::ExitCode;

use anyhow::{Context, ensure};

use self::common::{HostInfo, OutputDir, env_list, env_number, is_bench};
use self::growth::GrowthResults;
use self::size::SizeResult;

const DEFAULT_SIZES: [u32; 4] = [1_000, 10_000, 100_000, 300_000];

fn main() -> ExitCode {
    if !is_bench() {
        eprintln!("skipping growth: run it with `cargo bench`");
        return ExitCode::SUCCESS;
    }
    match measure() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("growth: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn measure() -> anyhow::Result<()> {
    let (rounds, secs) = (env_number("GROWTH_ROUNDS", 3)?, env_number("GROWTH_SECS", 5)?);
    let mut sizes = env_list("GROWTH_SIZES")?.unwrap_or_else(|| DEFAULT_SIZES.to_vec());
    ensure!(!sizes.is_empty() && !sizes.contains(&0), "GROWTH_SIZES must list positive integers");
    sizes.sort_unstable();
    let output = OutputDir::new("growth")?;
    let machine = HostInfo::inspect(output.path())?;
    let mut samples = vec![Vec::new(); sizes.len()];
    for round in 1..=rounds {
        for (&instances, samples) in sizes.iter().zip(&mut samples) {
            eprintln!("round {round} of {rounds}: {instances} instances");
            let size = SizeResult::measure(instances, secs, &output);
            samples.push(size.with_context(|| format!("{instances} instances"))?);
        }
    }
    let sizes = samples.iter().filter_map(|rounds| SizeResult::median(rounds)).collect();
    let growth = GrowthResults { rounds, secs, machine, sizes };
    let table = table::markdown(&growth);
    print!("{table}");
    output.write("growth.md", &table)?;
    output.write("growth.svg", plot::svg(&growth.sizes).context("failed to render the plot")?)?;
    output.write("growth.json", serde_json::to_vec(&growth)?)?;
    eprintln!("results written to {}", output.path().display());
    Ok(())
}
