use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::{Method, Request, StatusCode, header};
use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::auth::audit::Requester;
use crate::auth::{Principal, Role};
use crate::http::HttpService;
use crate::http::route_table::{Access, EUREKA, PAGES, Verb};
use crate::node::leading_node;

/// How a route treats a user without write permission for the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    Refuses,
    /// Extends the lease and ignores the rest of the request.
    Renews,
    RefusesItems,
    /// Requires the admin role, which is not scoped to applications.
    NeedsAdmin,
    WritesNothing,
    /// Depends on the alert; `tests/cluster/alerts.rs` covers it.
    NeedsAlert,
}

/// Every route that requires more than the read role.
const RULES: [(&str, Rule); 21] = [
    ("POST /eureka/apps/{app}", Rule::Refuses),
    ("PUT /eureka/apps/{app}/{id}", Rule::Renews),
    ("PUT /eureka/apps/{app}/{id}/metadata", Rule::Refuses),
    ("PUT /eureka/apps/{app}/{id}/status", Rule::Refuses),
    ("DELETE /eureka/apps/{app}/{id}/status", Rule::Refuses),
    ("POST /api/drains", Rule::Refuses),
    ("DELETE /api/applications/{app}/gone", Rule::Refuses),
    ("POST /api/troubles", Rule::NeedsAlert),
    ("POST /api/alerts/acknowledge", Rule::NeedsAlert),
    ("POST /api/alerts/unacknowledge", Rule::NeedsAlert),
    ("POST /api/alerts/silence", Rule::NeedsAlert),
    ("POST /api/alerts/unsilence", Rule::NeedsAlert),
    ("DELETE /eureka/apps/{app}/{id}", Rule::Refuses),
    ("POST /eureka/peerreplication/batch", Rule::RefusesItems),
    ("PUT /eureka/asg/{name}/status", Rule::WritesNothing),
    ("POST /api/cluster/members", Rule::NeedsAdmin),
    ("DELETE /api/cluster/members/{id}", Rule::NeedsAdmin),
    ("POST /api/cluster/members/{id}/promote", Rule::NeedsAdmin),
    ("POST /api/cluster/members/{id}/address", Rule::NeedsAdmin),
    ("POST /api/cluster/transfer-leader", Rule::NeedsAdmin),
    ("GET /api/backup", Rule::NeedsAdmin),
];

/// Application names as spelled in a URL, and whether the test user may write them.
const NAMES: [(&str, bool); 9] = [
    ("ORDERS", true),
    ("orders-eu", true),
    ("ORDERS%2DA%2FB", true),
    ("%20Orders", true),
    ("Orders-LANE-7;v=1", true),
    ("CART", false),
    ("ORDERS2", false),
    ("CART%2FORDERS", false),
    ("my-orders", false),
];

fn user() -> Principal {
    Principal::limited("orders-team", &["ORDERS", "ORDERS-*"])
}

fn unlimited() -> Principal {
    Principal::of_user("apps", Role::Write)
}

async fn send(
    service: &HttpService,
    who: Principal,
    (method, path, body): (Method, String, Value),
) -> (StatusCode, Bytes) {
    let body = if body.is_null() { Body::empty() } else { Body::from(body.to_string()) };
    let request =
        Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, "application/json");
    let mut request = request.body(body).expect("valid request");
    request.extensions_mut().insert(Requester { principal: Some(Arc::new(who)), ..Requester::default() });
    let (head, body) = service.answer(request).await.into_parts();
    (head.status, body.collect().await.expect("complete body").to_bytes())
}

fn instance(app: &str, vip: &str, secure_vip: &str) -> Value {
    json!({"instance": {
        "instanceId": "i-1", "app": app, "hostName": "host", "ipAddr": "10.0.0.1", "status": "UP",
        "vipAddress": vip, "secureVipAddress": secure_vip, "lastDirtyTimestamp": "1700000000000",
        "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
    }})
}

/// Builds a request to `route` for an application name as spelled in a URL.
fn request(route: &str, spelled: &str) -> (Method, String, Value) {
    let (method, path) = route.split_once(' ').expect("route has a method and a path");
    let plain = spelled.split(';').next().unwrap_or_default();
    let app = percent_encoding::percent_decode_str(plain).decode_utf8().expect("UTF-8").into_owned();
    let (query, body) = match route {
        "POST /eureka/apps/{app}" => ("", instance(&app, "", "")),
        // A timestamp newer than the registration normally makes the client re-register.
        "PUT /eureka/apps/{app}/{id}" => ("?status=DOWN&lastDirtyTimestamp=1700000000001", Value::Null),
        "PUT /eureka/apps/{app}/{id}/metadata" => ("?version=2", Value::Null),
        "PUT /eureka/apps/{app}/{id}/status" => ("?value=OUT_OF_SERVICE", Value::Null),
        "POST /api/drains" => {
            ("", json!({"instances": [{"app": app, "id": "i-1"}], "settle": "0s", "timeout": "0s"}))
        }
        "PUT /eureka/asg/{name}/status" => ("?value=DISABLED", Value::Null),
        _ => ("", Value::Null),
    };
    let path = path.replace("{app}", spelled).replace("{name}", spelled).replace("{id}", "i-1");
    (method.parse().expect("valid method"), path + query, body)
}

#[test]
fn each_route_that_writes_has_a_rule() {
    let name = |verb: Verb, prefix: &str, words: &[&str]| {
        format!("{} {prefix}/{}", verb.as_str().split(',').next().unwrap_or_default(), words.join("/"))
    };
    let mut routes: BTreeMap<String, Access> = BTreeMap::new();
    for path in EUREKA {
        routes.extend(path.verbs().map(|verb| (name(verb, "/eureka", path.words), path.access)));
    }
    for path in PAGES {
        routes.extend(path.verbs().map(|verb| (name(verb, "", path.words), path.access)));
    }
    routes.retain(|route, access| !route.starts_with("GET ") || *access == Access::Admin);
    for (route, access) in &routes {
        let rule = RULES.iter().find(|(known, _)| known == route).map(|(_, rule)| *rule);
        let rule = rule.unwrap_or_else(|| panic!("add an entry for {route} to RULES"));
        let needs_admin = matches!(access, Access::Admin | Access::Operations);
        assert_eq!(rule == Rule::NeedsAdmin, needs_admin, "{route}");
    }
    assert_eq!(RULES.len(), routes.len(), "RULES lists a route that no longer exists");
}

#[tokio::test]
async fn each_request_that_writes_needs_the_right_for_its_application() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let node = leading_node(dir.path()).await;
    let service = node.http_service();
    for (spelled, is_allowed) in NAMES {
        for (route, rule) in RULES {
            // Drains are slow, so run only one.
            if route == "POST /api/drains" && is_allowed && spelled != "ORDERS" {
                continue;
            }
            let ask = |who| send(&service, who, request(route, spelled));
            let (status, body) = match rule {
                Rule::Refuses | Rule::Renews | Rule::WritesNothing => ask(user()).await,
                Rule::RefusesItems | Rule::NeedsAdmin | Rule::NeedsAlert => continue,
            };
            let body = String::from_utf8_lossy(&body);
            match (rule, is_allowed) {
                (Rule::Refuses, false) => {
                    assert_eq!(status, StatusCode::FORBIDDEN, "{route} {spelled}");
                    let told =
                        body.starts_with("user orders-team may not ") && body.contains("ORDERS, ORDERS-*");
                    assert!(told, "{body}");
                    // Repeat as an unrestricted user to set up the state that the next request needs.
                    let (status, _) = ask(unlimited()).await;
                    assert!(status.is_success(), "{route} {spelled}: {status}");
                }
                (Rule::Refuses, true) => assert!(status.is_success(), "{route} {spelled}: {status} {body}"),
                // The newer timestamp triggers re-registration only if the renewal is authorized.
                (Rule::Renews, true) => assert_eq!(status, StatusCode::NOT_FOUND, "{spelled}"),
                (Rule::Renews, false) => assert_eq!((status, &*body), (StatusCode::OK, ""), "{spelled}"),
                _ => assert_eq!(status, StatusCode::BAD_REQUEST, "{route}"),
            }
        }
    }
}

#[tokio::test]
async fn a_registration_needs_the_right_for_each_of_its_names() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let node = leading_node(dir.path()).await;
    let service = node.http_service();
    for (app, vip, secure_vip, status) in [
        ("ORDERS", "orders", "orders", 204),
        ("ORDERS", " orders-eu ,ORDERS,,", "", 204),
        ("ORDERS", "cart", "", 403),
        ("ORDERS", "orders, cart", "", 403),
        ("ORDERS", "orders", "orders,Cart", 403),
        // The URL names a permitted application, but the body names another.
        ("CART", "orders", "orders", 400),
    ] {
        let request = (Method::POST, "/eureka/apps/ORDERS".to_owned(), instance(app, vip, secure_vip));
        let (answered, body) = send(&service, user(), request).await;
        assert_eq!(answered, status, "{app} {vip} {secure_vip}: {body:?}");
    }
}

#[tokio::test]
async fn a_drain_of_several_is_refused_as_a_whole() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let node = leading_node(dir.path()).await;
    let service = node.http_service();
    let register = |app| request("POST /eureka/apps/{app}", app);
    for app in ["ORDERS", "CART"] {
        assert_eq!(send(&service, unlimited(), register(app)).await.0, StatusCode::NO_CONTENT);
    }
    let instances = ["CART", "ORDERS", "BILLING"].map(|app| json!({"app": app, "id": "i-1"}));
    let drain = (Method::POST, "/api/drains".to_owned(), json!({"instances": instances}));
    let (status, body) = send(&service, user(), drain).await;
    let told = String::from_utf8_lossy(&body);
    assert!(status == StatusCode::FORBIDDEN && told.contains("may not change BILLING, CART; "), "{told}");
    let read = (Method::GET, "/eureka/apps/ORDERS/i-1".to_owned(), Value::Null);
    let (_, body) = send(&service, user(), read).await;
    assert!(String::from_utf8_lossy(&body).contains("<status>UP</status>"), "{body:?}");
}

#[tokio::test]
async fn each_item_of_a_batch_is_refused_by_itself() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let node = leading_node(dir.path()).await;
    let service = node.http_service();
    let item = |app: &str, action: &str| {
        let mut item = json!({"appName": app, "id": "i-1", "action": action, "status": "DOWN"});
        if action == "Register" {
            item["instanceInfo"] = instance(app, app, "")["instance"].take();
        }
        item
    };
    let batch = |items: Vec<Value>| {
        (Method::POST, "/eureka/peerreplication/batch/".to_owned(), json!({"replicationList": items}))
    };
    send(&service, unlimited(), batch(vec![item("CART", "Register")])).await;
    let actions = ["Register", "StatusUpdate", "Heartbeat", "DeleteStatusOverride", "Cancel"];
    let items = actions.iter().flat_map(|action| ["ORDERS", "CART"].map(|app| item(app, action)));
    let (status, body) = send(&service, user(), batch(items.collect())).await;
    assert_eq!(status, StatusCode::OK);
    let answer: Value = serde_json::from_slice(&body).expect("JSON");
    let codes = |app: usize| -> Vec<u64> {
        let items = answer["responseList"].as_array().expect("array").iter().skip(app).step_by(2);
        items.map(|item| item["statusCode"].as_u64().expect("numeric status code")).collect()
    };
    assert_eq!((codes(0), codes(1)), (vec![200; 5], vec![403, 403, 200, 403, 403]));
    // Eureka servers reject responses with unknown fields.
    assert!(!body.windows(8).any(|bytes| bytes == b"\"reason\""), "{answer}");
}
