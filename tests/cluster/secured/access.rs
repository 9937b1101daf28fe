//! Role-based access control, the audit log, and the debug log of rejections.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use rs_registry_testkit::users::{
    PASSWORD, basic, bearer, hash_secret, start_node_with_auth, write_auth_file,
};
use rs_registry_testkit::{Cluster, Credentials, Document, Node, Request, TestDir, until};
use serde_json::{Value, json};

fn status(request: Request, credentials: &Credentials, addr: SocketAddr) -> u16 {
    request.with(credentials).expect(addr).status
}

#[test]
fn roles_restrict_user_operations() {
    let dir = TestDir::temporary();
    let cluster = start_node_with_auth(&dir.path().join("auth.toml"), &[]);
    let addr = cluster.addrs()[0];
    let document = Document::new("ROLES", "i-1");
    let (reader, writer) = (basic("reader", PASSWORD), basic("writer", PASSWORD));
    let token = bearer(&format!("ci.{PASSWORD}"));

    assert_eq!(status(document.register(), &reader, addr), 403);
    assert_eq!(status(document.register(), &writer, addr), 204);
    assert_eq!(status(document.read(), &reader, addr), 200);
    assert_eq!(status(document.renew(), &token, addr), 200);
    assert_eq!(status(document.renew(), &reader, addr), 403);
    assert_eq!(status(Request::get("/metrics"), &reader, addr), 200);
    assert_eq!(status(Request::post("/api/anything"), &writer, addr), 403);
    assert_ne!(status(Request::post("/api/anything"), &basic("admin", PASSWORD), addr), 403);
    assert_eq!(status(document.cancel(), &writer, addr), 200);
}

#[test]
fn requests_without_valid_credentials_get_a_401() {
    let dir = TestDir::temporary();
    let cluster = start_node_with_auth(&dir.path().join("auth.toml"), &[]);
    let addr = cluster.addrs()[0];
    let apps = || Request::get("/eureka/apps");
    for credentials in [
        Credentials::default(),
        basic("reader", "wrong password"),
        basic("nobody", PASSWORD),
        basic("ci", PASSWORD),
        bearer(PASSWORD),
        bearer(&format!("reader.{PASSWORD}")),
    ] {
        let response = apps().with(&credentials).expect(addr);
        assert_eq!(response.status, 401, "{credentials:?}");
        let is_bearer = credentials.authorization.is_some_and(|header| header.starts_with("Bearer "));
        let scheme = if is_bearer { "Bearer " } else { "Basic " };
        assert!(response.header("www-authenticate").is_some_and(|value| value.starts_with(scheme)));
        assert!(response.body.is_empty());
    }
    for public in ["/livez", "/readyz/", "/actuator/health", "/actuator/health/readiness/"] {
        assert_eq!(status(Request::get(public), &Credentials::default(), addr), 200, "{public}");
    }
    assert_eq!(status(Request::new("OPTIONS", "/"), &Credentials::default(), addr), 200);
    for protected in ["/", "/metrics", "/api/cluster", "/actuator/info", "/serverinfo/statusoverrides"] {
        assert_eq!(status(Request::get(protected), &Credentials::default(), addr), 401, "{protected}");
    }
}

#[test]
fn previous_password_is_logged_and_counted_but_not_audited_as_wrong() {
    let dir = TestDir::temporary();
    let file = dir.path().join("auth.toml");
    let mut cluster = start_node_with_auth(&file, &[]);
    let addr = cluster.addrs()[0];
    let node = &mut cluster.nodes[0];
    node.kill();
    let entry = format!("[[user]]\nprevious_password_hash = \"{}\"", hash_secret("old secret"));
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("[[user]]", &entry)).unwrap();
    node.start();
    node.wait_ready();

    let start = Instant::now();
    let scrape = |user, password| Request::get("/metrics").with(&basic(user, password)).expect(addr);
    for (user, password, uses) in [
        ("admin", PASSWORD, 0),
        ("writer", "old secret", 1),
        ("writer", "old secret", 2),
        ("writer", PASSWORD, 2),
        ("reader", "old secret", 3),
    ] {
        let metrics = scrape(user, password).text();
        assert!(
            metrics.contains(&format!("rs_registry_previous_password_uses_total {uses}\n")),
            "{user}: {uses}"
        );
    }
    assert_eq!(scrape("admin", "wrong").status, 401);
    assert_eq!(scrape("last-user", "old secret").status, 401);
    node.wait_for_log("last-user");

    let users_in = |message: &str| -> Vec<Value> {
        let mut lines = log_lines(node);
        lines.retain(|line| line["message"] == message && line["from"].is_string());
        lines.iter().map(|line| line["who"].clone()).collect()
    };
    assert_eq!(users_in("wrong credentials"), ["admin", "last-user"]);
    let mut users = users_in("previous password used");
    // On a stalled machine, the throttle's interval can pass.
    if start.elapsed() >= Duration::from_secs(60) {
        users.dedup();
    }
    assert_eq!(users, ["writer", "reader"]);
    assert!(!node.log().contains("old secret"));
}

#[test]
fn override_records_user_and_reason() {
    let dir = TestDir::temporary();
    let mut cluster = start_node_with_auth(&dir.path().join("auth.toml"), &[]);
    let addr = cluster.addrs()[0];
    let writer = basic("writer", PASSWORD);
    let document = Document::new("ORDERS", "o-1");
    assert_eq!(status(document.register(), &bearer(&format!("ci.{PASSWORD}")), addr), 204);
    let path = format!("{}/status?value=OUT_OF_SERVICE&reason=ticket+4711", document.path());
    assert_eq!(status(Request::put(&path), &writer, addr), 200);
    let too_long = format!("{path}{}", "1".repeat(300));
    assert_eq!(status(Request::put(&too_long), &writer, addr), 400);

    let changes = Request::get("/api/changes?who=Writer").with(&writer).expect(addr).value();
    let change = &changes["changes"][0];
    assert_eq!((&change["who"], &change["reason"]), (&json!("writer"), &json!("ticket 4711")), "{changes}");
    assert!(!changes.to_string().contains("127.0.0.1"), "{changes}");

    cluster.nodes[0].restart();
    let instance = Request::get("/api/instances/ORDERS/o-1").with(&writer).expect(addr).value();
    assert_eq!(
        (&instance["overridden_by"], &instance["override_reason"]),
        (&json!("writer"), &json!("ticket 4711")),
        "{instance}"
    );
    // A browser only discards cached credentials when they are rejected.
    let sign_out = |who: &Credentials| {
        Request::get("/api/dashboard/sign-out?from=writer")
            .header("Accept", "text/html")
            .with(who)
            .expect(addr)
    };
    let rejected = sign_out(&writer);
    assert!(rejected.status == 401 && rejected.text().contains("signed out"), "{}", rejected.text());
    assert!(rejected.header("www-authenticate").is_some());
    let other = sign_out(&basic("reader", PASSWORD));
    assert_eq!((other.status, other.header("location")), (302, Some("../../")));
    // Users who dismiss the browser's login prompt get an explanatory page.
    let response = Request::get("/").header("Accept", "text/html,*/*").expect(addr);
    assert_eq!(response.status, 401);
    assert!(response.text().contains("<h1>Authentication required</h1>"));
}

#[test]
fn user_names_and_reasons_are_recorded() {
    let dir = TestDir::temporary();
    let cluster = start_node_with_auth(&dir.path().join("auth.toml"), &[]);
    let addr = cluster.addrs()[0];
    let writer = basic("writer", PASSWORD);
    let document = Document::new("ORDERS", "o-1");
    assert_eq!(status(document.register(), &writer, addr), 204);
    let path = format!("{}/status?value=OUT_OF_SERVICE&reason=ticket-4711", document.path());
    assert_eq!(status(Request::put(&path), &writer, addr), 200);
    let changes = Request::get("/api/changes?app=ORDERS").with(&writer).expect(addr).value();
    let newest = &changes["changes"][0];
    assert_eq!([&newest["who"], &newest["reason"]], ["writer", "ticket-4711"], "{changes}");
}

#[test]
fn auth_file_changes_apply_immediately() {
    let dir = TestDir::temporary();
    let file = dir.path().join("auth.toml");
    let cluster = start_node_with_auth(&file, &[]);
    let addr = cluster.addrs()[0];
    let (old, new) = (basic("reader", PASSWORD), basic("reader", "another password"));
    let apps = || Request::get("/eureka/apps");
    assert_eq!(status(apps(), &old, addr), 200);
    write_auth_file(&file, "another password");
    until("the new password is accepted", || match status(apps(), &new, addr) {
        200 => Ok(()),
        other => Err(other.to_string()),
    });
    assert_eq!(status(apps(), &old, addr), 401, "old password is still cached");
}

#[test]
fn an_emptied_auth_file_does_not_lock_out_clients() {
    let dir = TestDir::temporary();
    let file = dir.path().join("auth.toml");
    let mut cluster = start_node_with_auth(&file, &[]);
    let addr = cluster.addrs()[0];
    let wait_for_log = |text: &str, count: usize| {
        until(&format!("{text} is logged {count} times"), || match cluster.nodes[0].log() {
            log if log.matches(text).count() >= count => Ok(()),
            log => Err(log),
        });
    };
    let original = fs::read_to_string(&file).expect("read auth file");
    let replace = |contents: &str| {
        let staged = dir.path().join("staged");
        fs::write(&staged, contents).and_then(|()| fs::rename(&staged, &file)).expect("replace auth file");
    };
    for (index, contents) in ["", "anonymous = \"none\"\n"].into_iter().enumerate() {
        replace(contents);
        wait_for_log("every client would be locked out", index + 1);
        assert_eq!(
            status(Request::get("/eureka/apps"), &basic("reader", PASSWORD), addr),
            200,
            "{contents:?}"
        );
    }
    replace(original.split("[[token]]").next().expect("user sections"));
    wait_for_log(r#""users":3,"tokens":0"#, 1);

    replace("# no users\n");
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    let exit =
        until("the node exits", || cluster.nodes[0].exited().ok_or_else(|| "it is running".to_owned()));
    assert_eq!(exit.code(), Some(1));
    assert!(cluster.nodes[0].log().contains("To deny all clients on purpose"));
}

#[test]
fn watch_streams_close_when_permissions_are_revoked() {
    let dir = TestDir::temporary();
    let file = dir.path().join("auth.toml");
    let cluster = start_node_with_auth(&file, &[]);
    let addr = cluster.addrs()[0];
    let (reader, writer) = (basic("reader", PASSWORD), basic("writer", PASSWORD));
    let watch = |query: &str| {
        let request = Request::get(&format!("/api/watch?{query}")).header("Accept", "text/event-stream");
        let mut stream = TcpStream::connect(addr).expect("connect");
        stream.set_read_timeout(Some(Duration::from_secs(60))).expect("set read timeout");
        stream.write_all(&request.with(&reader).bytes(addr)).expect("send request");
        read_until(&mut stream, "event: end");
        stream
    };
    let (mut busy, mut quiet) = (watch("app=ORDERS"), watch("app=BILLING"));
    let users = fs::read_to_string(&file).expect("read auth file");
    fs::write(&file, users.replace("\"reader\"", "\"former\"")).expect("write auth file");
    until("the removed user is rejected", || match status(Request::get("/api/watch"), &reader, addr) {
        401 => Ok(()),
        other => Err(other.to_string()),
    });
    assert_eq!(status(Document::new("ORDERS", "o-1").register(), &writer, addr), 204);
    // An empty chunk terminates the response. The idle stream closes when its next bookmark is due.
    for stream in [&mut busy, &mut quiet] {
        let last = read_until(stream, "\r\n0\r\n\r\n");
        assert!(!last.contains("o-1") && !last.contains("bookmark"), "{last}");
    }
}

/// Reads from the stream until `delimiter` has been received.
fn read_until(stream: &mut TcpStream, delimiter: &str) -> String {
    let mut received = Vec::new();
    while !String::from_utf8_lossy(&received).contains(delimiter) {
        let mut buffer = [0; 4096];
        let length = stream.read(&mut buffer).unwrap_or_else(|error| panic!("no {delimiter:?}: {error}"));
        assert!(length > 0, "no {delimiter:?} in {}", String::from_utf8_lossy(&received));
        received.extend_from_slice(&buffer[..length]);
    }
    String::from_utf8_lossy(&received).into_owned()
}

#[test]
fn every_write_is_audited_and_names_cannot_forge_lines() {
    let dir = TestDir::temporary();
    let cluster = start_node_with_auth(&dir.path().join("auth.toml"), &[]);
    let addr = cluster.addrs()[0];
    let document = Document::new("AUDIT", "i-1\n{\"who\":\"admin\"}");
    let writer = basic("writer", PASSWORD);
    assert_eq!(status(document.register(), &writer, addr), 204);
    assert_eq!(status(document.renew(), &writer, addr), 200);
    assert_eq!(status(document.cancel(), &bearer(&format!("ci.{PASSWORD}")), addr), 200);
    assert_eq!(status(document.cancel(), &writer, addr), 404);

    let audited: Vec<Value> = audit_lines(&cluster.nodes[0], 3);
    let seen: Vec<_> = audited
        .iter()
        .map(|line| (line["who"].as_str(), line["what"].as_str(), line["outcome"].as_str()))
        .collect();
    let expected = [
        (Some("writer"), Some("register"), Some("done")),
        (Some("ci"), Some("cancel"), Some("done")),
        (Some("writer"), Some("cancel"), Some("not_found")),
    ];
    assert_eq!(seen, expected, "renewals should not be audited");
    for line in &audited {
        assert_eq!((&line["app"], &line["instance"]), (&"AUDIT".into(), &document.id.as_str().into()));
        assert!(line["from"].as_str().is_some_and(|from| from.starts_with("127.0.0.1:")), "{line}");
    }
    let indexes: Vec<u64> = audited.iter().filter_map(|line| line["index"].as_u64()).collect();
    assert!(indexes.len() == 3 && indexes.is_sorted_by(|one, next| one < next), "{indexes:?}");
}

#[test]
fn renewals_are_audited_with_audit_all() {
    let cluster = Cluster::start_with(1, &["--audit", "all"]);
    let document = Document::new("AUDIT", "i-1");
    assert_eq!(document.register().expect(cluster.addrs()[0]).status, 204);
    assert_eq!(document.renew().expect(cluster.addrs()[0]).status, 200);
    let audited = audit_lines(&cluster.nodes[0], 2);
    let seen: Vec<_> = audited.iter().map(|line| (line["who"].as_str(), line["what"].as_str())).collect();
    assert_eq!(seen, [(Some("anonymous"), Some("register")), (Some("anonymous"), Some("renew"))]);
}

#[test]
fn debug_log_explains_decisions_without_secrets() {
    const SECRET: &str = "s3cr3t-value";
    let dir = TestDir::temporary();
    let flags = ["--log-filter", "warn,rs_registry::http=debug", "--self-preservation", "false"];
    let cluster = start_node_with_auth(&dir.path().join("auth.toml"), &flags);
    let (node, addr, writer) = (&cluster.nodes[0], cluster.addrs()[0], basic("writer", PASSWORD));
    let explains = |request: Request, credentials: &Credentials, expected: u16, field: &str, text: &str| {
        let skipped = log_lines(node).len();
        assert_eq!(status(request, credentials, addr), expected, "{text}");
        let line = until(&format!("{text:?} is logged"), || {
            let mut lines = log_lines(node).into_iter().skip(skipped);
            let is_match = |line: &Value| line[field].as_str().is_some_and(|value| value.contains(text));
            lines.find(|line| line["level"] == "DEBUG" && is_match(line)).ok_or_else(|| node.log())
        });
        assert!(line["from"].as_str().is_some_and(|from| from.starts_with("127.0.0.1:")), "{line}");
        line
    };
    let document = |id| {
        let metadata = json!({"password": SECRET});
        Document::new("WHY", id).set("metadata", metadata).set("lastDirtyTimestamp", json!("1000"))
    };
    let one = document("i-1");

    explains(one.renew(), &writer, 404, "reason", "not registered");
    let line = explains(one.register(), &writer, 204, "effect", "created");
    assert_eq!(
        (&line["app"], &line["instance"], &line["status"]),
        (&json!("WHY"), &json!("i-1"), &json!("UP"))
    );
    explains(one.register(), &writer, 204, "effect", "same document");
    let newer = Request::put(&format!("{}?lastDirtyTimestamp=2000", one.path()));
    let line = explains(newer, &writer, 404, "reason", "lastDirtyTimestamp is newer");
    assert_eq!((&line["last_dirty_ms"], &line["stored_dirty_ms"]), (&json!(2000), &json!(1000)));
    explains(document("i-1").set("status", json!("UNKNOWN")).register(), &writer, 204, "effect", "replaced");
    explains(one.renew(), &writer, 404, "reason", "status is UNKNOWN");
    let short = document("i-2").lease_secs(1);
    assert_eq!(status(short.register(), &writer, addr), 204);
    short.read().with(&writer).retry_until(addr, &[404]);
    explains(short.renew(), &writer, 404, "reason", "the lease expired");

    let put_metadata = || Request::put(&format!("{}/metadata?token={SECRET}", one.path()));
    let line = explains(put_metadata(), &Credentials::default(), 401, "error", "no credentials");
    let path = json!(format!("{}/metadata", one.path()));
    assert_eq!((&line["method"], &line["path"], &line["status"]), (&json!("PUT"), &path, &json!(401)));
    explains(put_metadata(), &bearer(SECRET), 401, "error", "malformed Authorization header");
    explains(put_metadata(), &basic("writer", SECRET), 401, "error", "wrong secret");
    explains(put_metadata(), &basic("reader", PASSWORD), 403, "error", "has the read role");
    explains(put_metadata().header("Sec-Fetch-Site", "cross-site"), &writer, 403, "error", "cross-site");
    explains(Request::get("/eureka/apps?consistency=x"), &writer, 400, "error", "parameter consistency");
    explains(Request::get("/api/watch?wait=1h"), &writer, 400, "error", "too long");
    explains(Request::get("/eureka/nothing"), &writer, 404, "error", "no such route");
    let quoted_by_parser = Request::post("/api/drains").json(format!("\"{SECRET}\""));
    explains(quoted_by_parser, &writer, 400, "error", "cannot parse request body");
    let log = node.log();
    assert!(!log.contains(SECRET) && !log.contains(PASSWORD), "{log}");
}

fn log_lines(node: &Node) -> Vec<Value> {
    node.log().lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// Waits for at least `count` audit lines, and returns all of them.
fn audit_lines(node: &Node, count: usize) -> Vec<Value> {
    until("the writes are audited", || {
        let mut lines = log_lines(node);
        lines.retain(|line| line["target"] == "rs_registry::audit");
        if lines.len() >= count { Ok(lines) } else { Err(format!("{lines:?}")) }
    })
}
