//! JSON registrations and batches.

use rs_registry_core::eureka::{RequestFormat, decode_batch, decode_document};

use super::{InputShape, MAX_BODY_BYTES, fill_to};

/// An unclosed instance with all required members, to which more can be appended.
const INSTANCE_PREFIX: &str = r#"{"instance":{"app":"a","hostName":"h","ipAddr":"i","dataCenterInfo":{"@class":"com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo","name":"MyOwn"}"#;
const INSTANCE_SUFFIX: &str = "}}";

pub fn shapes() -> Vec<InputShape> {
    [documents(), malformed(), batches()].into_iter().flatten().collect()
}

fn document(name: &'static str, input: fn(usize) -> Vec<u8>) -> InputShape {
    let parse = |input: &[u8]| {
        let Ok(document) = decode_document(RequestFormat::Json, input) else { return false };
        document.into_registration("a").is_ok()
    };
    InputShape { name, max_bytes: MAX_BODY_BYTES, input, parse, accepted: true }
}

fn documents() -> Vec<InputShape> {
    vec![
        document("JSON: unknown members", |n| {
            fill_to(n, INSTANCE_PREFIX, |i| format!(",\"k{i}\":1"), INSTANCE_SUFFIX)
        }),
        document("JSON: unknown empty objects", |n| {
            fill_to(n, INSTANCE_PREFIX, |_| ",\"k\":{}".to_owned(), INSTANCE_SUFFIX)
        }),
        document("JSON: a text repeated", |n| {
            fill_to(n, INSTANCE_PREFIX, |_| ",\"vipAddress\":\"v\"".to_owned(), INSTANCE_SUFFIX)
        }),
        document("JSON: ports repeated", |n| {
            fill_to(n, INSTANCE_PREFIX, |_| ",\"port\":{\"$\":1}".to_owned(), INSTANCE_SUFFIX)
        }),
        document("JSON: leases repeated", |n| {
            fill_to(
                n,
                INSTANCE_PREFIX,
                |_| ",\"leaseInfo\":{\"durationInSecs\":1}".to_owned(),
                INSTANCE_SUFFIX,
            )
        }),
        document("JSON: data centers repeated", |n| {
            let class = "com.netflix.appinfo.AmazonInfo";
            let one =
                |i| format!(",\"dataCenterInfo\":{{\"@class\":\"{class}\",\"metadata\":{{\"k{i}\":\"\"}}}}");
            fill_to(n, INSTANCE_PREFIX, one, INSTANCE_SUFFIX)
        }),
        document("JSON: metadata repeated", |n| {
            fill_to(n, INSTANCE_PREFIX, |_| ",\"metadata\":{\"k\":\"v\"}".to_owned(), INSTANCE_SUFFIX)
        }),
        document("JSON: metadata of many names", |n| metadata(n, |i| format!(",\"{i:x}\":1"))),
        document("JSON: metadata of one name", |n| metadata(n, |i| format!(",\"k\":{}", i % 10))),
        document("JSON: metadata of one escaped name", |n| metadata(n, |_| ",\"\\u006b\":0".to_owned())),
        document("JSON: metadata of @class", |n| metadata(n, |_| ",\"@class\":\"\"".to_owned())),
        document("JSON: metadata of names of codes", |n| {
            metadata(n, |i| format!(",\"{i}{}\":1", "_ ".repeat(120)))
        }),
        document("JSON: metadata nested", |n| {
            fill_to(
                n,
                &format!("{INSTANCE_PREFIX},\"metadata\":{{\"k\":["),
                |_| "[{\"a\":[]}],".to_owned(),
                "[]]}}}",
            )
        }),
        document("JSON: nested and wide", |n| {
            fill_to(
                n,
                INSTANCE_PREFIX,
                |_| format!(",\"k\":{}{}", "[".repeat(29), "]".repeat(29)),
                INSTANCE_SUFFIX,
            )
        }),
        document("JSON: a long text", |n| text(n, "x")),
        document("JSON: a text of escapes", |n| text(n, "\\u0061")),
        document("JSON: a text of pairs of surrogates", |n| text(n, "\\ud83d\\ude00")),
        document("JSON: a text of backslashes", |n| text(n, "\\\\")),
        document("JSON: a text of brackets", |n| text(n, "[{")),
        document("JSON: a text of capitals that grow", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX},\"appGroupName\":\""), |_| "ΐ".to_owned(), "\"}}")
        }),
        document("JSON: space", |n| fill_to(n, INSTANCE_PREFIX, |_| " \n".to_owned(), INSTANCE_SUFFIX)),
        document("JSON: what follows", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX}{INSTANCE_SUFFIX}"), |_| "{".to_owned(), "")
        }),
        document("JSON: a long number", |n| number(n, "", "9", "")),
        document("JSON: a long fraction", |n| number(n, "0.", "0", "1")),
        document("JSON: a long exponent", |n| number(n, "1e", "9", "")),
        document("JSON: an id among the metadata", |n| {
            fill_to(
                n,
                &format!("{INSTANCE_PREFIX},\"metadata\":{{\"instanceId\":\"x\""),
                |i| format!(",\"{i}\":0"),
                "}}}",
            )
        }),
    ]
}

fn malformed() -> Vec<InputShape> {
    let shape = |name, input| InputShape { accepted: false, ..document(name, input) };
    vec![
        shape("JSON: brackets", |n| vec![b'['; n]),
        shape("JSON: braces", |n| fill_to(n, "", |_| "{\"a\":".to_owned(), "")),
        shape("JSON: braces at last", |n| fill_to(n, INSTANCE_PREFIX, |_| ",\"k\":{}".to_owned(), "")),
        shape("JSON: an open text", |n| fill_to(n, INSTANCE_PREFIX, |_| "x".to_owned(), "")),
        shape("JSON: an open escape", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX},\""), |_| "\\\\".to_owned(), "\\")
        }),
        shape("JSON: a bad escape at the end", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX},\""), |_| "x".to_owned(), "\\x\":1}}")
        }),
        shape("JSON: a bad value at the end", |n| {
            fill_to(n, INSTANCE_PREFIX, |i| format!(",\"k{i}\":1"), ",\"port\":[]}}")
        }),
        shape("JSON: commas", |n| fill_to(n, INSTANCE_PREFIX, |_| ",".to_owned(), INSTANCE_SUFFIX)),
        shape("JSON: quotes", |n| vec![b'"'; n]),
        shape("JSON: minus signs", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX},\"port\":"), |_| "-".to_owned(), INSTANCE_SUFFIX)
        }),
        shape("JSON: a metadata name of codes", |n| {
            fill_to(n, &format!("{INSTANCE_PREFIX},\"metadata\":{{\""), |_| "_ ".to_owned(), "\":1}}}")
        }),
        shape("JSON: a name of 1 MiB", |n| fill_to(n, r#"{"instance":{"app":""#, |_| "ß".to_owned(), "\"}}")),
    ]
}

fn batches() -> Vec<InputShape> {
    let shape = |name, accepted, input: fn(usize) -> Vec<u8>| {
        let parse = |input: &[u8]| decode_batch(input).is_ok();
        InputShape { name, max_bytes: MAX_BODY_BYTES, input, parse, accepted }
    };
    const BATCH_PREFIX: &str = r#"{"replicationList":[{"instanceInfo":{"app":"a""#;
    vec![
        shape("batch: items", true, |n| {
            batch_of(
                n,
                r#"{"id":"a","appName":"b","action":"Heartbeat","status":"UP","overriddenStatus":"UNKNOWN","lastDirtyTimestamp":1700000000000}"#,
            )
        }),
        shape("batch: instances that fail", true, |n| {
            batch_of(
                n,
                &format!("{{\"instanceInfo\":{{\"app\":\"a\",\"port\":[],\"x\":[{}1]}}}}", "{},".repeat(40)),
            )
        }),
        shape("batch: too many items", false, |n| batch_of(n, "{}")),
        shape("batch: one instance over and over", true, |n| {
            fill_to(
                n,
                r#"{"replicationList":[{"id":"i""#,
                |_| r#","instanceInfo":{"app":"a"}"#.to_owned(),
                "}]}",
            )
        }),
        shape("batch: an instance of many members", true, |n| {
            fill_to(n, BATCH_PREFIX, |i| format!(",\"k{i}\":1"), "}}]}")
        }),
        shape("batch: lists over and over", true, |n| {
            fill_to(n, r#"{"replicationList":[]"#, |_| r#","replicationList":[{}]"#.to_owned(), "}")
        }),
        shape("batch: a bad last item", true, |n| {
            fill_to(
                n,
                r#"{"replicationList":[{}"#,
                |_| format!(",{{\"id\":\"{}\"}}", "x".repeat(200)),
                ",{\"id\":[]}]}",
            )
        }),
        shape("batch: a long status", true, |n| {
            fill_to(n, r#"{"replicationList":[{"status":""#, |_| "UP".to_owned(), "\"}]}")
        }),
    ]
}

/// A batch with as many copies of `item` as fit in `length` bytes.
fn batch_of(length: usize, item: &str) -> Vec<u8> {
    fill_to(length, &format!("{{\"replicationList\":[{item}"), |_| format!(",{item}"), "]}")
}

fn metadata(length: usize, pair: fn(usize) -> String) -> Vec<u8> {
    fill_to(length, &format!("{INSTANCE_PREFIX},\"metadata\":{{\"first\":\"\""), pair, "}}}")
}

fn text(length: usize, piece: &str) -> Vec<u8> {
    fill_to(length, &format!("{INSTANCE_PREFIX},\"homePageUrl\":\""), |_| piece.to_owned(), "\"}}")
}

fn number(length: usize, before: &str, digit: &str, after: &str) -> Vec<u8> {
    fill_to(
        length,
        &format!("{INSTANCE_PREFIX},\"countryId\":{before}"),
        |_| digit.to_owned(),
        &format!("{after}}}}}"),
    )
}
