//! Runs the recipes in `docs/clients/zero-downtime.md` against a node with TLS and authentication. Only the hosts,
//! the user, the secrets directory and the settle time are replaced.

use std::fs;
use std::path::Path;
use std::process::Command;

use rs_registry_testkit::test_ca::{CertFiles, TestCa, tls_client_config};
use rs_registry_testkit::users::{PASSWORD, enable_auth, write_auth_file};
use rs_registry_testkit::{Cluster, Document, SERVER, TestDir};

const PAGE: &str = include_str!("../../docs/clients/zero-downtime.md");

/// Returns the text between the first `start` and the next `end`.
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    text.split_once(start).and_then(|(_, rest)| rest.split_once(end)).expect(start).0
}

/// Converts the `RS_REGISTRY_*` variables in a YAML or systemd recipe to shell exports.
fn exports(recipe: &str) -> String {
    let variables = recipe.lines().filter_map(|line| line.split_once("RS_REGISTRY_"));
    let assignments = variables.map(|(_, rest)| rest.replace(", value: ", "=").replace(": ", "="));
    assignments.map(|text| format!("export RS_REGISTRY_{}\n", text.trim_end_matches('}'))).collect()
}

#[test]
fn documented_recipes_drain_with_tls_and_auth() {
    let ca = TestCa::new();
    let temp = TestDir::temporary();
    let dir = temp.path();
    write_auth_file(&dir.join("auth.toml"), PASSWORD);
    fs::write(dir.join("ca.pem"), ca.pem()).expect("write CA");
    let cluster = Cluster::start_prepared(1, |specs| {
        specs[0].extra_flags = CertFiles::issue(&ca, dir, "node").flags("--tls-cert-file", "--tls-key-file");
        specs[0].credentials.tls = Some(tls_client_config(&ca));
        enable_auth(&mut specs[0], &dir.join("auth.toml"));
    });
    let (addr, admin) = (cluster.nodes[0].spec.http, &cluster.nodes[0].spec.credentials);
    let bin_dir = Path::new(&*SERVER).parent().expect("binary directory").display();
    let run = |script: &str, password: &str| {
        fs::write(dir.join("apps.password"), password).expect("write password");
        let mut script = script.replace("/etc/registry/", "./").replace("40s", "0s");
        script = script.replace("apps@", "writer@").replace("apps:", "writer:");
        script = script.replace("rs-registry drain ", "rs-registry drain --settle 0s ");
        for host in ["node1", "node2", "node3", "registry-rs-registry"] {
            script = script.replace(&format!("{host}:8761"), &addr.to_string());
        }
        let script = format!("PATH='{bin_dir}':$PATH POD_NAME=orders-1\n{script}");
        Command::new("sh").args(["-c", &script]).current_dir(dir).output().expect("run sh")
    };
    let register = |id: &str| {
        assert_eq!(Document::new("ORDERS", id).register().with(admin).expect(addr).status, 204);
    };

    let [pod, compose, unit, deploy, curl] = ["Kubernetes", "Docker Compose", "systemd", "Deploy", "curl"]
        .map(|platform| PAGE.split("\n### ").find(|section| section.starts_with(platform)).expect(platform));
    let pod_hook = |name: &str| exports(pod) + between(between(pod, name, "]"), "'", "'");
    let probe = pod_hook("startupProbe:");
    assert!(!run(&probe, PASSWORD).status.success(), "the probe passed before registration");
    register("orders-1");
    assert!(run(&probe, PASSWORD).status.success(), "{probe}");

    for (id, script) in [
        ("orders-1", pod_hook("preStop:")),
        ("orders-2", exports(compose) + between(compose, "command: [", "]").replace(',', "").as_str()),
        ("host-orders", exports(unit) + between(unit, "ExecStop=", "\n").replace("%H", "host").as_str()),
        ("orders-3", between(curl, "```sh\n", "```").to_owned()),
    ] {
        let (script, instance) = (script.replace("orders-1", id), Document::new("ORDERS", id));
        let status = || instance.read().with(admin).expect(addr).value()["instance"]["status"].clone();
        register(id);
        let denied = run(&script, "wrong");
        assert!(!denied.status.success() && !denied.stderr.is_empty(), "{script}: {denied:?}");
        assert_eq!(status(), "UP", "{script}");
        let drained = run(&script, PASSWORD);
        assert!(drained.status.success(), "{script}: {drained:?}");
        assert_eq!(status(), "OUT_OF_SERVICE", "{script}");
    }

    assert!(!run(&probe, PASSWORD).status.success(), "the probe passed for a drained instance");

    register("old-host-orders");
    register("new-host-orders");
    // Stub out ssh to record each command with the old instance's status at that time.
    let status = "$(rs-registry get ORDERS old-host-orders | grep -Eo 'UP|OUT_OF_SERVICE')";
    let stub = format!("ssh() {{ echo \"$*: {status}\" >>ssh.log; }}\n");
    let output = run(&(exports(unit) + stub.as_str() + between(deploy, "```sh\n", "```")), PASSWORD);
    assert!(output.status.success(), "{output:?}");
    let expected = "new-host systemctl start orders: UP\nold-host systemctl stop orders: OUT_OF_SERVICE\n";
    assert_eq!(fs::read_to_string(dir.join("ssh.log")).expect("read ssh log"), expected);
}
