//! A node on loopback without an auth file serves only local names, so that DNS rebinding cannot reach it.

use std::net::SocketAddr;
use std::time::Duration;

use rs_registry_testkit::users::start_node_with_auth;
use rs_registry_testkit::{Cluster, Document, Request, Response, TestDir, client_runtime, exchange};
use tonic::body::Body;
use tonic::transport::Endpoint;
use tonic::{Code, Status};
use tower::ServiceExt;

const FOREIGN_HOST: &str = "page.example.com:8761";

fn send_as(host: &str, request: &Request, addr: SocketAddr) -> Response {
    let text = String::from_utf8(request.bytes(addr)).expect("UTF-8");
    let text = text.replacen(&format!("Host: {addr}"), &format!("Host: {host}"), 1);
    exchange(addr, text.as_bytes(), request.method(), Duration::from_secs(20)).expect("a response")
}

fn send_http2_as(authority: &str, content_type: &str, addr: SocketAddr) -> hyper::Response<()> {
    let origin = format!("http://{authority}").parse().expect("a URI");
    let endpoint = Endpoint::from_shared(format!("http://{addr}")).expect("a URI").origin(origin);
    let request = hyper::Request::get("/eureka/apps").header("content-type", content_type);
    client_runtime().block_on(async {
        let channel = endpoint.connect().await.expect("a connection");
        let response = channel.oneshot(request.body(Body::empty()).expect("a request")).await;
        response.expect("a response").map(drop)
    })
}

#[test]
fn loopback_node_without_an_auth_file_rejects_foreign_hosts() {
    let cluster = Cluster::start_with(1, &["--http-advertise=registry.example:443"]);
    let addr = cluster.addrs()[0];
    let instance = Document::new("ORDERS", "o-1");
    instance.register().expect_eventually(addr, 204);

    for request in [Request::get("/eureka/apps"), Request::get("/api/backup"), instance.cancel()] {
        let response = send_as(FOREIGN_HOST, &request, addr);
        let text = response.text();
        assert_eq!(response.status, 403, "{}", request.path());
        assert!(text.contains("\"page.example.com\"") && text.contains("set http_advertise"), "{text}");
    }
    let renewal = send_as(FOREIGN_HOST, &instance.renew(), addr);
    assert_eq!((renewal.status, renewal.text().as_str()), (403, ""));
    assert_eq!(cluster.nodes[0].log().matches("rejected a request for a foreign host").count(), 1);
    for host in ["localhost", "eureka:8761", "[::1]:8761", "host.docker.internal:8761", "registry.example"] {
        assert_eq!(send_as(host, &instance.read(), addr).status, 200, "{host}");
    }
    let without_host = exchange(addr, b"GET /readyz HTTP/1.0\r\n\r\n", "GET", Duration::from_secs(20));
    assert_eq!(without_host.expect("a response").status, 200);

    for (authority, status, code) in
        [(FOREIGN_HOST, 403, Code::PermissionDenied), ("registry", 200, Code::Unimplemented)]
    {
        assert_eq!(send_http2_as(authority, "text/plain", addr).status(), status, "{authority}");
        let grpc = send_http2_as(authority, "application/grpc", addr);
        assert_eq!(Status::from_header_map(grpc.headers()).map(|status| status.code()), Some(code));
    }
}

#[test]
fn node_with_an_auth_file_accepts_any_host() {
    let dir = TestDir::temporary();
    let cluster = start_node_with_auth(&dir.path().join("auth.toml"), &[]);
    let spec = &cluster.nodes[0].spec;
    let request = Request::get("/eureka/apps").with(&spec.credentials);
    assert_eq!(send_as(FOREIGN_HOST, &request, spec.http).status, 200);
}
