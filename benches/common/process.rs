//! Reads process CPU time and memory usage from `/proc`.

use std::fs;
use std::time::Duration;

use anyhow::Context;

/// Returns user plus system CPU time across all threads of a process.
pub fn cpu_time(pid: u32) -> anyhow::Result<Duration> {
    let path = format!("/proc/{pid}/stat");
    let stat = fs::read_to_string(&path).with_context(|| path.clone())?;
    // Skip the parenthesized command name, which may contain spaces.
    let fields = stat.rsplit(')').next().unwrap_or_default();
    let ticks: u64 = fields
        .split_whitespace()
        .skip(11)
        .take(2)
        .map(|field| field.parse::<u64>().with_context(|| format!("{path}: {field:?} is not a number")))
        .sum::<anyhow::Result<u64>>()?;
    Ok(Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64))
}

/// Returns the largest resident set size among the processes.
pub fn max_rss_mib(pids: &[u32]) -> anyhow::Result<f64> {
    let sizes: Vec<f64> = pids.iter().map(|pid| rss_mib(*pid)).collect::<anyhow::Result<_>>()?;
    Ok(sizes.into_iter().fold(0.0, f64::max))
}

fn rss_mib(pid: u32) -> anyhow::Result<f64> {
    let path = format!("/proc/{pid}/status");
    let status = fs::read_to_string(&path).with_context(|| path.clone())?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.trim().parse::<f64>().ok());
    Ok(kib.with_context(|| format!("{path} has no VmRSS"))? / 1024.0)
}
