//! Static dashboard assets, embedded verbatim from this directory. There is no build step, and the page loads
//! nothing from other origins.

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
    pub text: &'static str,
    tag: LazyLock<String>,
    packed: LazyLock<Vec<u8>>,
}

impl Asset {
    /// The content hash used in the `ETag` header.
    pub(crate) fn tag(&self) -> &str {
        &self.tag
    }

    /// The gzip-compressed content, computed on first use.
    pub(crate) fn packed(&self) -> &[u8] {
        &self.packed
    }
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
            text: include_str!($file),
            tag: LazyLock::new(|| format!("{:016x}", xxh3_64(include_bytes!($file)))),
            packed: LazyLock::new(|| pack(include_str!($file))),
        }
    };
}

macro_rules! script {
    ($file:literal) => {
        asset!(concat!("/dashboard/", $file), "text/javascript; charset=utf-8", $file)
    };
}

pub(crate) static ASSETS: [Asset; 57] = [
    asset!("/", "text/html; charset=utf-8", "page.html"),
    asset!("/dashboard/style.css", "text/css; charset=utf-8", "style.css"),
    asset!("/favicon.svg", "image/svg+xml", "favicon.svg"),
    asset!("/dashboard/warn.svg", "image/svg+xml", "warn.svg"),
    asset!("/dashboard/bad.svg", "image/svg+xml", "bad.svg"),
    script!("page.js"),
    script!("actions.js"),
    script!("address.js"),
    script!("alert_actions.js"),
    script!("alerts.js"),
    script!("alerts_page.js"),
    script!("api.js"),
    script!("application.js"),
    script!("clipboard.js"),
    script!("cluster.js"),
    script!("compare.js"),
    script!("connection.js"),
    script!("detail.js"),
    script!("dismissed.js"),
    script!("dom.js"),
    script!("drains.js"),
    script!("elements.js"),
    script!("eureka_servers.js"),
    script!("event_feed.js"),
    script!("event_list.js"),
    script!("event_table.js"),
    script!("event_text.js"),
    script!("events_page.js"),
    script!("failure.js"),
    script!("first_steps.js"),
    script!("format.js"),
    script!("history.js"),
    script!("instance_row.js"),
    script!("instance_table.js"),
    script!("instances.js"),
    script!("kept_texts.js"),
    script!("keys.js"),
    script!("lease.js"),
    script!("links.js"),
    script!("marks.js"),
    script!("nothing_found.js"),
    script!("now.js"),
    script!("override.js"),
    script!("permissions.js"),
    script!("pinned.js"),
    script!("plots.js"),
    script!("progress.js"),
    script!("question.js"),
    script!("readers.js"),
    script!("remaining.js"),
    script!("replacement.js"),
    script!("selection.js"),
    script!("sheet.js"),
    script!("stream.js"),
    script!("timeline.js"),
    script!("timeline_chart.js"),
    script!("writes.js"),
];

/// Returns the Content-Security-Policy hash of the page's only inline script. The script appends a missing
/// trailing slash to the page URL, because all other assets use relative URLs.
pub(crate) fn inline_script_hash() -> String {
    let script =
        include_str!("page.html").split_once("<script>").and_then(|(_, rest)| rest.split_once("</script>"));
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
            for quoted in asset.text.split('"').skip(1).step_by(2) {
                let path = match quoted.strip_prefix("./") {
                    Some(file) if file.ends_with(".js") => format!("/dashboard/{file}"),
                    _ if quoted.starts_with("dashboard/") || quoted == "favicon.svg" => format!("/{quoted}"),
                    _ => continue,
                };
                assert!(asset_paths.contains(&path.as_str()), "{}: {path}", asset.path);
            }
        }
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
