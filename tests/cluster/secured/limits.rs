//! Per-client rate limits and the concurrency limit.

use std::time::Duration;

use rs_registry_testkit::users::{PASSWORD, basic, node};
use rs_registry_testkit::{Cluster, Connection, Document, Request, until};

#[test]
fn a_client_over_its_rate_gets_429_and_probes_do_not() {
    let cluster = Cluster::start_with(1, &["--client-requests-per-second", "1", "--client-burst", "5"]);
    let addr = cluster.addrs()[0];
    let answers: Vec<_> = (0..12).map(|_| Request::get("/eureka/apps").expect(addr)).collect();
    let refused: Vec<_> = answers.iter().filter(|answer| answer.status == 429).collect();
    assert!((1..=7).contains(&refused.len()), "{} of 12 were rejected", refused.len());
    assert!(refused.iter().all(|answer| answer.header("retry-after") == Some("1")));
    assert!(answers.iter().all(|answer| [200, 429].contains(&answer.status)));
    for _ in 0..12 {
        assert_eq!(Request::get("/readyz").expect(addr).status, 200);
    }
}

#[test]
fn requests_over_the_limit_of_concurrent_ones_are_refused_at_once() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let cluster = node(&dir.path().join("auth.toml"), &["--max-requests-in-flight", "1"]);
    let spec = &cluster.nodes[0].spec;
    let writer = basic("writer", PASSWORD);
    let document = Document::new("FULL", "i-1");
    assert_eq!(document.register().with(&writer).expect(spec.http).status, 204);
    // A request with an incomplete body stays in flight until it times out.
    let mut bytes = document.register().with(&writer).bytes(spec.http);
    bytes.truncate(bytes.len() - 1);
    let mut unfinished = Connection::open(spec.http, Duration::from_secs(10)).expect("connect");
    unfinished.send(&bytes).expect("send partial request");
    let refused = until("the node sheds load", || match document.renew().with(&writer).expect(spec.http) {
        answer if answer.status == 503 => Ok(answer),
        answer => Err(answer.status.to_string()),
    });
    assert_eq!(refused.header("retry-after"), Some("1"));
    assert_eq!(Request::get("/livez").expect(spec.http).status, 200);
    unfinished.send(b"}").expect("send last byte");
    assert_eq!(unfinished.receive("POST").expect("response").status, 204);
    assert_eq!(document.renew().with(&writer).expect(spec.http).status, 200);
}
