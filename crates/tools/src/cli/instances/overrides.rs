//! Formats status overrides as a table.

use serde_json::Value;

use super::changes::span;
use crate::cli::table::{plain, table};

const HEAD: [&str; 6] = ["application", "instance", "status", "set", "by", "until"];

/// Formats an `/api/overrides` response.
pub fn text(found: &Value) -> String {
    let now_ms = found["now_ms"].as_i64().unwrap_or_default();
    let overrides = found["overrides"].as_array().map(Vec::as_slice).unwrap_or_default();
    let mut lines = vec![HEAD.map(str::to_owned)];
    lines.extend(overrides.iter().map(|one| line(one, now_ms)));
    let mut text = table(&lines, "");
    let more = found["total"].as_u64().unwrap_or_default().saturating_sub(overrides.len() as u64);
    if more > 0 {
        text.push_str(&format!("and {more} more\n"));
    }
    text
}

fn line(one: &Value, now_ms: i64) -> [String; 6] {
    let text = |name: &str| one[name].as_str().map(plain).unwrap_or_default();
    let reason = one["reason"].as_str().map(|reason| format!(" ({})", plain(reason))).unwrap_or_default();
    let away = if one["is_away"] == true { " (instance not registered)" } else { "" };
    let expiry = one["expires_ms"].as_i64().map(|ms| format!("it expires in {}", span(ms - now_ms)));
    let until = match expiry.as_deref().or(one["until"].as_str()).unwrap_or_default() {
        "removed" => "it is removed",
        "process_ends" => "its process exits",
        "next_registration" => "its client registers",
        other => other,
    };
    [
        text("app"),
        text("id"),
        text("status"),
        one["since_ms"].as_i64().map(|since| format!("{} ago", span(now_ms - since))).unwrap_or_default(),
        format!("{}{reason}", text("who")).trim_start().to_owned(),
        format!("{until}{away}"),
    ]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_line_says_who_set_it_and_what_ends_it() {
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
