//! Requests that load balancers, browsers, proxies and metrics scrapers send by default.

use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, exchange};
use serde_json::json;

const HTML: &str = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8";

#[test]
fn options_lists_the_methods_of_every_path() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    for path in
        ["/", "/readyz", "/livez/", "/actuator/health/", "/metrics", "/api/cluster", "/eureka/apps", "*"]
    {
        let answer = Request::new("OPTIONS", path).expect(addr);
        let allow = answer.header("allow").unwrap_or_default().to_owned();
        assert_eq!((answer.status, answer.body.len()), (200, 0), "{path}");
        assert!(["GET", "OPTIONS"].iter().all(|method| allow.contains(method)), "{path}: {allow}");
    }
    assert_eq!(Request::new("OPTIONS", "/nothing").expect(addr).status, 404);
    // HAProxy sends this as a health check.
    let answer = exchange(addr, b"OPTIONS / HTTP/1.0\r\n\r\n", "OPTIONS", Duration::from_secs(20));
    assert_eq!(answer.expect("response").status, 200);
    for path in ["/readyz/", "//livez", "/actuator/health/liveness/"] {
        assert_eq!(Request::get(path).expect(addr).status, 200, "{path}");
    }
}

#[test]
fn metrics_have_the_accepted_format() {
    let cluster = Cluster::start(1);
    let get = |accept: &str| Request::get("/metrics").header("Accept", accept).expect(cluster.addrs()[0]);
    for accept in ["*/*", "text/plain;version=0.0.4;q=1,*/*;q=0.1"] {
        let (answer, text) = (get(accept), get(accept).text());
        assert_eq!(
            answer.header("content-type"),
            Some("text/plain; version=0.0.4; charset=utf-8"),
            "{accept}"
        );
        assert!(text.contains("\n# TYPE rs_registry_renewals_total counter\n"), "{text}");
        assert!(!text.contains("# EOF"), "{text}");
    }
    let accept = "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
    let (answer, text) = (get(accept), get(accept).text());
    assert_eq!(answer.media_type().as_deref(), Some("application/openmetrics-text"));
    assert!(
        text.contains("\n# TYPE rs_registry_renewals counter\n") && text.ends_with("\n# EOF\n"),
        "{text}"
    );
}

#[test]
fn a_browser_that_opens_the_apis_path_is_redirected_to_the_dashboard() {
    let cluster = Cluster::start_with(1, &["--http-base-path", "/registry"]);
    let addr = cluster.addrs()[0];
    for (path, place) in [("/eureka", "./"), ("/eureka/", "../"), ("/registry/eureka/v2/", "../../")] {
        let answer = Request::get(path).header("Accept", HTML).expect(addr);
        assert_eq!((answer.status, answer.header("location")), (302, Some(place)), "{path}");
        assert_eq!(Request::get(path).header("Accept", "*/*").expect(addr).status, 404, "{path}");
    }
    let apps = Request::get("/eureka/apps").header("Accept", HTML).expect(addr);
    assert_eq!((apps.status, apps.media_type().as_deref()), (200, Some("application/xml")));
}

#[test]
fn everything_answers_below_the_base_path_too() {
    let cluster = Cluster::start_with(1, &["--http-base-path", "registry/"]);
    let addr = cluster.addrs()[0];
    let document = Document::new("BELOW", "a/b");
    let below = |path: &str| format!("/registry{path}");
    let registered = Request::post(&below(&document.app_path())).json(document.json()).expect(addr);
    assert_eq!(registered.status, 204);
    assert_eq!(Request::put(&below(&document.path())).expect(addr).status, 200);
    for path in ["/", "/readyz", "/metrics", "/dashboard/page.js", "/api/instances?q=below", &document.path()]
    {
        let [here, there] = [path, &below(path)].map(|path| Request::get(path).accept_json().expect(addr));
        assert_eq!((here.status, there.status), (200, 200), "{path}");
        assert_eq!(here.header("content-type"), there.header("content-type"), "{path}");
    }
    let bare = Request::get("/registry").expect(addr);
    assert_eq!((bare.status, bare.header("location")), (302, Some("registry/")));
    let links = Request::get("/registry/actuator").expect(addr).value();
    assert_eq!(links["_links"]["health"]["href"], "/registry/actuator/health");
}

#[test]
fn pages_of_allowed_origins_may_read_but_not_write() {
    let cluster = Cluster::start_with(1, &["--cors-origins", "https://portal.example"]);
    let addr = cluster.addrs()[0];
    let from = |request: Request, origin: &str| request.header("Origin", origin).expect(addr);
    let allowed = "access-control-allow-origin";

    let read = from(Request::get("/eureka/apps"), "https://portal.example");
    assert_eq!((read.status, read.header(allowed)), (200, Some("https://portal.example")));
    assert_eq!(from(Request::get("/eureka/apps"), "https://other.example").header(allowed), None);
    let asking = || Request::new("OPTIONS", "/eureka/apps").header("Access-Control-Request-Method", "GET");
    let asked = from(asking(), "https://portal.example");
    assert_eq!((asked.status, asked.header(allowed)), (204, Some("https://portal.example")));
    assert_eq!(from(asking(), "https://other.example").header(allowed), None);
    assert_eq!(from(Document::new("CORS", "i").register(), "https://portal.example").status, 403);
}

#[test]
fn addresses_in_refused_networks_are_refused_from_clients_only() {
    let cluster = Cluster::start_with(1, &["--refused-networks", "127.0.0.0/8,172.17.0.0/16"]);
    let addr = cluster.addrs()[0];
    let inside = Document::new("DOCKER", "i-1").set("ipAddr", json!("172.17.0.2"));
    let refused = inside.register().expect(addr);
    assert_eq!(refused.status, 400);
    assert!(refused.text().contains("ipAddr 172.17.0.2 is in 172.17.0.0/16"), "{}", refused.text());
    assert_eq!(inside.read().expect(addr).status, 404);
    assert_eq!(Document::new("DOCKER", "i-2").register().expect(addr).status, 204);
    let replicated = inside.register().header("x-netflix-discovery-replication", "true");
    assert_eq!(replicated.expect(addr).status, 204);
}
