//! Checks that the plot of a rolling deployment shows the data in `docs/images/rolling.csv`.

use std::fs;

use rs_registry_docs::{plot, timeline};

const DATA: &str = include_str!("../../../docs/images/rolling.csv");
const PLOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/images/rolling.svg");
const PAGE: &str = include_str!("../../../docs/reference/benchmarks.md");

const MAX_BYTES: usize = 40_000;

#[test]
fn plot_matches_its_data() {
    let timelines = timeline::from_csv(DATA);
    assert_eq!(timeline::to_csv(&timelines), DATA);
    let plotted = plot::svg(&timelines);
    let written = fs::read_to_string(PLOT).expect("read plot");
    assert!(
        written == plotted,
        "docs/images/rolling.svg is stale: cargo test -p rs-registry-docs write_the_plot -- --ignored"
    );
    assert!(plotted.len() < MAX_BYTES, "{} bytes", plotted.len());
    let document = roxmltree::Document::parse(&plotted).expect("XML");
    let texts = document.descendants().filter(|node| node.has_tag_name("text"));
    assert!(texts.count() > 10, "labels should be SVG text elements");
}

#[test]
fn alt_text_matches_plot() {
    let summary = plot::summary(&timeline::from_csv(DATA));
    let image = format!("![{summary}](../images/rolling.svg)");
    assert!(PAGE.contains(&image), "docs/reference/benchmarks.md is missing {image}");
}

#[test]
#[ignore = "regenerates docs/images/rolling.svg after a change to tests/repo/docs/plot.rs"]
fn write_the_plot() {
    fs::write(PLOT, plot::svg(&timeline::from_csv(DATA))).expect("write plot");
}
