//! The complete results of the growth benchmark.

use serde::Serialize;

use super::common::Machine;
use super::size::Size;

#[derive(Debug, Serialize)]
pub struct Growth {
    pub rounds: u32,
    pub secs: u32,
    pub machine: Machine,
    /// Median results, sorted by registry size.
    pub sizes: Vec<Size>,
}
