//! The complete results of the growth benchmark.

use serde::Serialize;

use super::common::HostInfo;
use super::size::SizeResult;

#[derive(Debug, Serialize)]
pub struct GrowthResults {
    pub rounds: u32,
    pub secs: u32,
    pub machine: HostInfo,
    /// Median results, sorted by registry size.
    pub sizes: Vec<SizeResult>,
}
