//! Requests from humans, scripts and third-party clients. They are accepted if unambiguous, and otherwise
//! rejected with a reason.

use rs_registry_testkit::{Cluster, Document, MetricSamples, Request};
use serde_json::json;

const JSON: &str = "application/json";
const XML: &str = "application/xml";

/// Builds an instance and its registration request, with the body produced by `encode`.
fn encoded_registration(
    id: &str,
    content_type: &str,
    encode: impl FnOnce(&Document) -> Vec<u8>,
) -> (Document, Request) {
    let document = Document::new("SAVED", id);
    let request = Request::post(&document.app_path()).header("Content-Type", content_type);
    let body = encode(&document);
    (document, request.body(body))
}

fn utf_16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn latin_1(text: &str) -> Vec<u8> {
    text.chars().map(|character| u8::try_from(character).expect("Latin-1 character")).collect()
}

fn with_xml_declaration(encoding: &str, document: &Document) -> String {
    format!("<?xml version=\"1.0\" encoding=\"{encoding}\"?>\r\n{}", document.xml())
}

#[test]
fn declared_encodings_are_decoded() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let with_bom = |text: String| format!("\u{feff}{text}");
    for (document, request) in [
        encoded_registration("Köln, declared", XML, |document| {
            latin_1(&with_xml_declaration("ISO-8859-1", document))
        }),
        encoded_registration("Köln, labelled", "application/xml; charset=windows-1252", |document| {
            latin_1(&document.xml())
        }),
        encoded_registration("Łódź, marked", XML, |document| {
            utf_16(&with_bom(with_xml_declaration("UTF-16", document)))
        }),
        encoded_registration("Łódź, from .NET", XML, |document| {
            with_xml_declaration("utf-16", document).into_bytes()
        }),
        encoded_registration("Łódź, from PowerShell", JSON, |document| utf_16(&with_bom(document.json()))),
        encoded_registration("Łódź, labeled", "application/json; charset=utf-16", |document| {
            utf_16(&document.json())
        }),
        encoded_registration("Köln, from a script", "application/json;charset=latin1", |document| {
            latin_1(&document.json())
        }),
    ] {
        let response = request.expect(addr);
        assert_eq!(response.status, 204, "{}: {response:?}", document.id);
        assert_eq!(document.read().expect(addr).value()["instance"]["instanceId"], document.id.as_str());
    }
}

#[test]
fn handwritten_json_is_accepted() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let document = Document::new("SCRIPTS", "i-1")
        .set("status", "up".into())
        .set("metadata", json!([]))
        .set("dataCenterInfo", json!({"name": "MyOwn"}));
    assert_eq!(document.register().expect(addr).status, 204);
    let read = Request::get(&document.path()).header("Accept", "APPLICATION/JSON").expect(addr);
    let instance = &read.value()["instance"];
    assert_eq!(instance["status"], "UP");
    assert_eq!(instance["dataCenterInfo"]["name"], "MyOwn");
    assert_eq!(instance["metadata"], json!({"@class": "java.util.Collections$EmptyMap"}));
}

#[test]
fn rejections_include_a_reason() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let document = Document::new("WHY", "i-1");
    assert_eq!(document.register().expect(addr).status, 204);
    let post = || Request::post(&document.app_path());
    let typed = |content_type| post().header("Content-Type", content_type);
    let with = |name, value| post().json(Document::new("WHY", "i-2").set(name, value).json());
    let unwrapped_instance = json!({
        "instanceId": "i-2", "hostName": "h", "app": "WHY", "ipAddr": "10.2.2.2",
        "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
    });
    for (request, status, reason) in [
        (post().body(document.json()), 415, "missing Content-Type; use application/json"),
        (
            typed("application/x-www-form-urlencoded").body("{}"),
            415,
            "unsupported Content-Type; send JSON as",
        ),
        (typed(JSON).header("Content-Encoding", "br").body("x"), 415, "unsupported Content-Encoding"),
        (
            post().json(unwrapped_instance.to_string()),
            400,
            r#"nor a port; configure the client's JSON mapper"#,
        ),
        (post().json(document.xml()), 400, "body looks like XML but is labeled as JSON"),
        (post().json(latin_1(&Document::new("WHY", "Köln").json())), 400, "line 1 of the body is not UTF-8"),
        (post().json(""), 400, "the body is empty"),
        (with("dataCenterInfo", json!({"name": "Azure"})), 400, "dataCenterInfo name must be MyOwn"),
        (with("port", json!([80])), 400, "is not a port"),
        (with("lastDirtyTimestamp", json!(1_766_167_823_000_000_000_i64)), 400, "use epoch milliseconds"),
        (
            Request::put(&format!("{}/status?value=down", document.path())),
            400,
            "missing or invalid parameter value; expected UP,",
        ),
        (
            Request::put(&format!("{}?lastDirtyTimestamp=x", document.path())),
            400,
            "expected epoch milliseconds",
        ),
    ] {
        let response = request.expect(addr);
        assert_eq!(response.status, status, "{reason}: {response:?}");
        assert!(response.text().contains(reason), "{reason}: {}", response.text());
    }
    assert_eq!(Request::get("/eureka/apps/WHY/i-2").expect(addr).status, 404);
}

/// A Eureka server discards every item of a rejected batch.
#[test]
fn invalid_item_does_not_fail_the_batch() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    assert_eq!(Document::new("BATCH", "good").register().expect(addr).status, 204);
    let renewal =
        |id, dirty| json!({"appName": "BATCH", "id": id, "lastDirtyTimestamp": dirty, "action": "Heartbeat"});
    let nanoseconds = json!(1_766_167_823_000_000_000_i64);
    let items =
        json!([renewal("good", json!(null)), renewal("odd", nanoseconds), null, renewal("new", json!(1))]);
    let batch =
        Request::post("/eureka/peerreplication/batch/").json(json!({"replicationList": items}).to_string());
    let codes = [200, 500, 500, 404].map(|code| json!({"statusCode": code}));
    assert_eq!(batch.expect(addr).value(), json!({"responseList": codes}));
    let samples = MetricSamples::scrape(addr);
    let items =
        |result: &str| samples.value(&format!("rs_registry_replicated_items_total{{result=\"{result}\"}}"));
    assert_eq!((items("done"), items("refused"), items("not_found")), (1.0, 2.0, 1.0));
}
