//! Formats lanes as a table.

use serde_json::Value;

use super::changes::format_duration;
use crate::cli::table::{plain, table};

const HEADER: [&str; 3] = ["lane", "since", "applications"];
/// Maximum number of applications listed per lane.
const MAX_LISTED_APPLICATIONS: usize = 10;

/// Formats an `/api/lanes` response.
pub(crate) fn text(response: &Value) -> String {
    let now_ms = response["now_ms"].as_i64().unwrap_or_default();
    let mut lines = vec![HEADER.map(str::to_owned)];
    lines.extend(response["lanes"].as_array().into_iter().flatten().map(|lane| line(lane, now_ms)));
    table(&lines, "")
}

fn line(lane: &Value, now_ms: i64) -> [String; 3] {
    let applications = lane["applications"].as_array().map(Vec::as_slice).unwrap_or_default();
    let mut names: Vec<String> = applications.iter().take(MAX_LISTED_APPLICATIONS).map(application).collect();
    if let Some(more) = applications.len().checked_sub(MAX_LISTED_APPLICATIONS).filter(|more| *more > 0) {
        names.push(format!("and {more} more"));
    }
    [
        lane["name"].as_str().map(plain).unwrap_or_default(),
        format!(
            "{} ago",
            format_duration(now_ms.saturating_sub(lane["since_ms"].as_i64().unwrap_or_default()))
        ),
        names.join(", "),
    ]
}

fn application(application: &Value) -> String {
    let name = application["name"].as_str().map(plain).unwrap_or_default();
    if application["up"] == 0 { format!("{name} (not up)") } else { name }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn table_lists_lane_age_and_applications() {
        let application = |name: &str, up: u64| json!({"name": name, "instances": 1, "up": up});
        let many: Vec<Value> = (0..12).map(|number| application(&format!("A{number}"), 1)).collect();
        let lanes = json!([
            {"name": "pr-512", "since_ms": 0, "applications": [application("BILLING", 0), application("ORDERS", 1)]},
            {"name": "us", "since_ms": 7_200_000, "applications": many},
        ]);
        assert_eq!(
            text(&json!({"now_ms": 7_200_000, "lanes": lanes})),
            "lane    since    applications\n\
             pr-512  2 h ago  BILLING (not up), ORDERS\n\
             us      0 s ago  A0, A1, A2, A3, A4, A5, A6, A7, A8, A9, and 2 more\n"
        );
    }
}
