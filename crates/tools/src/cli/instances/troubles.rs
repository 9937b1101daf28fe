//! Formats alerts in the legacy `/api/troubles` format.

use serde_json::Value;

use super::changes::span;
use crate::cli::table::plain;

/// Formats an `/api/troubles` response: the health summary, followed by one line per alert.
pub fn text(found: &Value) -> String {
    let now_ms = found["now_ms"].as_i64().unwrap_or_default();
    let troubles = found["troubles"].as_array().into_iter().flatten();
    let verdict = plain(found["verdict"]["text"].as_str().unwrap_or_default());
    let more =
        found["more_troubles"].as_u64().filter(|more| *more > 0).map(|more| format!("and {more} more\n"));
    std::iter::once(format!("{verdict}\n"))
        .chain(troubles.map(|trouble| line(trouble, now_ms)))
        .chain(more)
        .collect()
}

fn line(trouble: &Value, now_ms: i64) -> String {
    let text = |value: &Value| value.as_str().map(plain);
    let since = trouble["since_ms"].as_i64().map(|since| format!("for {}", span(now_ms - since)));
    let set_by = text(&trouble["who"]).map(|who| format!("by {who}"));
    let reason = text(&trouble["reason"]).map(|reason| format!("“{reason}”"));
    let on_it = text(&trouble["on_it"]["who"]).map(|who| format!("acknowledged by {who}"));
    let details: Vec<String> = [since, set_by, reason, on_it].into_iter().flatten().collect();
    let details = if details.is_empty() { String::new() } else { format!(" ({})", details.join(", ")) };
    let subject = text(&trouble["subject"]).unwrap_or_default();
    format!("- {subject}: {}{details}\n", text(&trouble["text"]).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_nodes_words_are_shown_with_who_is_on_it() {
        let on_it = json!({"who": "Ann", "since_ms": 5});
        let trouble = json!({
            "subject": "ORDERS", "text": "No healthy instances.", "since_ms": 0, "who": null, "reason": null, "on_it": on_it,
        });
        let found = json!({"now_ms": 60_000, "verdict": {"text": "ORDERS is down"}, "troubles": [trouble]});
        assert_eq!(
            text(&found),
            "ORDERS is down\n- ORDERS: No healthy instances. (for 60 s, acknowledged by Ann)\n"
        );
        assert_eq!(text(&json!({"verdict": {"text": "Healthy"}, "troubles": []})), "Healthy\n");
    }
}
