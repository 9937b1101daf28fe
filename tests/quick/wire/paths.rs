//! Requests that load balancers, browsers, proxies and metrics scrapers send by default.

use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, exchange};
use serde_json::json;

const BROWSER_ACCEPT: &str = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8";

#[test]
fn options_lists_the_methods_of_every_path() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    for path in
        ["/", "/readyz", "/livez/", "/actuator/health/", "/metrics", "/api/cluster", "/eureka/apps", "*"]
    {
        let response = Request::new("OPTIONS", path).expect(addr);
        let allow = response.header("allow").unwrap_or_default().to_owned();
        assert_eq!((response.status, response.body.len()), (200, 0), "{path}");
        assert!(["GET", "OPTIONS"].iter().all(|method| allow.contains(method)), "{path}: {allow}");
    }
    assert_eq!(Request::new("OPTIONS", "/nothing").expect(addr).status, 404);
    // HAProxy sends this as a health check.
    let response = exchange(addr, b"OPTIONS / HTTP/1.0\r\n\r\n", "OPTIONS", Duration::from_secs(20));
    assert_eq!(response.expect("response").status, 200);
    for path in ["/readyz/", "//livez", "/actuator/health/liveness/"] {
        assert_eq!(Request::get(path).expect(addr).status, 200, "{path}");
    }
}

#[test]
fn metrics_format_follows_accept_header() {
    let cluster = Cluster::start(1);
    let get = |accept: &str| Request::get("/metrics").header("Accept", accept).expect(cluster.addrs()[0]);
    for accept in ["*/*", "text/plain;version=0.0.4;q=1,*/*;q=0.1"] {
        let (response, text) = (get(accept), get(accept).text());
        assert_eq!(
            response.header("content-type"),
            Some("text/plain; version=0.0.4; charset=utf-8"),
            "{accept}"
        );
        assert!(text.contains("\n# TYPE rs_registry_renewals_total counter\n"), "{text}");
        assert!(!text.contains("# EOF"), "{text}");
    }
    let accept = "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
    let (response, text) = (get(accept), get(accept).text());
    assert_eq!(response.media_type().as_deref(), Some("application/openmetrics-text"));
    assert!(
        text.contains("\n# TYPE rs_registry_renewals counter\n") && text.ends_with("\n# EOF\n"),
        "{text}"
    );
}

#[test]
fn browser_is_redirected_from_api_root_to_dashboard() {
    let cluster = Cluster::start_with(1, &["--http-base-path", "/registry"]);
    let addr = cluster.addrs()[0];
    for (path, location) in [("/eureka", "./"), ("/eureka/", "../"), ("/registry/eureka/v2/", "../../")] {
        let response = Request::get(path).header("Accept", BROWSER_ACCEPT).expect(addr);
        assert_eq!((response.status, response.header("location")), (302, Some(location)), "{path}");
        assert_eq!(Request::get(path).header("Accept", "*/*").expect(addr).status, 404, "{path}");
    }
    let apps = Request::get("/eureka/apps").header("Accept", BROWSER_ACCEPT).expect(addr);
    assert_eq!((apps.status, apps.media_type().as_deref()), (200, Some("application/xml")));
}

#[test]
fn all_routes_are_served_under_base_path() {
    let cluster = Cluster::start_with(1, &["--http-base-path", "registry/"]);
    let addr = cluster.addrs()[0];
    let document = Document::new("BELOW", "a/b");
    let prefixed = |path: &str| format!("/registry{path}");
    let registered = Request::post(&prefixed(&document.app_path())).json(document.json()).expect(addr);
    assert_eq!(registered.status, 204);
    assert_eq!(Request::put(&prefixed(&document.path())).expect(addr).status, 200);
    for path in ["/", "/readyz", "/metrics", "/dashboard/page.js", "/api/instances?q=below", &document.path()]
    {
        let [at_root, at_base_path] =
            [path, &prefixed(path)].map(|path| Request::get(path).accept_json().expect(addr));
        assert_eq!((at_root.status, at_base_path.status), (200, 200), "{path}");
        assert_eq!(at_root.header("content-type"), at_base_path.header("content-type"), "{path}");
    }
    let bare = Request::get("/registry").expect(addr);
    assert_eq!((bare.status, bare.header("location")), (302, Some("registry/")));
    let links = Request::get("/registry/actuator").expect(addr).value();
    assert_eq!(links["_links"]["health"]["href"], "/registry/actuator/health");
}

#[test]
fn cors_allows_reads_but_not_writes() {
    let cluster = Cluster::start_with(1, &["--cors-origins", "https://portal.example"]);
    let addr = cluster.addrs()[0];
    let from = |request: Request, origin: &str| request.header("Origin", origin).expect(addr);
    let allowed = "access-control-allow-origin";

    let read = from(Request::get("/eureka/apps"), "https://portal.example");
    assert_eq!((read.status, read.header(allowed)), (200, Some("https://portal.example")));
    assert_eq!(from(Request::get("/eureka/apps"), "https://other.example").header(allowed), None);
    let preflight = || Request::new("OPTIONS", "/eureka/apps").header("Access-Control-Request-Method", "GET");
    let preflight_response = from(preflight(), "https://portal.example");
    assert_eq!(
        (preflight_response.status, preflight_response.header(allowed)),
        (204, Some("https://portal.example"))
    );
    assert_eq!(from(preflight(), "https://other.example").header(allowed), None);
    assert_eq!(from(Document::new("CORS", "i").register(), "https://portal.example").status, 403);
}

#[test]
fn denied_networks_apply_to_clients_but_not_replication() {
    let cluster = Cluster::start_with(1, &["--refused-networks", "127.0.0.0/8,172.17.0.0/16"]);
    let addr = cluster.addrs()[0];
    let inside = Document::new("DOCKER", "i-1").set("ipAddr", json!("172.17.0.2"));
    let rejected = inside.register().expect(addr);
    assert_eq!(rejected.status, 400);
    assert!(rejected.text().contains("ipAddr 172.17.0.2 is in 172.17.0.0/16"), "{}", rejected.text());
    assert_eq!(inside.read().expect(addr).status, 404);
    assert_eq!(Document::new("DOCKER", "i-2").register().expect(addr).status, 204);
    let replicated = inside.register().header("x-netflix-discovery-replication", "true");
    assert_eq!(replicated.expect(addr).status, 204);
}
