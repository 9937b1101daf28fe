//! Per-application write permissions for users and tokens.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rs_registry_testkit::users::{PASSWORD, basic, bearer, hashed, know, write_file};
use rs_registry_testkit::{Cluster, Document, Request, run, until, until_within};
use serde_json::json;

use crate::import::fake::Fake;
use crate::run::Run;

/// The retry interval of Eureka clients.
const INTERVAL: Duration = Duration::from_secs(30);

/// Writes the standard auth file plus a `dev` token that can only write to `applications`.
fn write_limited(file: &Path, hash: &str, applications: &str) {
    let new = file.with_extension("new");
    write_file(&new, PASSWORD);
    let token = format!("[[token]]\nname = \"dev\"\ntoken_hash = \"{hash}\"\nrole = \"write\"\n");
    let text = fs::read_to_string(&new).expect("read auth file") + &token;
    fs::write(&new, format!("{text}applications = {applications}\n")).expect("write auth file");
    // Rename atomically, so the node never reads a partial file.
    fs::rename(&new, file).expect("rename auth file");
}

#[test]
fn a_refused_client_registers_within_an_interval_after_the_file_has_changed() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let (file, token) = (dir.path().join("auth.toml"), dir.path().join("token"));
    let hash = hashed(PASSWORD);
    write_limited(&file, &hash, r#"["DEV-*"]"#);
    fs::write(&token, format!("dev.{PASSWORD}\n")).expect("write token file");
    let cluster = Cluster::start_prepared(1, |specs| know(&mut specs[0], &file));
    let (node, addr) = (&cluster.nodes[0], cluster.addrs()[0]);
    let token = token.to_str().expect("UTF-8");
    let client = Run::start(&cluster, "i-1", &["--token-file", token]);
    client.wait_for_line("403 Forbidden: token dev may not register ORDERS; it may write DEV-*.");

    write_limited(&file, &hash, "[]");
    until("the log reports the invalid line", || {
        let log = node.log();
        let wanted = "line 21: no applications are listed";
        if log.contains("failed to reload auth file") && log.contains(wanted) { Ok(()) } else { Err(log) }
    });
    let dev = bearer(&format!("dev.{PASSWORD}"));
    let refused = Document::new("ORDERS", "i-2").register().with(&dev).expect(addr);
    assert_eq!(refused.status, 403, "previous permissions should still apply");

    write_limited(&file, &hash, r#"["DEV-*", "Orders"]"#);
    until_within(INTERVAL, "the client is registered", || {
        let log = client.log();
        if log.contains("registered as UP") { Ok(()) } else { Err(log) }
    });
    let warnings = node.log().matches("\"write denied\"").count();
    assert_eq!(warnings, 1, "expected one warning for all attempts");
    let metrics = Request::get("/metrics").with(&node.spec.credentials).expect(addr).text();
    let counted = metrics.lines().find(|line| line.contains("refused_writes_total{reason=\"application\"}"));
    let count = counted.and_then(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
    assert!(count.is_some_and(|count| count >= 2), "{metrics}");
}

#[test]
fn commands_show_why_a_node_refuses_them() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let (file, token) = (dir.path().join("auth.toml"), dir.path().join("token"));
    write_limited(&file, &hashed(PASSWORD), "\"DEV-*\"");
    fs::write(&token, format!("dev.{PASSWORD}\n")).expect("write token file");
    let cluster = Cluster::start_prepared(1, |specs| know(&mut specs[0], &file));
    let addr = cluster.addrs()[0];
    let writer = basic("writer", PASSWORD);
    assert_eq!(Document::new("CART", "c-1").register().with(&writer).expect(addr).status, 204);
    let listed: serde_json::Value =
        serde_json::from_str(&Document::new("CART", "c-2").json()).expect("valid JSON");
    let eureka = Fake::listing(vec![listed["instance"].clone()]);
    let (url, token) = (format!("http://{addr}"), token.to_str().expect("UTF-8"));
    let told = |command: &str| {
        let urls = if command.starts_with("import") { "--to" } else { "--urls" };
        let arguments = command.split(' ').chain([urls, &url, "--token-file", token]);
        let output = run(&arguments.collect::<Vec<_>>());
        [output.stdout, output.stderr].map(|text| String::from_utf8(text).expect("UTF-8")).concat()
    };
    for command in ["put-status CART c-1 down", "delete CART c-1", "drain CART c-1 --force"] {
        let told = told(command);
        assert!(
            told.contains("token dev may not change CART; it may write DEV-*. Use an allowed name"),
            "{told}"
        );
    }
    let told = told(&format!("import --from {}", eureka.url()));
    assert!(told.contains("CART(c-2)") && told.contains("token dev may not register CART; "), "{told}");
    let reader = basic("reader", PASSWORD);
    let refused =
        Request::post("/api/drains").json(json!({"instances": []}).to_string()).with(&reader).expect(addr);
    assert!(refused.text().starts_with("user reader has the read role, but this requires the write role. "));
    let renewal = Document::new("CART", "c-1").renew().with(&reader).expect(addr);
    assert_eq!((renewal.status, renewal.text().as_str()), (403, ""));
}
