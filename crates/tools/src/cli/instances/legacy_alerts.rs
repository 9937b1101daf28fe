//! Formats alerts in the legacy `/api/troubles` format.

use serde_json::Value;

use super::changes::format_duration;
use crate::cli::table::plain;

/// Formats an `/api/troubles` response: the health summary, followed by one line per alert.
pub(crate) fn text(response: &Value) -> String {
    let now_ms = response["now_ms"].as_i64().unwrap_or_default();
    let alerts = response["troubles"].as_array().into_iter().flatten();
    let summary = plain(response["verdict"]["text"].as_str().unwrap_or_default());
    let more =
        response["more_troubles"].as_u64().filter(|more| *more > 0).map(|more| format!("and {more} more\n"));
    std::iter::once(format!("{summary}\n"))
        .chain(alerts.map(|alert| line(alert, now_ms)))
        .chain(more)
        .collect()
}

fn line(alert: &Value, now_ms: i64) -> String {
    let text = |value: &Value| value.as_str().map(plain);
    let since = alert["since_ms"].as_i64().map(|since| format!("for {}", format_duration(now_ms - since)));
    let set_by = text(&alert["who"]).map(|who| format!("by {who}"));
    let reason = text(&alert["reason"]).map(|reason| format!("“{reason}”"));
    let acknowledged = text(&alert["on_it"]["who"]).map(|who| format!("acknowledged by {who}"));
    let details: Vec<String> = [since, set_by, reason, acknowledged].into_iter().flatten().collect();
    let details = if details.is_empty() { String::new() } else { format!(" ({})", details.join(", ")) };
    let subject = text(&alert["subject"]).unwrap_or_default();
    format!("- {subject}: {}{details}\n", text(&alert["text"]).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn alerts_are_listed_with_their_acknowledgment() {
        let acknowledged = json!({"who": "Ann", "since_ms": 5});
        let alert = json!({
            "subject": "ORDERS", "text": "No healthy instances.", "since_ms": 0, "who": null, "reason": null, "on_it": acknowledged,
        });
        let response = json!({"now_ms": 60_000, "verdict": {"text": "ORDERS is down"}, "troubles": [alert]});
        assert_eq!(
            text(&response),
            "ORDERS is down\n- ORDERS: No healthy instances. (for 60 s, acknowledged by Ann)\n"
        );
        assert_eq!(text(&json!({"verdict": {"text": "Healthy"}, "troubles": []})), "Healthy\n");
    }
}
