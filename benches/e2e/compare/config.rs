//! What to measure: the servers, the metrics and the configuration.

use std::fmt::Display;

use clap::ValueEnum;
use serde::Serialize;

use crate::common::{LoadCommand, env_list, env_number};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Server {
    Ours,
    Axum,
    Etcd,
    Spring,
    SpringPeers,
}

impl Server {
    /// Measurement order. axum must follow rs-registry because it replays rs-registry's responses.
    pub const ALL: [Self; 5] = [Self::Ours, Self::Axum, Self::Etcd, Self::Spring, Self::SpringPeers];

    pub fn title(self) -> &'static str {
        match self {
            Self::Ours => "rs-registry, 3 nodes",
            Self::Axum => "bare axum",
            Self::Etcd => "etcd, 3 members",
            Self::Spring => "Spring Eureka, 1 server",
            Self::SpringPeers => "Spring Eureka, 3 peers",
        }
    }
}

/// A group of metrics that are measured together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum MetricGroup {
    Renew,
    Register,
    SingleClient,
    Visibility,
    Fetch,
    Memory,
    Start,
    Idle,
    Paced,
}

/// The write workloads of `rs-registry bench`, with their rate, p99 and CPU metrics.
pub const WRITE_WORKLOADS: [(MetricGroup, &str, [BenchMetric; 3]); 2] = [
    (MetricGroup::Renew, "renew", [BenchMetric::RenewRate, BenchMetric::RenewP99, BenchMetric::RenewCpu]),
    (
        MetricGroup::Register,
        "register",
        [BenchMetric::RegisterRate, BenchMetric::RegisterP99, BenchMetric::RegisterCpu],
    ),
];

/// A metric: one row of the results table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum BenchMetric {
    RenewRate,
    RenewP99,
    RenewCpu,
    RegisterRate,
    RegisterP99,
    RegisterCpu,
    SingleClientRenewLeader,
    SingleClientRenewFollower,
    SingleClientRegisterLeader,
    SingleClientRegisterFollower,
    VisibleP50,
    VisibleP99,
    Read(Read),
    Memory10k,
    Memory10kRenewed,
    Memory100k,
    Start,
    IdleCpu,
    PacedCpu,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Read {
    AppsGzip,
    AppsPlain,
    Delta,
    App,
    Instance,
}

impl Read {
    pub const ALL: [Self; 5] = [Self::AppsGzip, Self::AppsPlain, Self::Delta, Self::App, Self::Instance];

    /// The name used in file names and plot labels.
    pub fn name(self) -> &'static str {
        match self {
            Self::AppsGzip => "apps, gzip",
            Self::AppsPlain => "apps, plain",
            Self::Delta => "delta, gzip",
            Self::App => "one app",
            Self::Instance => "one instance",
        }
    }

    /// Returns the workload and flags for `rs-registry bench`.
    pub fn workload(self) -> (&'static str, &'static [&'static str]) {
        match self {
            Self::AppsGzip => ("fetch", &["--resource=apps"]),
            Self::AppsPlain => ("fetch", &["--resource=apps", "--no-gzip"]),
            Self::Delta => ("delta", &[]),
            Self::App => ("fetch", &["--resource=app"]),
            Self::Instance => ("fetch", &["--resource=instance"]),
        }
    }
}

impl BenchMetric {
    pub const ALL: [Self; 23] = [
        Self::RenewRate,
        Self::RenewP99,
        Self::RenewCpu,
        Self::RegisterRate,
        Self::RegisterP99,
        Self::RegisterCpu,
        Self::SingleClientRenewLeader,
        Self::SingleClientRenewFollower,
        Self::SingleClientRegisterLeader,
        Self::SingleClientRegisterFollower,
        Self::VisibleP50,
        Self::VisibleP99,
        Self::Read(Read::AppsGzip),
        Self::Read(Read::AppsPlain),
        Self::Read(Read::Delta),
        Self::Read(Read::App),
        Self::Read(Read::Instance),
        Self::Memory10k,
        Self::Memory10kRenewed,
        Self::Memory100k,
        Self::Start,
        Self::IdleCpu,
        Self::PacedCpu,
    ];

    /// Returns the title and unit.
    pub fn title(self) -> (&'static str, &'static str) {
        match self {
            Self::RenewRate => ("renewals, 3,000 instances", "/s"),
            Self::RenewP99 => ("renewals, p99", "ms"),
            Self::RenewCpu => ("CPU time per renewal, all nodes", "µs"),
            Self::RegisterRate => ("registrations of 1 KB, 3,000 instances", "/s"),
            Self::RegisterP99 => ("registrations, p99", "ms"),
            Self::RegisterCpu => ("CPU time per registration, all nodes", "µs"),
            Self::SingleClientRenewLeader => ("single client: renewal at the leader, p50", "ms"),
            Self::SingleClientRenewFollower => ("single client: renewal at a follower, p50", "ms"),
            Self::SingleClientRegisterLeader => ("single client: registration at the leader, p50", "ms"),
            Self::SingleClientRegisterFollower => ("single client: registration at a follower, p50", "ms"),
            Self::VisibleP50 => ("registered → visible at every other node, 500/s, p50", "ms"),
            Self::VisibleP99 => ("registered → visible at every other node, 500/s, p99", "ms"),
            Self::Read(Read::AppsGzip) => ("full `GET apps`, 10,000 instances, gzip", "/s"),
            Self::Read(Read::AppsPlain) => ("full `GET apps`, 10,000 instances, uncompressed", "/s"),
            Self::Read(Read::Delta) => ("`GET apps/delta`, gzip", "/s"),
            Self::Read(Read::App) => ("`GET` of one application, 100 instances", "/s"),
            Self::Read(Read::Instance) => ("`GET` of one instance", "/s"),
            Self::Memory10k => ("memory (RSS) of the largest node, 10,000 instances", "MiB"),
            Self::Memory10kRenewed => {
                ("memory (RSS) of the largest node, 10,000 instances, after renewal load", "MiB")
            }
            Self::Memory100k => ("memory (RSS) of the largest node, 100,000 instances", "MiB"),
            Self::Start => ("cold start → first acknowledged write", "ms"),
            Self::IdleCpu => ("CPU usage of all nodes, without clients", "% of a core"),
            Self::PacedCpu => {
                ("CPU usage of all nodes, 10,000 clients at Eureka's default intervals", "% of a core")
            }
        }
    }
}

#[derive(Debug, Serialize)]
pub struct CompareConfig {
    pub secs: u32,
    pub warm_up_secs: u32,
    pub paced_warm_up_secs: u32,
    pub rounds: u32,
    #[serde(skip)]
    groups: Option<Vec<MetricGroup>>,
    #[serde(skip)]
    servers: Option<Vec<Server>>,
}

impl CompareConfig {
    pub fn from_env() -> anyhow::Result<Self> {
        Ok(Self {
            secs: env_number("COMPARE_SECS", 4)?,
            warm_up_secs: env_number("COMPARE_WARM_UP_SECS", 2)?,
            paced_warm_up_secs: env_number("COMPARE_PACED_WARM_UP_SECS", 6)?,
            rounds: env_number("COMPARE_ROUNDS", 3)?,
            groups: env_list("COMPARE_ONLY", |name| MetricGroup::from_str(name, false))?,
            servers: env_list("COMPARE_SERVERS", |name| Server::from_str(name, false))?,
        })
    }

    pub fn group(&self, group: MetricGroup) -> bool {
        self.groups.as_ref().is_none_or(|groups| groups.contains(&group))
    }

    pub fn server(&self, server: Server) -> bool {
        self.servers.as_ref().is_none_or(|servers| servers.contains(&server))
    }

    /// Applies the configured duration and warm-up to a load.
    pub fn with_durations(&self, load: LoadCommand) -> LoadCommand {
        load.option("--duration", self.secs).option("--warm-up", self.warm_up_secs)
    }
}

/// Picks a competing server's best configuration for each workload, to keep the comparison fair.
pub struct Tuner<W> {
    candidates: Vec<W>,
    chosen: Vec<(String, W)>,
}

impl<W: Copy + Display> Tuner<W> {
    pub fn new(candidates: Vec<W>) -> Self {
        Self { candidates, chosen: Vec::new() }
    }

    /// Measures with the candidate whose first metric is highest. The first call for a workload tries every
    /// candidate; later calls reuse the winner.
    pub fn measure<const N: usize>(
        &mut self,
        workload: &str,
        mut measure: impl FnMut(W) -> anyhow::Result<[f64; N]>,
    ) -> anyhow::Result<[f64; N]> {
        if let Some((_, candidate)) = self.chosen.iter().find(|(name, _)| name == workload) {
            return measure(*candidate);
        }
        let mut trials = Vec::new();
        for candidate in &self.candidates {
            trials.push((measure(*candidate)?, *candidate));
        }
        let best = trials.into_iter().max_by(|(one, _), (other, _)| one[0].total_cmp(&other[0]));
        let (values, candidate) = best.ok_or_else(|| anyhow::anyhow!("no candidate configurations"))?;
        self.chosen.push((workload.to_owned(), candidate));
        Ok(values)
    }

    /// Describes the chosen configurations for the report.
    pub fn describe(&self, subject: &str) -> Option<String> {
        let choices: Vec<String> =
            self.chosen.iter().map(|(workload, candidate)| format!("{candidate} for {workload}")).collect();
        (!choices.is_empty()).then(|| format!("{subject}, best of those tried: {}.", choices.join("; ")))
    }
}
