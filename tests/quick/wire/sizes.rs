//! Size limits: an oversized body or instance gets a 413 and has no effect.

use std::io::Write;
use std::net::SocketAddr;

use flate2::Compression;
use flate2::write::GzEncoder;
use rs_registry_testkit::{Cluster, Document, Request, applications, until};
use serde_json::{Value, json};

use super::bodies::{chunked, gzip};

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

#[test]
fn body_over_1_mib_is_rejected_with_any_framing() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let document = padded("big", MIB);
    let text = document.json().into_bytes();
    let post = || Request::post(&document.app_path()).header("Content-Type", "application/json");
    let framed = [
        ("with a length", post().body(text.clone())),
        ("with a length of 10 GB that never comes", post().header("Content-Length", "10000000000")),
        ("in chunks", post().header("Transfer-Encoding", "chunked").body(chunked(&text, 64 * KIB))),
        ("compressed", post().header("Content-Encoding", "gzip").body(gzip(&text))),
        ("as a bomb", post().header("Content-Encoding", "gzip").body(gzip_bomb(64 * MIB))),
    ];
    for (case, request) in framed {
        assert_too_large(&request, addr, case);
    }
    let batch = json!({"replicationList": [], "pad": "x".repeat(MIB)}).to_string();
    assert_too_large(&Request::post("/eureka/peerreplication/batch/").json(batch), addr, "a batch");
    assert_eq!(applications(addr).len(), 0);
}

/// Repeats one deflate block, because a debug build takes most of a minute to compress this much. The stream has no
/// trailer, so a server that read it to the end would respond 400.
fn gzip_bomb(expanded_bytes: usize) -> Vec<u8> {
    let spaces = [b' '; 64 * KIB];
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let mut append_block = || {
        encoder.write_all(&spaces).and_then(|()| encoder.flush()).expect("compress");
        encoder.get_ref().clone()
    };
    let header_and_first_block = append_block();
    let block = append_block().split_off(header_and_first_block.len());
    let bomb = [header_and_first_block, block.repeat(expanded_bytes / spaces.len() - 1)].concat();
    assert!(bomb.len() < MIB, "only the expanded size may exceed the limit");
    bomb
}

/// Small responses are rendered inline and large ones on another thread. The results must be the same.
#[test]
fn applications_of_any_size_are_returned_in_full() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let mut registered = 0;
    for size in [1, 32, 33, 100] {
        for number in registered..size {
            let document =
                Document::new("GROWING", &format!("i-{number:03}")).set("vipAddress", "grows".into());
            assert_eq!(document.register().expect(addr).status, 204);
        }
        registered = size;
        let read = |path: &str| {
            let result = Request::get(path).accept_json().expect(addr);
            assert_eq!(result.status, 200, "{path}");
            result.value()
        };
        let instances = |app: &Value| app["instance"].as_array().map_or(0, Vec::len);
        assert_eq!(instances(&read("/eureka/apps/growing")["application"]), size);
        let vip = read("/eureka/vips/grows");
        assert_eq!(instances(&vip["applications"]["application"][0]), size);
        assert_eq!(vip["applications"]["apps__hashcode"], format!("UP_{size}_"));
    }
    assert_eq!(Request::get("/eureka/apps/nosuch").expect(addr).status, 404);
}

#[test]
fn body_just_under_1_mib_is_accepted() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let document = Document::new("SIZES", "roomy");
    let mut text = document.json().into_bytes();
    text.resize(MIB - 1, b' ');
    let response = Request::post(&document.app_path()).json(text).expect(addr);
    assert_eq!(response.status, 204);
    assert_eq!(document.read().expect(addr).status, 200);
}

#[test]
fn body_limit_can_be_raised_to_8_mib() {
    let cluster = Cluster::start_with(1, &["--max-body-bytes", &(8 * MIB).to_string()]);
    let addr = cluster.addrs()[0];
    for format in ["json", "xml", "batch"] {
        let document = Document::new("SIZES", format);
        let sized = |text: String| format!("{text}{}", " ".repeat(8 * MIB - text.len()));
        let (request, status) = match format {
            "json" => (Request::post(&document.app_path()).json(sized(document.json())), 204),
            "xml" => (Request::post(&document.app_path()).xml(sized(document.xml())), 204),
            _ => {
                let batch = sized(json!({"replicationList": []}).to_string());
                (Request::post("/eureka/peerreplication/batch/").json(batch), 200)
            }
        };
        assert_eq!(request.expect(addr).status, status, "{format}");
    }
    let over = vec![b' '; 8 * MIB + 1];
    assert_too_large(&Request::post("/eureka/apps/SIZES").json(over), addr, "a byte more");
}

#[test]
fn instance_over_64_kib_is_rejected() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let small = padded("small", 60 * KIB);
    assert_eq!(small.register().expect(addr).status, 204);
    let large = padded("large", 66 * KIB);
    assert_too_large(&large.register(), addr, "66 KiB in JSON");
    assert_eq!(large.read().expect(addr).status, 404);
}

#[test]
fn metadata_does_not_grow_an_instance_over_64_kib() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let document = padded("full", 60 * KIB);
    assert_eq!(document.register().expect(addr).status, 204);
    let before = document.read().expect(addr).value();
    let more = format!("{}/metadata?more={}", document.path(), "y".repeat(6 * KIB));
    assert_too_large(&Request::put(&more), addr, "metadata");
    assert_eq!(document.read().expect(addr).value(), before);
}

/// The request is 640 KB, but an unbounded response would be 480 MB.
#[test]
fn batch_response_size_is_bounded() {
    const ITEMS: usize = 8_000;
    let cluster = Cluster::start(3);
    let document = padded("stored", 60 * KIB).set("lastDirtyTimestamp", json!(1_700_000_000_000_i64));
    assert_eq!(document.register().expect_available(cluster.addrs()[0]).status, 204);
    let stale = json!({"appName": "SIZES", "id": "stored", "action": "Heartbeat", "lastDirtyTimestamp": 1});
    let batch = json!({"replicationList": vec![stale; ITEMS]}).to_string();
    for addr in cluster.addrs() {
        let post = Request::post("/eureka/peerreplication/batch/").json(batch.clone());
        let result = until("the batch succeeds", || match post.expect(addr) {
            response if response.status == 200 => Ok(response.value()),
            response => Err(format!("{} at {addr}", response.status)),
        });
        let items = result["responseList"].as_array().unwrap_or_else(|| panic!("no list at {addr}"));
        assert_eq!(items.len(), ITEMS);
        assert!(items.iter().all(|item| item["statusCode"] == 409), "at {addr}");
        let stored = |item: &&Value| item["responseEntity"]["instanceId"] == "stored";
        let with_document = items.iter().take_while(stored).count();
        assert_eq!(
            items.iter().filter(stored).count(),
            with_document,
            "documents should come first, at {addr}"
        );
        assert!((1..100).contains(&with_document), "{with_document} documents at {addr}");
    }
}

/// Java's XML parsers reject longer element names, which would make the entire registry unreadable.
#[test]
fn metadata_key_over_1000_xml_characters_is_rejected() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let named = |id: &str, name: &str| Document::new("SIZES", id).set("metadata", json!({name: "v"}));
    let (max_length_key, too_long) = ("x".repeat(1000), format!("{}:", "x".repeat(995)));
    let document = named("longest", &max_length_key);
    assert_eq!(document.register().expect(addr).status, 204);
    let before = applications(addr);
    let text = "metadata key is 1001 characters long when encoded as an XML element name; the limit is 1000";
    for request in [
        named("long", &too_long).register(),
        Request::put(&format!("{}/metadata?{too_long}=v", document.path())),
    ] {
        let response = request.expect(addr);
        assert_eq!((response.status, response.text().as_str()), (400, text), "{request:?}");
    }
    let instance: Value = serde_json::from_str(&named("long", &too_long).json()).expect("valid JSON");
    let item =
        json!({"appName": "SIZES", "id": "long", "action": "Register", "instanceInfo": instance["instance"]});
    let batch = json!({"replicationList": [item]}).to_string();
    let response = Request::post("/eureka/peerreplication/batch/").json(batch).expect(addr);
    assert_eq!(response.text(), r#"{"responseList":[{"statusCode":200}]}"#, "rejected items return 200");
    assert_eq!(applications(addr), before);
}

fn padded(id: &str, bytes: usize) -> Document {
    Document::new("SIZES", id).set("metadata", json!({"pad": "x".repeat(bytes)}))
}

fn assert_too_large(request: &Request, addr: SocketAddr, case: &str) {
    let response = request.expect(addr);
    assert_eq!(response.status, 413, "{case}: {response:?}");
    assert!(response.text().starts_with("request too large: "), "{case}: {response:?}");
}
