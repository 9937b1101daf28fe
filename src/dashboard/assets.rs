//! Static dashboard assets, embedded from `web/` and served without their JSDoc comments. There is no build step,
//! and the page loads nothing from other origins. `page.js` routes between the modules in `pages/`; those in
//! `shared/` never import a page.

use std::io::Write;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use flate2::Compression;
use flate2::write::GzEncoder;
use ring::digest::{SHA256, digest};
use xxhash_rust::xxh3::xxh3_64;

/// An embedded static file.
#[derive(Debug)]
pub(crate) struct Asset {
    pub path: &'static str,
    pub media_type: &'static str,
    text: LazyLock<String>,
    tag: LazyLock<String>,
    packed: LazyLock<Vec<u8>>,
}

impl Asset {
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// The content hash used in the `ETag` header.
    pub(crate) fn tag(&self) -> &str {
        &self.tag
    }

    /// The gzip-compressed content, computed on first use.
    pub(crate) fn packed(&self) -> &[u8] {
        &self.packed
    }
}

/// Removes the JSDoc comments that start a line, which only the type checker needs. Line numbers are preserved for
/// stack traces.
fn strip_jsdoc(source: &str) -> String {
    let mut stripped = String::with_capacity(source.len());
    let mut is_in_comment = false;
    for line in source.lines() {
        is_in_comment |= line.trim_start().starts_with("/**");
        if !is_in_comment {
            stripped.push_str(line);
        } else if let Some((_, code)) = line.split_once("*/") {
            stripped.push_str(code);
            is_in_comment = false;
        }
        stripped.push('\n');
    }
    stripped
}

fn pack(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    let written = encoder.write_all(text.as_bytes());
    written.and_then(|()| encoder.finish()).expect("writing to a Vec cannot fail")
}

macro_rules! asset {
    ($path:expr, $media_type:literal, $file:literal) => {
        Asset {
            path: $path,
            media_type: $media_type,
            text: LazyLock::new(|| strip_jsdoc(include_str!(concat!("web/", $file)))),
            tag: LazyLock::new(|| format!("{:016x}", xxh3_64(include_bytes!(concat!("web/", $file))))),
            packed: LazyLock::new(|| pack(&strip_jsdoc(include_str!(concat!("web/", $file))))),
        }
    };
}

macro_rules! script {
    ($file:literal) => {
        asset!(concat!("/dashboard/", $file), "text/javascript; charset=utf-8", $file)
    };
}

pub(crate) static ASSETS: [Asset; 64] = [
    asset!("/", "text/html; charset=utf-8", "page.html"),
    asset!("/dashboard/style.css", "text/css; charset=utf-8", "style.css"),
    asset!("/favicon.svg", "image/svg+xml", "favicon.svg"),
    asset!("/dashboard/warn.svg", "image/svg+xml", "warn.svg"),
    asset!("/dashboard/bad.svg", "image/svg+xml", "bad.svg"),
    script!("page.js"),
    script!("pages/alerts_page.js"),
    script!("pages/application_page.js"),
    script!("pages/application_query.js"),
    script!("pages/application_table.js"),
    script!("pages/compare.js"),
    script!("pages/detail.js"),
    script!("pages/eureka_servers.js"),
    script!("pages/events_page.js"),
    script!("pages/first_steps.js"),
    script!("pages/instance_row.js"),
    script!("pages/instance_table.js"),
    script!("pages/instances.js"),
    script!("pages/nothing_found.js"),
    script!("pages/overview_page.js"),
    script!("pages/plots.js"),
    script!("pages/probe_coverage.js"),
    script!("pages/readers.js"),
    script!("pages/replacement.js"),
    script!("pages/sheet.js"),
    script!("pages/timeline_chart.js"),
    script!("pages/timeline_panel.js"),
    script!("pages/trend.js"),
    script!("shared/actions.js"),
    script!("shared/address.js"),
    script!("shared/alert_actions.js"),
    script!("shared/alert_text.js"),
    script!("shared/alerts.js"),
    script!("shared/api.js"),
    script!("shared/clipboard.js"),
    script!("shared/cluster.js"),
    script!("shared/connection.js"),
    script!("shared/deployments.js"),
    script!("shared/dismissed.js"),
    script!("shared/dom.js"),
    script!("shared/drains.js"),
    script!("shared/elements.js"),
    script!("shared/event_feed.js"),
    script!("shared/event_list.js"),
    script!("shared/event_table.js"),
    script!("shared/event_text.js"),
    script!("shared/failure.js"),
    script!("shared/format.js"),
    script!("shared/history.js"),
    script!("shared/kept_texts.js"),
    script!("shared/keys.js"),
    script!("shared/lease.js"),
    script!("shared/links.js"),
    script!("shared/marks.js"),
    script!("shared/override.js"),
    script!("shared/pending.js"),
    script!("shared/permissions.js"),
    script!("shared/pinned.js"),
    script!("shared/progress.js"),
    script!("shared/question.js"),
    script!("shared/remaining.js"),
    script!("shared/selection.js"),
    script!("shared/stream.js"),
    script!("shared/writes.js"),
];

/// Returns the Content-Security-Policy hash of the page's only inline script. The script appends a missing
/// trailing slash to the page URL, because all other assets use relative URLs.
pub(crate) fn inline_script_hash() -> String {
    let script = include_str!("web/page.html")
        .split_once("<script>")
        .and_then(|(_, rest)| rest.split_once("</script>"));
    let (script, _) = script.unwrap_or_default();
    format!("sha256-{}", BASE64.encode(digest(&SHA256, script.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_referenced_assets_exist() {
        let asset_paths: Vec<&str> = ASSETS.iter().map(|asset| asset.path).collect();
        for asset in &ASSETS {
            let (directory, _) = asset.path.rsplit_once('/').unwrap();
            for quoted in asset.text.split('"').skip(1).step_by(2) {
                let path = match quoted.split_once('/') {
                    Some((".", file)) if file.ends_with(".js") => format!("{directory}/{file}"),
                    Some(("..", file)) if file.ends_with(".js") => format!("/dashboard/{file}"),
                    _ if quoted.starts_with("dashboard/") || quoted == "favicon.svg" => format!("/{quoted}"),
                    _ => continue,
                };
                assert!(asset_paths.contains(&path.as_str()), "{}: {path}", asset.path);
            }
        }
    }

    #[test]
    fn jsdoc_is_stripped_without_moving_code() {
        let source =
            "/** One line. */\na();\n  /**\n   * @param b\n   */\n/** @type {C} */ (c).d();\ne(\"/**\");\n";
        assert_eq!(strip_jsdoc(source), "\na();\n\n\n\n (c).d();\ne(\"/**\");\n");
    }

    #[test]
    fn compressed_assets_fit_the_size_budget() {
        let packed: usize = ASSETS.iter().map(|asset| asset.packed().len()).sum();
        assert!(packed < 120 * 1024, "{packed}");
    }

    #[test]
    fn assets_use_only_relative_urls() {
        for asset in &ASSETS {
            for path in ["/api/", "/eureka/", "/dashboard/", "/favicon"] {
                for quote in ['"', '`', '\''] {
                    let absolute = format!("{quote}{path}");
                    assert!(!asset.text.contains(&absolute), "{}: {absolute}", asset.path);
                }
            }
        }
    }
}
