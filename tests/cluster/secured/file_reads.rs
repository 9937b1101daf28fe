//! No file can exhaust a process's memory or freeze it. A FIFO without a writer stands in for a hung mount.

use std::fs;
use std::path::Path;
use std::process::Command;

use rs_registry_testkit::test_ca::{CertFiles, TestCa, tls_client_config};
use rs_registry_testkit::users::{PASSWORD, basic, enable_auth, start_node_with_auth, write_auth_file};
use rs_registry_testkit::{Cluster, Credentials, Document, Request, TestDir, free_addr, run_err, until};

use crate::run::RunProcess;

fn replace_with_fifo(file: &Path) {
    let fifo = file.with_extension("fifo");
    assert!(Command::new("mkfifo").arg(&fifo).status().expect("run mkfifo").success());
    fs::rename(fifo, file).expect("rename FIFO");
}

#[test]
fn every_file_has_a_size_limit() {
    let dir = TestDir::temporary();
    let config = |name: &str, text: &str| {
        fs::write(dir.path().join(name), text).expect("write config file");
        format!("--config {}", dir.path().join(name).display())
    };
    let (http, peer, data) = (free_addr(), free_addr(), dir.path().join("data"));
    let node = format!(
        "config check --node-id 1 --data-dir {} --http-addr {http} --peer-addr {peer} --initial-cluster 1={peer}",
        data.display()
    );
    let table = |table: &str, key: &str| {
        format!(
            "{node} {}",
            config(key, &format!("[[{table}]]\nurl = 'http://u@127.0.0.1:1'\n{key} = '/dev/zero'"))
        )
    };
    for (command, expected) in [
        ("serve --config /dev/zero".to_owned(), "limit of 4 MiB"),
        (format!("{node} --auth-file /dev/zero"), "limit of 4 MiB"),
        (format!("{node} --tls-cert-file /dev/zero --tls-key-file /dev/zero"), "limit of 4 MiB"),
        (table("webhook", "ca_file"), "limit of 4 MiB"),
        (table("webhook", "token_file"), "limit of 64 KiB"),
        (table("webhook", "secret_file"), "limit of 64 KiB"),
        (table("eureka_peer", "password_file"), "limit of 64 KiB"),
        (format!("get --urls https://{http} --ca-file /dev/zero"), "limit of 4 MiB"),
        (format!("get --urls http://{http} --token-file /dev/zero"), "limit of 64 KiB"),
        (format!("get --urls http://u@{http} --password-file /dev/zero"), "limit of 64 KiB"),
        (
            format!("import --from https://{peer} --to http://{http} --from-ca-file /dev/zero"),
            "limit of 4 MiB",
        ),
        ("hash --file /dev/zero".to_owned(), "longer than 1024 bytes"),
        ("backup verify /dev/zero".to_owned(), "not a regular file"),
    ] {
        let error = run_err(&command.split(' ').collect::<Vec<_>>());
        assert!(error.contains(expected), "{command}: {error}");
    }
}

#[test]
fn hung_reload_is_reported_and_blocks_nothing_else() {
    let ca = TestCa::new();
    let dir = TestDir::temporary();
    let (files, auth_file) = (CertFiles::issue(&ca, dir.path(), "node"), dir.path().join("auth.toml"));
    write_auth_file(&auth_file, PASSWORD);
    let mut cluster = Cluster::start_prepared(1, |specs| {
        specs[0].extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
        specs[0].credentials.tls = Some(tls_client_config(&ca));
        enable_auth(&mut specs[0], &auth_file);
    });
    let node = &mut cluster.nodes[0];
    replace_with_fifo(&auth_file);
    node.wait_for_log("failed to reload auth file: the read did not complete within 5s");
    assert_eq!(Request::get("/eureka/apps").with(&node.spec.credentials).expect(node.spec.http).status, 200);
    files.reissue(&ca);
    node.wait_for_log("reloaded client port certificates");

    // The stalled reads never return.
    let fixed = dir.path().join("fixed.toml");
    write_auth_file(&fixed, "another password");
    fs::rename(fixed, &auth_file).expect("rename auth file");
    node.wait_for_log("reloaded auth file");
    let user = Credentials { tls: Some(tls_client_config(&ca)), ..basic("reader", "another password") };
    Request::get("/eureka/apps").with(&user).expect_eventually(node.spec.http, 200);
    assert!(node.terminate().success());
}

#[test]
fn run_reloads_its_token_and_keeps_renewing_when_the_file_hangs() {
    let dir = TestDir::temporary();
    let cluster = start_node_with_auth(&dir.path().join("auth.toml"), &[]);
    let (spec, token) = (&cluster.nodes[0].spec, dir.path().join("token"));
    fs::write(&token, "ci.stale password").expect("write token file");
    let client = RunProcess::start(&cluster, "i-1", &["--token-file", token.to_str().expect("UTF-8")]);
    client.wait_for_line("cannot update the registry");
    fs::write(&token, format!("ci.{PASSWORD}")).expect("write token file");
    client.wait_for_line("registered as UP");

    replace_with_fifo(&token);
    client.wait_for_line("the read did not complete within 5s");
    assert_eq!(Document::new("ORDERS", "i-1").cancel().with(&spec.credentials).expect(spec.http).status, 200);
    until("the next heartbeat registers the instance again", || {
        let log = client.log();
        if log.matches("registered as UP").count() > 1 { Ok(()) } else { Err(log) }
    });
}
