//! Formats recent changes as a table.

use serde_json::Value;

use crate::cli::table::{plain, table};

const HEADER: [&str; 5] = ["ago", "application", "what", "by", "instances"];

/// Formats an `/api/changes` response.
pub(crate) fn text(response: &Value) -> String {
    let mut lines = vec![HEADER.map(str::to_owned)];
    let now_ms = response["now_ms"].as_i64().unwrap_or_default();
    lines.extend(response["changes"].as_array().into_iter().flatten().map(|change| line(change, now_ms)));
    table(&lines, "")
}

fn line(change: &Value, now_ms: i64) -> [String; 5] {
    let text = |name: &str| change[name].as_str().map(plain).unwrap_or_default();
    let reason = match text("reason") {
        reason if reason.is_empty() => reason,
        reason => format!(" ({reason})"),
    };
    let instances = match (change["instances"].as_u64().unwrap_or_default(), change["ids"][0].as_str()) {
        (0, _) | (_, None) => String::new(),
        (1, Some(id)) => plain(id),
        (number, Some(id)) => format!("{number}, {} and others", plain(id)),
    };
    [
        format_duration(now_ms.saturating_sub(change["at_ms"].as_i64().unwrap_or_default())),
        text("app"),
        describe_change(change),
        format!("{}{reason}", text("who")).trim_start().to_owned(),
        instances,
    ]
}

/// Formats a duration in its largest useful unit.
pub(crate) fn format_duration(ms: i64) -> String {
    let seconds = ms.max(0) / 1000;
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} d", seconds / 86_400),
    }
}

fn describe_change(change: &Value) -> String {
    let word = |value: &Value| value.as_str().map_or_else(|| "none".to_owned(), plain);
    let node = || change["node_id"].to_string();
    match change["kind"].as_str().unwrap_or_default() {
        "registered" => "registered".to_owned(),
        "cancelled" => "cancelled".to_owned(),
        "expired" => "lease expired".to_owned(),
        "taken_out" => "taken out of service".to_owned(),
        "put_back" => format!("returned to service: {}", word(&change["status"][1])),
        "overridden" => format!("set to {}", word(&change["overridden"][1])),
        "status" => format!("{} -> {}", word(&change["status"][0]), word(&change["status"][1])),
        "metadata" | "document" => {
            let field = |field: &Value| {
                format!("{}: {} -> {}", word(&field["name"]), word(&field["former"]), word(&field["new"]))
            };
            let fields = change["fields"].as_array().into_iter().flatten().map(field);
            fields.collect::<Vec<_>>().join(", ")
        }
        "self_preservation" if change["begins"] == true => "self-preservation started".to_owned(),
        "self_preservation" => "self-preservation ended".to_owned(),
        "leader" if change["node_id"].is_null() => "no leader".to_owned(),
        "leader" => format!("node {} is the leader", node()),
        "node" if change["answers"] == true => format!("node {} is reachable again", node()),
        "node" => format!("node {} is unresponsive", node()),
        other => plain(other),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn table_lists_each_change_with_its_actor() {
        let changes = json!([
            {
                "at_ms": 0, "kind": "taken_out", "app": "ORDERS", "who": "oncall",
                "reason": "ticket 4711", "instances": 1, "ids": ["o-1"],
            },
            {
                "at_ms": 9_880_000, "kind": "metadata", "app": "ORDERS", "who": null, "instances": 3,
                "ids": ["o-1", "o-2", "o-3"],
                "fields": [{"name": "drain", "former": null, "new": "yes\u{7}"}],
            },
            {"at_ms": 9_999_000, "kind": "node", "node_id": 3, "answers": false, "instances": 0, "ids": []},
        ]);
        assert_eq!(
            text(&json!({"now_ms": 10_000_000, "changes": changes})),
            "ago    application  what                    by                    instances\n\
             2 h    ORDERS       taken out of service    oncall (ticket 4711)  o-1\n\
             2 min  ORDERS       drain: none -> yes\u{fffd}                           3, o-1 and others\n\
             1 s                 node 3 is unresponsive\n"
        );
    }
}
