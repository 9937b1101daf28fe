//! Reads the benchmark configuration from the environment.

use serde::Serialize;

use super::common::{LoadCommand, env_list, env_number};
use super::measure::{MetricGroup, Server};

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
            groups: env_list("COMPARE_ONLY")?,
            servers: env_list("COMPARE_SERVERS")?,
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
        load.option("--duration-secs", self.secs).option("--warm-up-secs", self.warm_up_secs)
    }
}
