//! Webhook events, each with human-readable text for chat services and structured JSON data.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rs_registry_core::registry::{
    AlertEvent, AlertTransition, ExpiryPolicy, InstanceKey, Notification, OverdueStats, PreservationScope,
    Registration, SelfPreservation, Severity,
};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use crate::alerting::is_shell_safe;
use crate::changes::{ChangeKind, ChangeRecord};
use crate::config::WebhookEvents;
use crate::dashboard::detail_at_change;

/// Maximum lines in the text summary. Chat services do not display more.
pub(super) const MAX_TEXT_LINES: usize = 20;
/// Limits per request. A single event may exceed the size limit.
const MAX_BATCH_EVENTS: usize = 100;
const MAX_BATCH_BYTES: usize = 512 * 1024;
/// From an ASCII character to its fullwidth form.
const FULLWIDTH_OFFSET: u32 = 0xfee0;
/// ID prefix of `missed` events.
const MISSED_ID_PREFIX: &str = "missed-";

/// Which events a webhook gets, and in how much detail.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WebhookSubscription {
    pub events: WebhookEvents,
    pub include_secrets: bool,
    pub expiry_policy: ExpiryPolicy,
}

impl WebhookSubscription {
    pub(crate) fn is_for_alerts(self) -> bool {
        self.events == WebhookEvents::Alerts
    }
}

#[cfg(test)]
impl From<WebhookEvents> for WebhookSubscription {
    fn from(events: WebhookEvents) -> Self {
        Self { events, include_secrets: false, expiry_policy: ExpiryPolicy::default() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WebhookEvent {
    pub id: String,
    /// Log time, in epoch milliseconds.
    pub at_ms: i64,
    /// `None` for cluster-wide events.
    pub application: Option<String>,
    /// Human-readable description.
    pub text: String,
    /// The serialized JSON object.
    pub(super) json: String,
}

impl WebhookEvent {
    fn new(name: &str, id: &str, at_ms: i64, text: String, mut data: Value) -> Self {
        data["event"] = name.into();
        data["id"] = id.into();
        data["at_ms"] = at_ms.into();
        data["text"] = text.as_str().into();
        let application =
            data["instance"]["app"].as_str().or_else(|| data["app"].as_str()).map(str::to_owned);
        Self { id: id.to_owned(), at_ms, application, text, json: data.to_string() }
    }

    /// Creates the event that notifies a receiver that some changes were not delivered.
    pub(crate) fn missed(at_ms: i64) -> Self {
        let text = "Some changes could not be delivered: fetch the full registry again".to_owned();
        Self::new("missed", &format!("{MISSED_ID_PREFIX}{at_ms}"), at_ms, text, json!({}))
    }

    pub(crate) fn is_missed(&self) -> bool {
        self.id.starts_with(MISSED_ID_PREFIX)
    }

    /// Returns the events for an instance change. `before` is the previous registration, if known.
    pub(crate) fn from_instance_change(
        id: &str,
        at_ms: i64,
        key: &InstanceKey,
        before: Option<&Registration>,
        after: Option<&Registration>,
        outage: Option<usize>,
        subscription: WebhookSubscription,
    ) -> Vec<Self> {
        let mut events = Vec::new();
        if subscription.events == WebhookEvents::All {
            let text = describe_change(key, before, after);
            events.push(match after {
                Some(after) => {
                    let lifetime_ms = subscription
                        .expiry_policy
                        .lifetime_ms(after.lease_terms(), after.lease.has_renewed());
                    let instance = if subscription.include_secrets {
                        detail_at_change(key, after, lifetime_ms)
                    } else {
                        detail_at_change(key, &after.redacted(), lifetime_ms)
                    };
                    Self::new("put", id, at_ms, text, json!({"instance": instance}))
                }
                None => {
                    let names = json!({"app": key.app.as_str(), "instance_id": key.id.as_str()});
                    Self::new("delete", id, at_ms, text, names)
                }
            });
        }
        events.extend(outage.map(|remaining| Self::outage(id, at_ms, key, remaining)));
        events
    }

    fn outage(change_id: &str, at_ms: i64, key: &InstanceKey, remaining: usize) -> Self {
        let app = escape_for_chat(key.app.as_str());
        let text = match remaining {
            0 => format!("{app} has no instance left"),
            1 => format!("{app} has no UP instances (1 registered)"),
            remaining => format!("{app} has no UP instances ({remaining} registered)"),
        };
        let data = json!({"app": key.app.as_str(), "instances_left": remaining});
        Self::new("outage", &format!("{change_id}-outage"), at_ms, text, data)
    }

    /// Returns the events for a change that match the subscription.
    pub(crate) fn from_change(recorded: &ChangeRecord, subscription: WebhookSubscription) -> Vec<Self> {
        let (id, at_ms) = (recorded.id().to_string(), recorded.at_ms);
        match &recorded.kind {
            ChangeKind::Instance { key, before, after, outage, .. } => Self::from_instance_change(
                &id,
                at_ms,
                key,
                before.as_deref(),
                after.as_deref(),
                *outage,
                subscription,
            ),
            ChangeKind::SelfPreservation { scope, active } => {
                vec![Self::self_preservation(&id, at_ms, scope, active.as_ref())]
            }
            ChangeKind::Alert(_) => Vec::new(),
        }
    }

    /// Returns `None` if the subscription cannot express the transition.
    pub(crate) fn alert(at_ms: i64, event: &AlertEvent, dashboard_url: Option<&str>) -> Self {
        let AlertEvent { key, transition, notification } = event;
        let Notification { kind, severity, labels, since_ms, summary, description, next_step } = notification;
        // Hash the key: it may contain characters that are invalid in a request ID.
        let id = &format!("alert-{at_ms}-{:016x}", xxh3_64(format!("{key} {transition:?}").as_bytes()));
        let mut text = escape_for_chat(&match transition {
            AlertTransition::Started => format!("{}: {summary}. {description}", capitalized(*severity)),
            AlertTransition::Escalated | AlertTransition::Downgraded => {
                format!("Now {}: {summary}. {description}", severity.as_str())
            }
            AlertTransition::Resolved => format!("Resolved: {summary}"),
            AlertTransition::Dropped => format!("Closed without recovery: {summary}"),
        });
        if !matches!(transition, AlertTransition::Resolved | AlertTransition::Dropped) {
            text = format!("{text} {}", escape_except_commands(next_step)).trim_end().to_owned();
        }
        let app = notification.application();
        let mut data = json!({
            "app": app, "state": transition, "key": key, "kind": kind, "severity": severity, "labels": labels,
            "since_ms": since_ms, "summary": summary, "description": description, "next_step": next_step,
        });
        if let Some(dashboard_url) = dashboard_url {
            let url = page_url(dashboard_url, app);
            text = format!("{text} {url}");
            data["url"] = url.into();
        }
        Self::new("alert", id, at_ms, text, data)
    }

    /// Creates the event for an activation of self-preservation, or a deactivation if `active` is `None`.
    pub(crate) fn self_preservation(
        id: &str,
        at_ms: i64,
        scope: &PreservationScope,
        active: Option<&SelfPreservation>,
    ) -> Self {
        let scope_name = escape_for_chat(&scope.to_string());
        let text = match active {
            // A new leader has yet to find any lease overdue.
            Some(SelfPreservation { stats, .. }) if stats.overdue == 0 => {
                format!("Self-preservation is active in {scope_name}")
            }
            Some(SelfPreservation { stats: silence, .. }) => {
                let OverdueStats { overdue: silent, leases } = silence;
                format!(
                    "Self-preservation started in {scope_name}: {silent} of {leases} leases missed heartbeats \
                     at the same time"
                )
            }
            None => format!("Self-preservation ended in {scope_name}"),
        };
        let data = json!({
            "app": scope.application().map(|app| app.as_str()),
            "site": scope.site().map(|site| site.as_str()),
            "in_force": active.is_some(),
        });
        Self::new("self_preservation", id, at_ms, text, data)
    }
}

/// The dashboard page of an alert. The name is encoded so that it can neither end the link nor add markup.
fn page_url(dashboard_url: &str, app: Option<&str>) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-');
    match app {
        Some(app) => format!("{dashboard_url}#app={}", utf8_percent_encode(app, ENCODED)),
        None => format!("{dashboard_url}#alerts"),
    }
}

fn describe_change(key: &InstanceKey, before: Option<&Registration>, after: Option<&Registration>) -> String {
    let name = escape_for_chat(&format!("{}/{}", key.app, key.id));
    let text = match (before, after) {
        (_, None) => format!("{name} has left"),
        (None, Some(after)) => format!("{name} is {}", after.served_status()),
        (Some(before), Some(after)) if before.served_status() != after.served_status() => {
            format!("{name} is {} (was {})", after.served_status(), before.served_status())
        }
        (Some(_), Some(after)) => format!("{name} was updated and is {}", after.served_status()),
    };
    match after.and_then(Registration::effective_mark) {
        Some(mark) => format!("{text}: {mark}"),
        None => text,
    }
}

fn capitalized(severity: Severity) -> &'static str {
    match severity {
        Severity::Info => "Info",
        Severity::Warning => "Warning",
        Severity::Critical => "Critical",
    }
}

/// Leaves each command of a next step as a code span, so that it can be copied. Older versions also store
/// client-supplied backticks there, so a command is checked too.
fn escape_except_commands(next_step: &str) -> String {
    let mut safe = String::new();
    let mut rest = next_step;
    while let Some((before, command, after)) = split_at_command(rest) {
        safe += &format!("{}`{command}`", escape_for_chat(before));
        rest = after;
    }
    safe + &escape_for_chat(rest)
}

fn split_at_command(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once('`')?;
    let (command, after) = rest.split_once('`')?;
    let is_plain = command.chars().all(|character| character == ' ' || is_shell_safe(character));
    (is_plain && command.starts_with("rs-registry ")).then_some((before, command, after))
}

/// Sanitizes client-supplied text for chat services: a single line, without mentions, entities or Markdown. It substitutes
/// look-alikes, because the services share no escape syntax.
fn escape_for_chat(text: &str) -> String {
    let characters: Vec<char> = text.chars().collect();
    // An underscore inside a word is not markup.
    let is_inside_word = |at: usize| {
        at > 0 && [at - 1, at + 1].iter().all(|at| characters.get(*at).is_some_and(|it| it.is_alphanumeric()))
    };
    let mut safe = String::with_capacity(text.len());
    for (at, character) in characters.iter().copied().enumerate() {
        match character {
            '<' => safe.push('‹'),
            '>' => safe.push('›'),
            '_' if is_inside_word(at) => safe.push('_'),
            '@' | '&' | '\\' | '*' | '_' | '~' | '`' | '[' | ']' | '|' | '#' => {
                safe.extend(char::from_u32(u32::from(character) + FULLWIDTH_OFFSET));
            }
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                safe.push(' ')
            }
            _ if character.is_control() => safe.push(' '),
            _ => safe.push(character),
        }
    }
    safe
}

/// Returns how many leading events fit in one request. Always at least 1.
pub(crate) fn batch_len(events: &[WebhookEvent]) -> usize {
    let mut bytes = 0;
    let fits = |event: &&WebhookEvent| {
        bytes += event.json.len();
        bytes <= MAX_BATCH_BYTES
    };
    events.iter().take(MAX_BATCH_EVENTS).take_while(fits).count().max(1)
}

/// Returns the request ID that receivers use for deduplication. It covers every event, because a retry or
/// a new leader can batch them differently.
pub(crate) fn request_id(events: &[WebhookEvent]) -> String {
    match events {
        [] => String::new(),
        [only] => only.id.clone(),
        [first, last] => format!("{}_{}", first.id, last.id),
        [first, .., last] => {
            let ids: Vec<&str> = events.iter().map(|event| event.id.as_str()).collect();
            format!("{}_{}_{:016x}", first.id, last.id, xxh3_64(ids.join(" ").as_bytes()))
        }
    }
}

/// Returns the human-readable summary, one line per event.
pub(crate) fn text(events: &[WebhookEvent]) -> String {
    let mut lines: Vec<&str> = events.iter().take(MAX_TEXT_LINES).map(|event| event.text.as_str()).collect();
    let more = events.len().saturating_sub(MAX_TEXT_LINES);
    let more = format!("… and {more} more");
    if events.len() > MAX_TEXT_LINES {
        lines.push(&more);
    }
    lines.join("\n")
}

/// Renders the request body in the `events` format.
pub(crate) fn body(cluster_name: &str, events: &[WebhookEvent]) -> String {
    let (text, cluster) = (json!(text(events)), json!(cluster_name));
    let events: Vec<&str> = events.iter().map(|event| event.json.as_str()).collect();
    format!("{{\"text\":{text},\"cluster\":{cluster},\"events\":[{}]}}", events.join(","))
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::{Metadata, Status};
    use rs_registry_testkit::arbitrary::{key_of, plain_registration};

    use super::*;

    #[test]
    fn events_have_human_readable_text() {
        let key = key_of("ORDERS", "orders-1");
        let up = plain_registration(&key);
        let down = Registration { status: Status::Down, ..up.clone() };
        let texts = |before, after, outage, subscription| {
            let events =
                WebhookEvent::from_instance_change("7-1", 5, &key, before, after, outage, subscription);
            events.into_iter().map(|event| event.text).collect::<Vec<_>>()
        };
        let (all, outages) = (WebhookEvents::All.into(), WebhookEvents::Outages.into());
        assert_eq!(texts(None, Some(&up), None, all), ["ORDERS/orders-1 is UP"]);
        assert_eq!(texts(Some(&up), Some(&down), None, outages), Vec::<String>::new());
        assert_eq!(
            texts(Some(&up), Some(&down), Some(1), outages),
            ["ORDERS has no UP instances (1 registered)"]
        );
        let removed = ["ORDERS/orders-1 has left", "ORDERS has no instance left"];
        assert_eq!(texts(Some(&up), None, Some(0), all), removed);
    }

    #[test]
    fn body_includes_instance_and_truncated_text() {
        let key = key_of("ORDERS", "orders-1");
        let one = WebhookEvent::from_instance_change(
            "7-1",
            5,
            &key,
            None,
            Some(&plain_registration(&key)),
            None,
            WebhookEvents::All.into(),
        );
        let many: Vec<WebhookEvent> = one.iter().cycle().take(MAX_TEXT_LINES + 2).cloned().collect();
        let body: Value = serde_json::from_str(&body("shop", &many)).expect("JSON");
        assert_eq!(body["events"][0]["instance"]["document"]["instance"]["instanceId"], "orders-1");
        assert_eq!(body["events"][0]["id"], "7-1");
        assert!(body["text"].as_str().is_some_and(|text| text.ends_with("\n… and 2 more")));
    }

    #[test]
    fn secrets_are_redacted_unless_the_webhook_opts_in() {
        let key = key_of("ORDERS", "orders-1");
        let mut registration = plain_registration(&key);
        registration.instance =
            registration.instance.with_metadata(&Metadata::from_pairs([("user.password", "hunter2")]));
        for include_secrets in [false, true] {
            let subscription = WebhookSubscription { include_secrets, ..WebhookEvents::All.into() };
            let events = WebhookEvent::from_instance_change(
                "7-1",
                5,
                &key,
                None,
                Some(&registration),
                None,
                subscription,
            );
            assert_eq!(body("shop", &events).contains("hunter2"), include_secrets);
        }
    }

    #[test]
    fn names_are_escaped_for_chat() {
        let key = key_of("<B>", "<!channel>\n@all");
        let events = WebhookEvent::from_instance_change(
            "7-1",
            5,
            &key,
            None,
            None,
            Some(0),
            WebhookEvents::All.into(),
        );
        let texts: Vec<&str> = events.iter().map(|event| event.text.as_str()).collect();
        assert_eq!(texts, ["‹B›/‹!channel› ＠all has left", "‹B› has no instance left"]);
        let body: Value = serde_json::from_str(&body("shop", &events)).expect("JSON");
        assert_eq!(body["events"][0]["instance_id"], "<!channel>\n@all", "JSON fields are not escaped");
        assert_eq!(
            escape_for_chat("[pay](http://x) *a* _b_ my_app &commat;channel"),
            "［pay］(http://x) ＊a＊ ＿b＿ my_app ＆commat;channel"
        );
    }

    #[test]
    fn only_plain_commands_remain_code_in_chat() {
        for (next_step, expected) in [
            ("Run `rs-registry get A_` or *b*.", "Run `rs-registry get A_` or ＊b＊."),
            ("`rs-registry a`, `rs-registry b`", "`rs-registry a`, `rs-registry b`"),
            ("Check `rs-registry <!channel>`.", "Check ｀rs-registry ‹!channel›｀."),
            ("Check `x`.", "Check ｀x｀."),
            ("Run `rs-registry get", "Run ｀rs-registry get"),
        ] {
            assert_eq!(escape_except_commands(next_step), expected);
        }
    }

    #[test]
    fn alert_links_to_its_page_only_if_the_dashboard_url_is_known() {
        let root = Some("https://ops.example/r/");
        for (dashboard_url, app, expected) in [
            (root, Some("A-B &<@*"), Some("https://ops.example/r/#app=A-B%20%26%3C%40%2A")),
            (root, None, Some("https://ops.example/r/#alerts")),
            (None, Some("A"), None),
        ] {
            let notification = Notification {
                kind: "outage".to_owned(),
                severity: Severity::Critical,
                labels: app.map(|app| ("application".to_owned(), app.to_owned())).into_iter().collect(),
                since_ms: 0,
                summary: "summary".to_owned(),
                description: String::new(),
                next_step: String::new(),
            };
            let alert = AlertEvent { key: "key".into(), transition: AlertTransition::Resolved, notification };
            let event = WebhookEvent::alert(0, &alert, dashboard_url);
            let data: Value = serde_json::from_str(&event.json).expect("JSON");
            assert_eq!(data["url"].as_str(), expected);
            assert_eq!(event.text.strip_prefix("Resolved: summary "), expected);
        }
    }

    #[test]
    fn batches_are_bounded_and_identified_by_their_events() {
        let event = |id: usize, bytes| WebhookEvent {
            id: id.to_string(),
            at_ms: 0,
            application: None,
            text: String::new(),
            json: " ".repeat(bytes),
        };
        let small: Vec<WebhookEvent> = (0..MAX_BATCH_EVENTS + 5).map(|id| event(id, 10)).collect();
        assert_eq!(batch_len(&small), MAX_BATCH_EVENTS);
        let large: Vec<WebhookEvent> = (0..5).map(|id| event(id, MAX_BATCH_BYTES / 2)).collect();
        assert_eq!(batch_len(&large), 2);
        assert_eq!(batch_len(&[event(0, MAX_BATCH_BYTES + 1)]), 1);
        assert_eq!((request_id(&small[..1]), request_id(&small[..2])), ("0".to_owned(), "0_1".to_owned()));
        assert_ne!(request_id(&small[..4]), request_id(&[0, 1, 3].map(|id| event(id, 10))));
    }
}
