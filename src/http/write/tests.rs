use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::{Method, Request, StatusCode, header};
use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::auth::audit::Requester;
use crate::auth::{Principal, Role};
use crate::http::routing::RouteAccess;
use crate::http::{AppState, routes};
use crate::node::single_node_leader;

/// How a route treats a user without write permission for the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AuthorizationRule {
    Denies,
    /// Extends the lease and ignores the rest of the request.
    RenewsOnly,
    DeniesItems,
    /// Requires the admin role, which is not scoped to applications.
    NeedsAdmin,
    WritesNothing,
    /// Depends on the alert; `tests/cluster/alerts.rs` covers it.
    NeedsAlert,
}

/// Every route that requires more than the read role.
const RULES: [(&str, AuthorizationRule); 21] = [
    ("POST /eureka/apps/{app}", AuthorizationRule::Denies),
    ("PUT /eureka/apps/{app}/{id}", AuthorizationRule::RenewsOnly),
    ("PUT /eureka/apps/{app}/{id}/metadata", AuthorizationRule::Denies),
    ("PUT /eureka/apps/{app}/{id}/status", AuthorizationRule::Denies),
    ("DELETE /eureka/apps/{app}/{id}/status", AuthorizationRule::Denies),
    ("POST /api/drains", AuthorizationRule::Denies),
    ("POST /api/statuses", AuthorizationRule::Denies),
    ("DELETE /api/applications/{app}/gone", AuthorizationRule::Denies),
    ("POST /api/alerts/acknowledge", AuthorizationRule::NeedsAlert),
    ("POST /api/alerts/unacknowledge", AuthorizationRule::NeedsAlert),
    ("POST /api/alerts/silence", AuthorizationRule::NeedsAlert),
    ("POST /api/alerts/unsilence", AuthorizationRule::NeedsAlert),
    ("DELETE /eureka/apps/{app}/{id}", AuthorizationRule::Denies),
    ("POST /eureka/peerreplication/batch", AuthorizationRule::DeniesItems),
    ("PUT /eureka/asg/{name}/status", AuthorizationRule::WritesNothing),
    ("POST /api/cluster/members", AuthorizationRule::NeedsAdmin),
    ("DELETE /api/cluster/members/{id}", AuthorizationRule::NeedsAdmin),
    ("POST /api/cluster/members/{id}/promote", AuthorizationRule::NeedsAdmin),
    ("POST /api/cluster/members/{id}/address", AuthorizationRule::NeedsAdmin),
    ("POST /api/cluster/transfer-leader", AuthorizationRule::NeedsAdmin),
    ("GET /api/backup", AuthorizationRule::NeedsAdmin),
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
    Principal::scoped("orders-team", &["ORDERS", "ORDERS-*"])
}

fn unrestricted_user() -> Principal {
    Principal::for_user("apps", Role::Write)
}

async fn send(
    service: &Arc<AppState>,
    principal: Principal,
    (method, path, body): (Method, String, Value),
) -> (StatusCode, Bytes) {
    let body = if body.is_null() { Body::empty() } else { Body::from(body.to_string()) };
    let request =
        Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, "application/json");
    let mut request = request.body(body).expect("valid request");
    request
        .extensions_mut()
        .insert(Requester { principal: Some(Arc::new(principal)), ..Requester::default() });
    let (head, body) = service.handle(request).await.into_parts();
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
fn request(route: &str, raw_name: &str) -> (Method, String, Value) {
    let (method, path) = route.split_once(' ').expect("route has a method and a path");
    let plain = raw_name.split(';').next().unwrap_or_default();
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
        "POST /api/statuses" => ("", json!({"instances": [{"app": app, "id": "i-1"}], "status": "DOWN"})),
        "PUT /eureka/asg/{name}/status" => ("?value=DISABLED", Value::Null),
        _ => ("", Value::Null),
    };
    let path = path.replace("{app}", raw_name).replace("{name}", raw_name).replace("{id}", "i-1");
    (method.parse().expect("valid method"), path + query, body)
}

#[test]
fn every_write_route_has_a_rule() {
    let mut routes: BTreeMap<String, RouteAccess> = BTreeMap::new();
    for route in routes::all() {
        routes.extend(
            route.methods.iter().map(|(method, _)| (format!("{method} {}", route.path), route.access)),
        );
    }
    routes.retain(|route, access| !route.starts_with("GET ") || *access == RouteAccess::Admin);
    for (route, access) in &routes {
        let rule = RULES.iter().find(|(known, _)| known == route).map(|(_, rule)| *rule);
        let rule = rule.unwrap_or_else(|| panic!("add an entry for {route} to RULES"));
        let needs_admin = matches!(access, RouteAccess::Admin | RouteAccess::Operations);
        assert_eq!(rule == AuthorizationRule::NeedsAdmin, needs_admin, "{route}");
    }
    assert_eq!(RULES.len(), routes.len(), "RULES lists a route that no longer exists");
}

#[tokio::test]
async fn writes_require_permission_for_the_application() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let node = single_node_leader(dir.path()).await;
    let service = node.http_state();
    for (raw_name, is_allowed) in NAMES {
        for (route, rule) in RULES {
            // Drains are slow, so run only one.
            if route == "POST /api/drains" && is_allowed && raw_name != "ORDERS" {
                continue;
            }
            let send_as = |principal| send(&service, principal, request(route, raw_name));
            let (status, body) = match rule {
                AuthorizationRule::Denies
                | AuthorizationRule::RenewsOnly
                | AuthorizationRule::WritesNothing => send_as(user()).await,
                AuthorizationRule::DeniesItems
                | AuthorizationRule::NeedsAdmin
                | AuthorizationRule::NeedsAlert => continue,
            };
            let body = String::from_utf8_lossy(&body);
            match (rule, is_allowed) {
                (AuthorizationRule::Denies, false) => {
                    assert_eq!(status, StatusCode::FORBIDDEN, "{route} {raw_name}");
                    let is_explained =
                        body.starts_with("user orders-team may not ") && body.contains("ORDERS, ORDERS-*");
                    assert!(is_explained, "{body}");
                    // Repeat as an unrestricted user to set up the state that the next request needs.
                    let (status, _) = send_as(unrestricted_user()).await;
                    assert!(status.is_success(), "{route} {raw_name}: {status}");
                }
                (AuthorizationRule::Denies, true) => {
                    assert!(status.is_success(), "{route} {raw_name}: {status} {body}")
                }
                // The newer timestamp triggers re-registration only if the renewal is authorized.
                (AuthorizationRule::RenewsOnly, true) => {
                    assert_eq!(status, StatusCode::NOT_FOUND, "{raw_name}")
                }
                (AuthorizationRule::RenewsOnly, false) => {
                    assert_eq!((status, &*body), (StatusCode::OK, ""), "{raw_name}")
                }
                _ => assert_eq!(status, StatusCode::BAD_REQUEST, "{route}"),
            }
        }
    }
}

#[tokio::test]
async fn registration_requires_permission_for_every_vip() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let node = single_node_leader(dir.path()).await;
    let service = node.http_state();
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
        let (actual, body) = send(&service, user(), request).await;
        assert_eq!(actual, status, "{app} {vip} {secure_vip}: {body:?}");
    }
}

#[tokio::test]
async fn multi_instance_drain_is_denied_as_a_whole() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let node = single_node_leader(dir.path()).await;
    let service = node.http_state();
    let register = |app| request("POST /eureka/apps/{app}", app);
    for app in ["ORDERS", "CART"] {
        assert_eq!(send(&service, unrestricted_user(), register(app)).await.0, StatusCode::NO_CONTENT);
    }
    let instances = ["CART", "ORDERS", "BILLING"].map(|app| json!({"app": app, "id": "i-1"}));
    let drain = (Method::POST, "/api/drains".to_owned(), json!({"instances": instances}));
    let (status, body) = send(&service, user(), drain).await;
    let message = String::from_utf8_lossy(&body);
    assert!(
        status == StatusCode::FORBIDDEN && message.contains("may not change BILLING, CART; "),
        "{message}"
    );
    let read = (Method::GET, "/eureka/apps/ORDERS/i-1".to_owned(), Value::Null);
    let (_, body) = send(&service, user(), read).await;
    assert!(String::from_utf8_lossy(&body).contains("<status>UP</status>"), "{body:?}");
}

#[tokio::test]
async fn batch_items_are_authorized_individually() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let node = single_node_leader(dir.path()).await;
    let service = node.http_state();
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
    send(&service, unrestricted_user(), batch(vec![item("CART", "Register")])).await;
    let actions = ["Register", "StatusUpdate", "Heartbeat", "DeleteStatusOverride", "Cancel"];
    let items = actions.iter().flat_map(|action| ["ORDERS", "CART"].map(|app| item(app, action)));
    let (status, body) = send(&service, user(), batch(items.collect())).await;
    assert_eq!(status, StatusCode::OK);
    let response: Value = serde_json::from_slice(&body).expect("JSON");
    let codes = |app: usize| -> Vec<u64> {
        let items = response["responseList"].as_array().expect("array").iter().skip(app).step_by(2);
        items.map(|item| item["statusCode"].as_u64().expect("numeric status code")).collect()
    };
    assert_eq!((codes(0), codes(1)), (vec![200; 5], vec![403, 403, 200, 403, 403]));
    // Eureka servers reject responses with unknown fields.
    assert!(!body.windows(8).any(|bytes| bytes == b"\"reason\""), "{response}");
}
