//! Helpers shared by the benchmarks: configuration, the output directory, statistics and plot styles.

mod host;
mod load;

use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, anyhow, ensure};
use plotters::style::text_anchor::{HPos, Pos, VPos};
use plotters::style::{RGBColor, TextStyle};
use rs_registry_testkit::{Cluster, Node, TestDir, resident_kib};

pub use self::host::HostInfo;
pub use self::load::{CpuSampler, LoadCommand, LoadResult, populate};

pub fn pids(cluster: &Cluster) -> Vec<u32> {
    cluster.nodes.iter().map(Node::pid).collect()
}

/// Returns the largest resident set size among the processes.
pub fn max_rss_mib(pids: &[u32]) -> f64 {
    pids.iter().map(|pid| resident_kib(*pid)).max().unwrap_or(0) as f64 / 1024.0
}

/// Reads a positive integer from an environment variable.
pub fn env_number(name: &str, default: u32) -> anyhow::Result<u32> {
    let Ok(text) = env::var(name) else { return Ok(default) };
    let number = text.parse().map_err(|_| anyhow!("invalid {name}={text}: expected a positive integer"))?;
    ensure!(number > 0, "{name} must be greater than 0");
    Ok(number)
}

/// Reads a comma-separated list from an environment variable, or `None` if it is unset.
pub fn env_list<T, E: std::fmt::Display>(
    name: &str,
    parse: impl Fn(&str) -> Result<T, E>,
) -> anyhow::Result<Option<Vec<T>>> {
    let Ok(text) = env::var(name) else { return Ok(None) };
    let values =
        text.split(',').map(|item| parse(item.trim()).map_err(|error| anyhow!("{name}: {item}: {error}")));
    values.collect::<anyhow::Result<_>>().map(Some)
}

/// The directory `target/NAME`.
pub struct OutputDir {
    name: &'static str,
    path: PathBuf,
}

impl OutputDir {
    pub fn new(name: &'static str) -> anyhow::Result<Self> {
        let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().context("no Cargo target directory")?;
        let path = target.join(name);
        fs::create_dir_all(&path).with_context(|| path.display().to_string())?;
        Ok(Self { name, path })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Creates an empty data directory. Avoids the temp directory, which may be a tmpfs where syncs are free.
    pub fn data_dir(&self, server: &str) -> TestDir {
        TestDir::named(self.name, &format!("data-{server}"))
    }

    pub fn write(&self, file: &str, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
        let path = self.path.join(file);
        fs::write(&path, content).with_context(|| path.display().to_string())
    }
}

/// Returns the median, averaging the two middle values if the count is even.
pub fn median(values: &[f64]) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let middle = sorted.len() / 2;
    match sorted.len() {
        0 => None,
        odd if odd % 2 == 1 => Some(sorted[middle]),
        _ => Some((sorted[middle - 1] + sorted[middle]) / 2.0),
    }
}

/// Returns the value below which `fraction` of the values fall.
pub fn quantile(values: &[f64], fraction: f64) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let index = (fraction * sorted.len() as f64) as usize;
    sorted.get(index.min(sorted.len().saturating_sub(1))).copied()
}

/// Rounds to three significant digits and adds thousands separators.
pub fn format_number(value: f64) -> String {
    match value.abs() {
        0.0 => "0".to_owned(),
        magnitude if magnitude < 0.0995 => format!("{value:.3}"),
        magnitude if magnitude < 0.995 => format!("{value:.2}"),
        magnitude if magnitude < 9.95 => format!("{value:.1}"),
        magnitude if magnitude < 999.5 => format!("{value:.0}"),
        size => {
            let unit = 10_f64.powi(size.log10() as i32 - 2);
            with_separators((value / unit).round() * unit)
        }
    }
}

fn with_separators(value: f64) -> String {
    let digits = format!("{value:.0}");
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

// Plots draw these on an explicit white background, because the embedding page may be dark.
pub const TEXT_COLOR: RGBColor = RGBColor(36, 41, 47);
pub const MUTED_TEXT_COLOR: RGBColor = RGBColor(87, 96, 106);
pub const BLUE: RGBColor = RGBColor(31, 111, 180);

/// Returns a text style with the given anchor alignment.
pub fn text_style<'a>(size: u32, color: &'a RGBColor, horizontal: HPos, vertical: VPos) -> TextStyle<'a> {
    TextStyle::from(("sans-serif", size)).color(color).pos(Pos::new(horizontal, vertical))
}
