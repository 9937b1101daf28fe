//! Every subcommand that connects to a node accepts the same forms of credentials.

use std::fs;
use std::process::{Command, Output};

use rs_registry_testkit::users::{PASSWORD, start_node_with_auth};
use rs_registry_testkit::{Document, SERVER, TestDir};

use crate::commands::contains_word;

/// A quick invocation of each subcommand that connects to a node.
const COMMANDS: [&str; 7] = [
    "get",
    "put-status DEMO demo-1 up",
    "cluster status",
    "drain DEMO demo-1 --force --settle 0s",
    "backup --force --out backup",
    "import --dry-run --from http://127.0.0.1:1",
    "bench renew --instances 2 --connections 1 --warm-up 0 --duration 1",
];

fn run(command: &str, url: &str, options: &[(&str, &str)], env_vars: &[(&str, &str)]) -> Output {
    let urls = if command.starts_with("import") { "--to" } else { "--urls" };
    let mut process = Command::new(&*SERVER);
    process.args(command.split(' ')).args([urls, url]);
    process.args(options.iter().flat_map(|(option, value)| [option, value]));
    process.envs(env_vars.iter().copied()).output().expect("run command")
}

#[test]
fn every_command_accepts_password_and_token_credentials() {
    let dir = TestDir::temporary();
    let cluster = start_node_with_auth(&dir.path().join("auth.toml"), &[]);
    let spec = &cluster.nodes[0].spec;
    let addr = spec.http;
    let file = |name: &str, text: &str| {
        let file = dir.path().join(name);
        fs::write(&file, text).expect("write file");
        file.display().to_string()
    };
    let (token, password) =
        (file("token", &format!("ci.{PASSWORD}\n")), file("password", &format!("{PASSWORD}\n")));
    let encoded = PASSWORD.replace(' ', "%20");
    let (plain, user) = (format!("http://{addr}"), format!("http://admin@{addr}"));
    let complete = format!("http://admin:{encoded}@{addr}");
    let backup = dir.path().join("backup").display().to_string();
    for command in COMMANDS {
        let command = command.replace("--out backup", &format!("--out {backup}"));
        // The token only has the write role, and backups require admin.
        let needs_admin = command.starts_with("backup");
        // `import` fails for an unrelated reason: its source is unreachable.
        let is_import = command.starts_with("import");
        let assert_authenticated = |output: Output| {
            let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
            assert!(output.status.success() || is_import, "{command}: {stderr}");
            assert!(
                !contains_word(&stderr, "401") && !stderr.contains("--token-file"),
                "{command}: {stderr}"
            );
        };
        let register = || Document::new("DEMO", "demo-1").register().with(&spec.credentials).expect(addr);
        register();
        assert_authenticated(run(&command, &complete, &[], &[]));
        register();
        assert_authenticated(run(&command, &user, &[("--password-file", &password)], &[]));
        register();
        assert_authenticated(run(&command, &user, &[], &[("RS_REGISTRY_PASSWORD_FILE", &password)]));
        if !needs_admin {
            register();
            assert_authenticated(run(&command, &plain, &[("--token-file", &token)], &[]));
            register();
            assert_authenticated(run(&command, &plain, &[], &[("RS_REGISTRY_TOKEN_FILE", &token)]));
        }
        if !is_import {
            let output = run(&command, &plain, &[], &[]);
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(1), "{command}: {stderr}");
            assert!(stderr.contains("pass a token with --token-file"), "{command}: {stderr}");
        }
    }
}
