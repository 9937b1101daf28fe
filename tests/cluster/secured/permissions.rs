//! Per-application write permissions for users and tokens.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rs_registry_testkit::users::{PASSWORD, basic, bearer, enable_auth, hash_secret, write_auth_file};
use rs_registry_testkit::{Cluster, Document, Request, TestDir, run, until, until_within};
use serde_json::json;

use crate::import::fake::FakeImportServer;
use crate::run::RunProcess;

/// The retry interval of Eureka clients.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Writes the standard auth file plus a `dev` token that can only write to `applications`.
fn write_scoped_auth_file(file: &Path, hash: &str, applications: &str) {
    let new = file.with_extension("new");
    write_auth_file(&new, PASSWORD);
    let token = format!("[[token]]\nname = \"dev\"\ntoken_hash = \"{hash}\"\nrole = \"write\"\n");
    let text = fs::read_to_string(&new).expect("read auth file") + &token;
    fs::write(&new, format!("{text}applications = {applications}\n")).expect("write auth file");
    // Rename atomically, so the node never reads a partial file.
    fs::rename(&new, file).expect("rename auth file");
}

#[test]
fn denied_client_registers_after_permission_is_granted() {
    let dir = TestDir::temporary();
    let (file, token) = (dir.path().join("auth.toml"), dir.path().join("token"));
    let hash = hash_secret(PASSWORD);
    write_scoped_auth_file(&file, &hash, r#"["DEV-*"]"#);
    fs::write(&token, format!("dev.{PASSWORD}\n")).expect("write token file");
    let cluster = Cluster::start_prepared(1, |specs| enable_auth(&mut specs[0], &file));
    let (node, addr) = (&cluster.nodes[0], cluster.addrs()[0]);
    let token = token.to_str().expect("UTF-8");
    let client = RunProcess::start(&cluster, "i-1", &["--token-file", token]);
    client.wait_for_line("403 Forbidden: token dev may not register ORDERS; it may write DEV-*.");

    write_scoped_auth_file(&file, &hash, "[]");
    until("the log reports the invalid line", || {
        let log = node.log();
        let expected = "line 21: no applications are listed";
        if log.contains("failed to reload auth file") && log.contains(expected) { Ok(()) } else { Err(log) }
    });
    let dev = bearer(&format!("dev.{PASSWORD}"));
    let denied = Document::new("ORDERS", "i-2").register().with(&dev).expect(addr);
    assert_eq!(denied.status, 403, "previous permissions should still apply");

    write_scoped_auth_file(&file, &hash, r#"["DEV-*", "Orders"]"#);
    until_within(RETRY_INTERVAL, "the client is registered", || {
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
fn commands_report_why_access_was_denied() {
    let dir = TestDir::temporary();
    let (file, token) = (dir.path().join("auth.toml"), dir.path().join("token"));
    write_scoped_auth_file(&file, &hash_secret(PASSWORD), "\"DEV-*\"");
    fs::write(&token, format!("dev.{PASSWORD}\n")).expect("write token file");
    let cluster = Cluster::start_prepared(1, |specs| enable_auth(&mut specs[0], &file));
    let addr = cluster.addrs()[0];
    let writer = basic("writer", PASSWORD);
    assert_eq!(Document::new("CART", "c-1").register().with(&writer).expect(addr).status, 204);
    let listed: serde_json::Value =
        serde_json::from_str(&Document::new("CART", "c-2").json()).expect("valid JSON");
    let eureka = FakeImportServer::with_instances(vec![listed["instance"].clone()]);
    let (url, token) = (format!("http://{addr}"), token.to_str().expect("UTF-8"));
    let cli_output = |command: &str| {
        let urls = if command.starts_with("import") { "--to" } else { "--urls" };
        let arguments = command.split(' ').chain([urls, &url, "--token-file", token]);
        let output = run(&arguments.collect::<Vec<_>>());
        [output.stdout, output.stderr].map(|text| String::from_utf8(text).expect("UTF-8")).concat()
    };
    for command in ["put-status CART c-1 down", "delete CART c-1", "drain CART c-1 --force"] {
        let cli_output = cli_output(command);
        assert!(
            cli_output.contains("token dev may not change CART; it may write DEV-*. Use an allowed name"),
            "{cli_output}"
        );
    }
    let cli_output = cli_output(&format!("import --from {}", eureka.url()));
    assert!(
        cli_output.contains("CART(c-2)") && cli_output.contains("token dev may not register CART; "),
        "{cli_output}"
    );
    let reader = basic("reader", PASSWORD);
    let denied =
        Request::post("/api/drains").json(json!({"instances": []}).to_string()).with(&reader).expect(addr);
    assert!(denied.text().starts_with("user reader has the read role, but this requires the write role. "));
    let renewal = Document::new("CART", "c-1").renew().with(&reader).expect(addr);
    assert_eq!((renewal.status, renewal.text().as_str()), (403, ""));
}
