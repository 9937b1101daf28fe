//! Paths, queries and headers.

use axum::http::Method;
use rs_registry::http::{QueryParameters, resolve_route};
use rs_registry_core::eureka::{accepts_gzip, request_format, response_format};

use super::{InputShape, fill_to};

/// The size limit for a request head.
const MAX_HEAD_BYTES: usize = 128 << 10;
/// A URI must be shorter than 64 KiB.
const MAX_PATH_BYTES: usize = 63 << 10;

pub fn shapes() -> Vec<InputShape> {
    [paths(), queries(), headers()].into_iter().flatten().collect()
}

fn paths() -> Vec<InputShape> {
    // Builds the router, whose memory is not part of any request.
    resolve_route(&Method::GET, "/");
    let shape = |name, accepted, input: fn(usize) -> Vec<u8>| {
        let parse = |input: &[u8]| {
            let path = str::from_utf8(input).expect("generated paths are UTF-8");
            resolve_route(&Method::GET, path).is_some()
        };
        InputShape { name, max_bytes: MAX_PATH_BYTES, input, parse, accepted }
    };
    const INSTANCE_PATH_PREFIX: &str = "/eureka/apps/a/";
    vec![
        shape("path: an encoded name", true, |n| fill_to(n, INSTANCE_PATH_PREFIX, |_| "%41".to_owned(), "")),
        shape("path: percent signs", true, |n| fill_to(n, INSTANCE_PATH_PREFIX, |_| "%".to_owned(), "")),
        shape("path: slashes", true, |n| fill_to(n, "/eureka/apps", |_| "/".to_owned(), "")),
        shape("path: segments", false, |n| fill_to(n, INSTANCE_PATH_PREFIX, |_| "/a".to_owned(), "")),
        shape("path: matrix parameters", true, |n| {
            fill_to(n, INSTANCE_PATH_PREFIX, |i| format!(";a{i}=b"), "")
        }),
        shape("path: bytes that are no text", false, |n| {
            fill_to(n, INSTANCE_PATH_PREFIX, |_| "%ff".to_owned(), "")
        }),
    ]
}

fn queries() -> Vec<InputShape> {
    let shape = |name, input: fn(usize) -> Vec<u8>| {
        let parse = |input: &[u8]| {
            let parameters = QueryParameters::new(str::from_utf8(input).ok());
            parameters.first("value").is_some() || parameters.pairs().count() > 0
        };
        InputShape { name, max_bytes: MAX_HEAD_BYTES, input, parse, accepted: true }
    };
    vec![
        shape("query: pairs", |n| fill_to(n, "", |i| format!("k{i}=v&"), "")),
        shape("query: one name", |n| fill_to(n, "", |_| "k=v&".to_owned(), "")),
        shape("query: nothing but signs", |n| fill_to(n, "a", |_| "&=".to_owned(), "")),
        shape("query: an encoded value", |n| fill_to(n, "value=", |_| "%41+".to_owned(), "")),
        shape("query: bytes that are no text", |n| fill_to(n, "value=", |_| "%ff%".to_owned(), "")),
    ]
}

fn headers() -> Vec<InputShape> {
    let shape = |name, accepted, input: fn(usize) -> Vec<u8>| {
        let parse = |input: &[u8]| {
            let value = str::from_utf8(input).ok();
            let _ = (request_format(value), accepts_gzip(value));
            response_format(value, value).is_ok()
        };
        InputShape { name, max_bytes: MAX_HEAD_BYTES, input, parse, accepted }
    };
    vec![
        shape("header: media ranges", false, |n| fill_to(n, "", |_| "a/b;q=1,".to_owned(), "")),
        shape("header: commas", true, |n| fill_to(n, "", |_| ", ".to_owned(), "")),
        shape("header: parameters", true, |n| fill_to(n, "*/*", |_| ";a=b".to_owned(), "")),
        shape("header: slashes", false, |n| fill_to(n, "", |_| "/".to_owned(), "")),
    ]
}
