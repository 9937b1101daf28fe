//! Seeded random requests get the same responses from the latest release and the current tree. Set `SEED` for others.

use std::collections::{BTreeMap, BTreeSet};

use rand::prelude::*;
use rs_registry_testkit::users::{PASSWORD, basic, bearer, enable_auth, write_auth_file};
use rs_registry_testkit::{Cluster, Credentials, NodeBinary, Request, Response, env_value};

use crate::versions::document;

const REQUESTS_PER_BASE_PATH: usize = 4000;
/// Each line starts with a path.
const ROUTES: &str = include_str!("../../src/http/routing/expected_routes.txt");
/// The routes that the latest release lacks. Empty this after a release.
const UNRELEASED_ROUTES: &[&str] = &[];

const METHODS: &str = "GET GET GET GET PUT PUT POST POST DELETE HEAD OPTIONS PATCH TRACE PURGE";
const SEGMENTS: &str = "eureka v1 v2 apps delta status api A i . .. ; ;x % %2F %25 %2541 %00 %ff %C5%BC + * \
    hold-1ms hold-1 only-A only-%ff lane-x else-y with-lanes";
const QUERIES: &str = "value=DOWN value=up value=UP&value=x lastDirtyTimestamp=x consistency=x \
    consistency=linearizable app=A app=%00 limit=x exclude=x sign-in=password =&%ff";
const HEADERS: [(&str, &str); 7] = [
    ("Accept", "application/json"),
    ("Accept", "text/html"),
    ("Content-Type", "text/plain"),
    ("Content-Encoding", "br"),
    ("Origin", "https://portal.example"),
    ("Access-Control-Request-Method", "GET"),
    ("X-Netflix-Discovery-Replication", "true"),
];
/// Of the other headers, only the names are compared.
const COMPARED_HEADERS: [&str; 5] = ["allow", "location", "content-type", "www-authenticate", "retry-after"];

#[test]
#[ignore = "needs a released binary; run tests/upgrade/run.sh"]
fn random_requests_get_the_same_responses() {
    let seed = env_value("SEED").unwrap_or(1);
    let mut rng = StdRng::seed_from_u64(seed);
    let paths = paths();
    for base in ["", "/registry", "/eureka"] {
        let dir = tempfile::tempdir().expect("create temp dir");
        let auth_file = dir.path().join("auth.toml");
        write_auth_file(&auth_file, PASSWORD);
        let clusters = [Some(NodeBinary::Released), None].map(|binary| {
            Cluster::start_prepared(1, |specs| {
                let spec = &mut specs[0];
                spec.binary = binary.unwrap_or(spec.binary);
                spec.extra_flags.push(format!("--http-base-path={base}"));
                spec.extra_flags.push("--cors-origins=https://portal.example".to_owned());
                enable_auth(spec, &auth_file);
            })
        });
        let addrs = clusters.each_ref().map(|cluster| cluster.addrs()[0]);
        let mut statuses = BTreeSet::new();
        for index in 0..REQUESTS_PER_BASE_PATH {
            let route = *paths.choose(&mut rng).unwrap();
            let request = match index % 50 {
                0 => document("A", "i").register().with(&basic("writer", PASSWORD)),
                _ => random_request(&mut rng, base, route),
            };
            // A backup's permit is released only after its response, so the next one may get a 503.
            let [released, current] = addrs.map(|addr| request.expect_available(addr));
            let sent = String::from_utf8_lossy(&request.bytes(addrs[1])).into_owned();
            let context = format!("seed {seed}, base path {base:?}:\n{sent}");
            assert_eq!(summary(&current), summary(&released), "{context}");
            if is_rejection(&released) {
                let (old_text, new_text) = (released.text(), current.text());
                let (old_names, new_names) = (split_valid_names(&old_text).1, split_valid_names(&new_text).1);
                assert!(old_names.is_subset(&new_names), "{old_text} became {new_text}; {context}");
            }
            statuses.insert(current.status);
        }
        assert!(statuses.is_superset(&[200, 204, 400, 401, 403, 404, 405, 406, 415].into()), "{statuses:?}");
    }
}

fn paths() -> Vec<&'static str> {
    let paths = ROUTES.lines().filter_map(|line| line.split([' ', ':']).next());
    let released = paths.filter(|path| !UNRELEASED_ROUTES.contains(path));
    // The event stream does not end.
    released.filter(|path| *path != "/api/dashboard/events").collect()
}

/// The parts of a response that depend on neither the time nor the version.
fn summary(response: &Response) -> (u16, BTreeMap<String, &str>, Option<String>) {
    let headers = response.headers().iter().map(|(name, value)| {
        let name = name.to_lowercase();
        let value = if COMPARED_HEADERS.contains(&name.as_str()) { value.as_str() } else { "" };
        (name, value)
    });
    let mut headers: BTreeMap<_, _> = headers.collect();
    // Cookies are offered at a limited rate.
    headers.remove("set-cookie");
    let text = is_rejection(response).then(|| split_valid_names(&response.text()).0.to_owned());
    (response.status, headers, text)
}

fn is_rejection(response: &Response) -> bool {
    response.status >= 400 && response.status != 404
}

/// The error for an unknown parameter or field ends with the valid names, to which a version may add.
/// Returns the text before them, and the names.
fn split_valid_names(text: &str) -> (&str, BTreeSet<&str>) {
    for (error, list_start) in [("unknown parameter", ": use "), ("unknown field", ", expected ")] {
        if let Some((cause, list)) = text.split_once(list_start)
            && cause.contains(error)
        {
            let words = list.split(|character: char| !character.is_alphanumeric() && character != '_');
            return (cause, words.filter(|word| !["", "or"].contains(word)).collect());
        }
    }
    (text, BTreeSet::new())
}

fn random_request(rng: &mut StdRng, base: &str, route: &str) -> Request {
    let base = if rng.random() { base } else { "" };
    let mut path = mutate(rng, &format!("{base}{route}"));
    if rng.random_bool(0.4) {
        path = format!("{path}?{}", pick(rng, QUERIES));
    }
    let method = pick(rng, METHODS);
    let mut request = Request::new(method, &path);
    for (name, value) in HEADERS {
        if rng.random_bool(0.1) {
            request = request.header(name, value);
        }
    }
    if method == "POST" && rng.random_bool(0.8) {
        let instance = document("A", "i").json();
        request = request.json(*[instance.as_str(), "{", "{}", r#"{"key":"x"}"#].choose(rng).unwrap());
    }
    // Wrong passwords are rate limited, so their status would depend on the time.
    request.with(&match rng.random_range(0..10) {
        0 => Credentials::default(),
        1 => Credentials { authorization: Some("Basic !".to_owned()), tls: None },
        2 => bearer(&format!("ci.{PASSWORD}")),
        _ => basic(pick(rng, "reader writer admin admin"), PASSWORD),
    })
}

fn mutate(rng: &mut StdRng, path: &str) -> String {
    let segments = path.split('/').skip(1).map(|segment| match rng.random_range(0..36) {
        0 => format!("//{segment}"),
        1 => format!("/{segment}/"),
        2 => format!("/{segment};a=%ff"),
        3 => format!("/{}", pick(rng, SEGMENTS)),
        4 | 5 => format!("/{segment}/{}", pick(rng, SEGMENTS)),
        6 if !segment.is_empty() => format!("/%{:02x}{}", segment.as_bytes()[0], &segment[1..]),
        7 => "/;v=1".to_owned(),
        _ => format!("/{segment}"),
    });
    segments.collect()
}

fn pick(rng: &mut StdRng, words: &'static str) -> &'static str {
    words.split(' ').choose(rng).unwrap()
}
