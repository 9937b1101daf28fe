//! Per-client rate limits and the concurrency limit.

use std::time::Duration;

use rs_registry_testkit::users::{PASSWORD, basic, start_node_with_auth};
use rs_registry_testkit::{Cluster, Connection, Document, Request, until};

#[test]
fn rate_limit_returns_429_and_exempts_probes() {
    let cluster = Cluster::start_with(1, &["--client-requests-per-second", "1", "--client-burst", "5"]);
    let addr = cluster.addrs()[0];
    let responses: Vec<_> = (0..12).map(|_| Request::get("/eureka/apps").expect(addr)).collect();
    let rejected: Vec<_> = responses.iter().filter(|response| response.status == 429).collect();
    assert!((1..=7).contains(&rejected.len()), "{} of 12 were rejected", rejected.len());
    assert!(rejected.iter().all(|response| response.header("retry-after") == Some("1")));
    assert!(responses.iter().all(|response| [200, 429].contains(&response.status)));
    for _ in 0..12 {
        assert_eq!(Request::get("/readyz").expect(addr).status, 200);
    }
}

#[test]
fn requests_over_concurrency_limit_are_rejected_immediately() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let cluster = start_node_with_auth(&dir.path().join("auth.toml"), &["--max-requests-in-flight", "1"]);
    let spec = &cluster.nodes[0].spec;
    let writer = basic("writer", PASSWORD);
    let document = Document::new("FULL", "i-1");
    assert_eq!(document.register().with(&writer).expect(spec.http).status, 204);
    // A request with an incomplete body stays in flight until it times out.
    let mut bytes = document.register().with(&writer).bytes(spec.http);
    bytes.truncate(bytes.len() - 1);
    let mut unfinished = Connection::open(spec.http, Duration::from_secs(10)).expect("connect");
    unfinished.send(&bytes).expect("send partial request");
    let rejected = until("the node sheds load", || match document.renew().with(&writer).expect(spec.http) {
        response if response.status == 503 => Ok(response),
        response => Err(response.status.to_string()),
    });
    assert_eq!(rejected.header("retry-after"), Some("1"));
    assert_eq!(Request::get("/livez").expect(spec.http).status, 200);
    unfinished.send(b"}").expect("send last byte");
    assert_eq!(unfinished.receive("POST").expect("response").status, 204);
    assert_eq!(document.renew().with(&writer).expect(spec.http).status, 200);
}
