//! Benchmarks a bare axum server as a baseline for the cost of HTTP alone on this machine.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, anyhow};
use rs_registry_testkit::free_addr;

use super::answers::Answers;
use super::best::Best;
use super::common::{Child, Output};
use super::measure::{Group, Measure, Read};
use super::ours::{read_rate, written};
use super::replay::Replay;
use super::results::Round;
use super::settings::Settings;

const START_LIMIT: Duration = Duration::from_secs(10);

pub struct BareAxum<'a> {
    output: &'a Output,
    answers: Answers,
    threads: Best<usize>,
    /// Read rates measured so far in the current round.
    read_rates: BTreeMap<Read, anyhow::Result<f64>>,
}

impl<'a> BareAxum<'a> {
    /// Deletes the responses captured by earlier runs.
    pub fn new(output: &'a Output) -> anyhow::Result<Self> {
        let answers = Answers::new(output)?;
        Ok(Self { output, answers, threads: Best::new(vec![1, 2]), read_rates: BTreeMap::new() })
    }

    /// Captures this node's response and benchmarks its replay. Call immediately after measuring the node:
    /// a minute later, the machine may be half as fast.
    pub fn read_behind(&mut self, settings: &Settings, read: Read, addr: SocketAddr, instances: u32) {
        let captured = self.answers.capture(read, addr, instances);
        let rate = captured.and_then(|()| self.read(settings, read));
        self.read_rates.insert(read, rate);
    }

    pub fn round(&mut self, round: &mut Round<'_>) {
        for (group, workload, measures) in [
            (Group::Renew, "renew", [Measure::RenewRate, Measure::RenewP99, Measure::RenewCpu]),
            (
                Group::Register,
                "register",
                [Measure::RegisterRate, Measure::RegisterP99, Measure::RegisterCpu],
            ),
        ] {
            if round.wants(group) {
                round.attempt(measures, |settings| self.written(settings, workload));
            }
        }
        if round.wants(Group::Fetch) {
            for read in Read::ALL {
                let rate = self.read_rates.remove(&read);
                let rate = rate.unwrap_or_else(|| Err(anyhow!("no response was captured from a node")));
                round.attempt([Measure::Read(read)], |_| Ok([rate?]));
            }
        }
    }

    pub fn remarks(&self) -> Option<String> {
        self.threads.remark("Threads of the bare axum")
    }

    fn written(&mut self, settings: &Settings, workload: &'static str) -> anyhow::Result<[f64; 3]> {
        let (output, answers) = (self.output, &self.answers);
        self.threads.measure(workload, |threads| {
            let (process, addr) = serve(output, answers, threads)?;
            written(settings, workload, &[addr], &[process.pid()])
        })
    }

    fn read(&mut self, settings: &Settings, read: Read) -> anyhow::Result<f64> {
        let (output, answers) = (self.output, &self.answers);
        let measured = self.threads.measure(read.name(), |threads| {
            let (_process, addr) = serve(output, answers, threads)?;
            Ok([read_rate(settings, read, &[addr])?])
        });
        measured.map(|[rate]| rate)
    }
}

fn serve(output: &Output, answers: &Answers, threads: usize) -> anyhow::Result<(Child, SocketAddr)> {
    let addr = free_addr();
    let replay = Replay { addr, threads, answers: answers.dir().clone() };
    let log = output.path().join("axum.log");
    let mut process = Child::start(&mut replay.command()?, log).context("the bare axum")?;
    process.wait_until(START_LIMIT, || TcpStream::connect(addr).is_ok()).context("the bare axum")?;
    Ok((process, addr))
}
