//! Formats status overrides as a table.

use serde_json::Value;

use super::changes::format_duration;
use crate::cli::table::{plain, table};

const HEADER: [&str; 6] = ["application", "instance", "status", "set", "by", "until"];

/// Formats an `/api/overrides` response.
pub(crate) fn text(response: &Value) -> String {
    let now_ms = response["now_ms"].as_i64().unwrap_or_default();
    let overrides = response["overrides"].as_array().map(Vec::as_slice).unwrap_or_default();
    let mut lines = vec![HEADER.map(str::to_owned)];
    lines.extend(overrides.iter().map(|entry| line(entry, now_ms)));
    let mut text = table(&lines, "");
    let more = response["total"].as_u64().unwrap_or_default().saturating_sub(overrides.len() as u64);
    if more > 0 {
        text.push_str(&format!("and {more} more\n"));
    }
    text
}

fn line(entry: &Value, now_ms: i64) -> [String; 6] {
    let text = |name: &str| entry[name].as_str().map(plain).unwrap_or_default();
    let reason = entry["reason"].as_str().map(|reason| format!(" ({})", plain(reason))).unwrap_or_default();
    let unregistered_suffix = if entry["is_away"] == true { " (instance not registered)" } else { "" };
    let expiry =
        entry["expires_ms"].as_i64().map(|ms| format!("it expires in {}", format_duration(ms - now_ms)));
    let until = match expiry.as_deref().or(entry["until"].as_str()).unwrap_or_default() {
        "removed" => "it is removed",
        "process_ends" => "its process exits",
        "next_registration" => "its client registers",
        other => other,
    };
    [
        text("app"),
        text("id"),
        text("status"),
        entry["since_ms"]
            .as_i64()
            .map(|since| format!("{} ago", format_duration(now_ms - since)))
            .unwrap_or_default(),
        format!("{}{reason}", text("who")).trim_start().to_owned(),
        format!("{until}{unregistered_suffix}"),
    ]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn table_lists_actor_and_end_condition() {
        let overrides = json!([
            {
                "app": "ORDERS", "id": "o-1", "status": "OUT_OF_SERVICE", "since_ms": 0, "who": "oncall",
                "reason": "new disk", "until": "removed", "is_away": true,
            },
            {
                "app": "ORDERS", "id": "o-2", "status": "DOWN", "since_ms": null, "who": null, "reason": null,
                "until": "process_ends", "is_away": false,
            },
        ]);
        assert_eq!(
            text(&json!({"now_ms": 7_200_000, "total": 3, "overrides": overrides})),
            "application  instance  status          set      by                 until\n\
             ORDERS       o-1       OUT_OF_SERVICE  2 h ago  oncall (new disk)  it is removed (instance not registered)\n\
             ORDERS       o-2       DOWN                                        its process exits\n\
             and 1 more\n"
        );
    }
}
