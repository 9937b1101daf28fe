//! Reads and generates parts of the manual: the metrics table, and the plot of a rolling deployment.

pub mod plot;
pub mod timeline;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/metrics.md");

pub fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").canonicalize().expect("repository root")
}

/// Returns the files in a directory and its subdirectories, without downloaded packages.
pub fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).expect("read a directory") {
        let path = entry.expect("directory entry").path();
        if !path.is_dir() {
            files.push(path);
        } else if !path.ends_with("node_modules") {
            files.extend(files_below(&path));
        }
    }
    files
}

/// Returns every Markdown page of the repository.
pub fn pages() -> Vec<PathBuf> {
    let root = repository_root();
    let mut pages = Vec::from(
        ["README.md", "SECURITY.md", "CONTRIBUTING.md", "CHANGELOG.md"].map(|name| root.join(name)),
    );
    for directory in ["benches", "deploy", "docs", "tests"] {
        pages.extend(files_below(&root.join(directory)));
    }
    pages.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
    pages
}

/// Returns the sample names of all documented metrics.
pub fn documented_metrics() -> BTreeSet<String> {
    let page = fs::read_to_string(PAGE).expect("read the metrics reference");
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `"));
    let samples = |row: &str| {
        let mut cells = row.split(" | ").map(|cell| cell.trim_matches(['`', '|', ' ']));
        let name = cells.next().expect("metric name").to_owned();
        match cells.next() {
            Some("gauge" | "counter" | "info") => vec![name],
            Some("histogram") => ["bucket", "count", "sum"].map(|suffix| format!("{name}_{suffix}")).to_vec(),
            other => panic!("{name} has unknown type {other:?}"),
        }
    };
    rows.flat_map(samples).collect()
}
