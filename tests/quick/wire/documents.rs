//! Malicious documents are rejected quickly and never stored.

use rs_registry_testkit::{Cluster, Document, Request, applications};

const UNREADABLE_XML: &str = "<error><message>cannot parse request body</message><reason>";
const UNREADABLE_JSON: &str = r#"{"error": "cannot parse request body", "reason": "#;
/// Upper bound on the error response, regardless of the size of the rejected input.
const MAX_RESPONSE_BYTES: usize = 2_000;

#[test]
fn pathological_xml_is_rejected() {
    let valid = Document::new("HOSTILE", "i-1").xml();
    let with_doctype = |doctype: &str, id: &str| format!("{doctype}{}", valid.replace("i-1", id));
    let bodies = [
        ("a DTD", with_doctype("<!DOCTYPE instance>", "i-1")),
        ("an entity", with_doctype(r#"<!DOCTYPE instance [<!ENTITY e "i-1">]>"#, "&e;")),
        ("an entity bomb", with_doctype(&entity_bomb(), "&e9;")),
        ("a file", with_doctype(r#"<!DOCTYPE i [<!ENTITY e SYSTEM "file:///etc/hostname">]>"#, "&e;")),
        ("an undeclared entity", valid.replace("i-1", "&nope;")),
        ("1,000 levels", nested_xml(&valid, 1_000)),
        ("50,000 levels", nested_xml(&valid, 50_000)),
        ("a document without an end", valid[..valid.len() - 4].to_owned()),
        ("crossed elements", valid.replace("</app>", "</apps>")),
        ("an end tag of 100,000 characters", valid.replace("</app>", &format!("</{}>", "x".repeat(100_000)))),
        ("bytes after the document", format!("{valid}<instance/>")),
    ];
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    for (case, body) in bodies {
        let response = Request::post("/eureka/apps/HOSTILE").xml(body).expect(addr);
        assert_eq!(response.status, 400, "{case}: {response:?}");
        assert!(response.text().starts_with(UNREADABLE_XML), "{case}: {response:?}");
        assert!(response.body.len() < MAX_RESPONSE_BYTES, "{case}");
    }
    assert_eq!(applications(addr).len(), 0);
}

#[test]
fn pathological_json_is_rejected() {
    let deep = |open: &str, close: &str, levels: usize| {
        let value = format!("{}1{}", open.repeat(levels), close.repeat(levels));
        Document::new("HOSTILE", "i-1").json().replace(r#""UP""#, &value)
    };
    let bodies = [
        ("1,000 lists in a list", deep("[", "]", 1_000)),
        ("100,000 lists in a list", deep("[", "]", 100_000)),
        ("1,000 objects in an object", deep(r#"{"a":"#, "}", 1_000)),
        ("lists without an end", "[".repeat(100_000)),
        ("half a surrogate pair", Document::new("HOSTILE", "i-1").json().replace("i-1", "\\ud800")),
        ("a lone quote", "\"".to_owned()),
    ];
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    for (case, body) in bodies {
        let response = Request::post("/eureka/apps/HOSTILE").json(body).expect(addr);
        assert_eq!(response.status, 400, "{case}: {response:?}");
        assert!(response.text().starts_with(UNREADABLE_JSON), "{case}: {response:?}");
        assert!(response.body.len() < MAX_RESPONSE_BYTES, "{case}");
    }
    assert_eq!(applications(addr).len(), 0);
}

/// A "billion laughs" document: ten entities, each ten times the one before, expand to ten billion characters.
fn entity_bomb() -> String {
    let mut doctype = String::from(r#"<!DOCTYPE instance [<!ENTITY e0 "lol">"#);
    for level in 1..10 {
        let inner = format!("&e{};", level - 1).repeat(10);
        doctype.push_str(&format!("<!ENTITY e{level} \"{inner}\">"));
    }
    doctype + "]>"
}

/// Adds an unknown element, nested `levels` deep, to a valid document. A flat one would be ignored.
fn nested_xml(valid: &str, levels: usize) -> String {
    let nested = format!("{}{}</instance>", "<x>".repeat(levels), "</x>".repeat(levels));
    valid.replace("</instance>", &nested)
}
