//! Helpers shared by `compare` and `growth`: clusters, load generation, and process and host metrics.
#![allow(dead_code, unused_imports, reason = "each benchmark uses only part of this module")]

mod child;
mod cpu_watch;
mod ink;
mod invocation;
mod load;
mod machine;
mod numbers;
mod output;
mod process;

pub use child::Child;
pub use cpu_watch::CpuSampler;
pub use ink::{BLUE, MUTED_TEXT_COLOR, TEXT_COLOR, text_style};
pub use invocation::{env_list, env_number, is_bench};
pub use load::{LoadCommand, LoadResult, populate};
pub use machine::HostInfo;
pub use numbers::{format_number, median};
pub use output::OutputDir;
pub use process::{cpu_time, max_rss_mib};
