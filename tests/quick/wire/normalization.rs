//! Tests for the response normalization that [`replay`](super::replay) and `tests/system/differential` rely on.

use rs_registry_testkit::normalize::*;
use serde_json::{Value, json};

fn normalized(content_type: &str, body: &str) -> Value {
    let parts = ResponseParts {
        status: 200,
        content_type: Some(content_type),
        content_encoding: None,
        body: body.as_bytes(),
    };
    normalize(&parts, &RequestContext { path: "/eureka/apps", at_ms: 1_795_347_391_000 })
}

#[test]
fn order_and_whitespace_are_ignored() {
    let one = r#"{"application":{"name":"A","instance":[{"instanceId":"x"},{"instanceId":"y"}]}}"#;
    let two = r#"{"application":{"instance":[{"instanceId":"y"}, {"instanceId":"x"}],"name":"A"}}"#;
    assert_eq!(normalized("application/json", one), normalized("application/json;charset=UTF-8", two));
    let one = "<application><name>A</name><instance><hostName>h</hostName></instance></application>";
    let two =
        "<application>\n  <instance>\n <hostName>h</hostName></instance>\n<name>A</name>\n</application>";
    assert_eq!(normalized("application/xml", one), normalized("application/xml", two));
}

#[test]
fn removed_instance_before_live_one_is_flagged() {
    let is_flagged = |actions: [&str; 2]| {
        let [first, second] = actions.map(|action| format!(r#""actionType":"{action}""#));
        let instances = format!(r#"[{{"instanceId":"x",{first}}},{{"instanceId":"y",{second}}}]"#);
        let tree =
            normalized("application/json", &format!(r#"{{"application":{{"instance":{instances}}}}}"#));
        tree["body"]["application"][REMOVED_FIRST] == true
    };
    assert!(is_flagged(["DELETED", "ADDED"]));
    assert!(
        !is_flagged(["ADDED", "DELETED"])
            && !is_flagged(["DELETED", "DELETED"])
            && !is_flagged(["MODIFIED", "ADDED"])
    );
}

#[test]
fn an_instance_listed_twice_differs_from_one_listed_once() {
    let once = r#"{"instance":[{"instanceId":"x"}]}"#;
    let twice = r#"{"instance":[{"instanceId":"x"},{"instanceId":"x"}]}"#;
    assert_ne!(normalized("application/json", once), normalized("application/json", twice));
}

#[test]
fn only_server_clock_timestamps_are_masked() {
    let at = |field: &str| normalized("application/json", &format!("{{{field}}}"))["body"].clone();
    assert_eq!(at(r#""evictionTimestamp":0"#), json!({"evictionTimestamp": 0}));
    assert_eq!(at(r#""lastDirtyTimestamp":"1700000000000""#), json!({"lastDirtyTimestamp": "1700000000000"}));
    assert_eq!(at(r#""lastDirtyTimestamp":"1795347390999""#), json!({"lastDirtyTimestamp": CLOCK}));
    assert_eq!(
        at(r#""registrationTimestamp":1795347390999"#),
        json!({"registrationTimestamp": "number <clock>"})
    );
    assert_eq!(
        at(r#""lastRenewalTimestamp":1795347481000"#),
        json!({"lastRenewalTimestamp": "number <later>"})
    );
}

#[test]
fn text_and_types_are_preserved() {
    assert_ne!(normalized("application/json", r#"{"n":5}"#), normalized("application/json", r#"{"n":"5"}"#));
    assert_ne!(normalized("application/xml", "<a>x </a>"), normalized("application/xml", "<a>x</a>"));
    assert_eq!(normalized("application/xml", "<a>&lt;&#xe9;</a>")["body"], json!({"a": "<é"}));
    assert_eq!(
        normalized("application/xml", r#"<p enabled="true">80</p>"#)["body"],
        json!({"p": {"@enabled": "true", "$": "80"}})
    );
    assert_eq!(normalized("application/xml", "<a/>"), normalized("application/xml", "<a></a>"));
}

#[test]
fn reason_text_is_masked_but_presence_is_preserved() {
    let error_body = |media_type: &str, text: &str| body(400, media_type, text.as_bytes());
    assert_eq!(error_body("text/plain", "no time"), REASON);
    assert_eq!(error_body("text/plain", ""), "");
    let json =
        |reason: &str| error_body("application/json", &format!(r#"{{"error": "x", "reason": "{reason}"}}"#));
    assert_eq!(json("one"), json("another"));
    assert_ne!(json("one"), json(""));
    let xml =
        |reason: &str| error_body("application/xml", &format!("<error><reason>{reason}</reason></error>"));
    assert_eq!(xml("one"), xml("another"));
    assert_ne!(xml("one"), xml(""));
}

#[test]
fn malformed_body_stays_a_string() {
    for text in ["<a><>7</></a>", "<a>", "<a></b>", "<a/><b/>", "hello"] {
        assert_eq!(normalized("application/xml", text)["body"], Value::String(text.to_owned()));
    }
}
