//! Requests from humans, scripts and third-party clients. They are accepted if unambiguous, and otherwise
//! rejected with a reason.

use rs_registry_testkit::{Cluster, Document, Request, Samples};
use serde_json::json;

const JSON: &str = "application/json";
const XML: &str = "application/xml";

/// Builds an instance and its registration request, with the body produced by `encode`.
fn saved(id: &str, content_type: &str, save: impl FnOnce(&Document) -> Vec<u8>) -> (Document, Request) {
    let document = Document::new("SAVED", id);
    let request = Request::post(&document.app_path()).header("Content-Type", content_type);
    let body = save(&document);
    (document, request.body(body))
}

fn utf_16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn latin_1(text: &str) -> Vec<u8> {
    text.chars().map(|character| u8::try_from(character).expect("Latin-1 character")).collect()
}

fn declared(encoding: &str, document: &Document) -> String {
    format!("<?xml version=\"1.0\" encoding=\"{encoding}\"?>\r\n{}", document.xml())
}

#[test]
fn documents_are_read_in_the_encoding_they_were_saved_in() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let marked = |text: String| format!("\u{feff}{text}");
    for (document, request) in [
        saved("Köln, declared", XML, |document| latin_1(&declared("ISO-8859-1", document))),
        saved("Köln, labelled", "application/xml; charset=windows-1252", |document| {
            latin_1(&document.xml())
        }),
        saved("Łódź, marked", XML, |document| utf_16(&marked(declared("UTF-16", document)))),
        saved("Łódź, from .NET", XML, |document| declared("utf-16", document).into_bytes()),
        saved("Łódź, from PowerShell", JSON, |document| utf_16(&marked(document.json()))),
        saved("Łódź, unmarked", JSON, |document| utf_16(&document.json())),
        saved("Köln, from a script", "application/json;charset=latin1", |document| {
            latin_1(&document.json())
        }),
    ] {
        let response = request.expect(addr);
        assert_eq!(response.status, 204, "{}: {response:?}", document.id);
        assert_eq!(document.read().expect(addr).value()["instance"]["instanceId"], document.id.as_str());
    }
}

#[test]
fn json_as_scripts_write_it_is_accepted() {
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
fn refusals_give_their_reason() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let document = Document::new("WHY", "i-1");
    assert_eq!(document.register().expect(addr).status, 204);
    let post = || Request::post(&document.app_path());
    let typed = |content_type| post().header("Content-Type", content_type);
    let with = |name, value| post().json(Document::new("WHY", "i-2").set(name, value).json());
    let of_a_plain_mapper = json!({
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
            post().json(of_a_plain_mapper.to_string()),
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
fn an_odd_item_of_a_batch_fails_alone() {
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
    let counted = Samples::scrape(addr);
    let items =
        |result: &str| counted.value(&format!("rs_registry_replicated_items_total{{result=\"{result}\"}}"));
    assert_eq!((items("done"), items("refused"), items("not_found")), (1.0, 2.0, 1.0));
}
