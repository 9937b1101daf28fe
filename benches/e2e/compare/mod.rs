//! Compares rs-registry with a bare axum server, etcd and Spring Cloud's Eureka server. Each round measures
//! every server in turn.
//!
//! It builds the other servers, which requires Go (etcd) and JDK 25 and Maven
//! (Eureka). It prints medians and ratios to stdout and saves them, with a plot, to `target/compare`, which
//! also holds the server data. If a build or measurement fails, it reports the error, measures the rest and
//! exits with status 1.
//!
//! - `COMPARE_SECS`: measurement duration per load, in seconds (default 4).
//! - `COMPARE_WARM_UP_SECS`: warm-up before each measurement (default 2).
//! - `COMPARE_PACED_WARM_UP_SECS`: warm-up for the workload that uses Eureka's default client intervals
//!   (default 6, long enough to persist the registrations). Registrations stay in the delta for three
//!   minutes; use 185 to measure the steady state.
//! - `COMPARE_ROUNDS`: number of rounds (default 3).
//! - `COMPARE_ONLY`: a subset of `renew,register,single-client,visibility,fetch,memory,start,idle,paced`.
//! - `COMPARE_SERVERS`: a subset of `ours,axum,etcd,spring,spring-peers`. `axum` reads require `ours`.

mod bare_axum;
mod config;
mod etcd;
mod ours;
mod plot;
pub mod production;
pub mod replay;
mod results;
mod spring;

use anyhow::Context;

use self::bare_axum::BareAxum;
use self::config::{CompareConfig, Server};
use self::etcd::Etcd;
use self::results::BenchResults;
use self::spring::Spring;
use crate::common::{HostInfo, OutputDir};

pub fn run() -> anyhow::Result<()> {
    let settings = CompareConfig::from_env()?;
    let output = OutputDir::new("compare")?;
    // Inspect the host first so that the load average excludes this benchmark.
    let machine = HostInfo::inspect(output.path())?;
    let mut results = BenchResults::default();
    let mut axum = BareAxum::new(&output)?;
    let etcd = settings.server(Server::Etcd).then(|| Etcd::build(&output));
    let mut etcd = etcd.and_then(|built| results.ok_or_record("etcd", built));
    let wants_spring = settings.server(Server::Spring) || settings.server(Server::SpringPeers);
    let spring = wants_spring.then(|| Spring::build(&output));
    let spring = spring.and_then(|built| results.ok_or_record("Spring Eureka", built));
    for round in 1..=settings.rounds {
        for server in Server::ALL.into_iter().filter(|server| settings.server(*server)) {
            eprintln!("round {round} of {}: {}", settings.rounds, server.title());
            let mut round = results.round(server, &settings);
            match server {
                Server::Ours => {
                    let axum = settings.server(Server::Axum).then_some(&mut axum);
                    ours::round(&mut round, &output, axum);
                }
                Server::Axum => axum.round(&mut round),
                Server::Etcd => etcd.iter_mut().for_each(|etcd| etcd.round(&mut round)),
                Server::Spring => spring.iter().for_each(|spring| spring.round(&mut round, 1)),
                Server::SpringPeers => spring.iter().for_each(|spring| spring.round(&mut round, 3)),
            }
        }
    }
    results.notes.extend(axum.notes());
    results.notes.extend(etcd.and_then(|etcd| etcd.notes()));
    report(&settings, &output, &machine, &results)?;
    anyhow::ensure!(results.problems.is_empty(), "{} measurements failed", results.problems.len());
    Ok(())
}

fn report(
    settings: &CompareConfig,
    output: &OutputDir,
    machine: &HostInfo,
    results: &BenchResults,
) -> anyhow::Result<()> {
    let table = results::markdown(settings, machine, results);
    print!("{table}");
    output.write("compare.md", &table)?;
    output.write("compare.svg", plot::svg(results).context("failed to render the plot")?)?;
    output.write("compare.json", results.json(settings, machine).to_string())?;
    eprintln!("results written to {}", output.path().display());
    Ok(())
}
