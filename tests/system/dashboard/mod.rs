//! End-to-end dashboard tests in headless Chromium, including resistance to malicious registrations.
//!
//! These tests are ignored by default; `tests/system/dashboard/run.sh` installs Chromium and runs them. Each test
//! runs a script from `browser/` and fails if the script does.

mod alerts;
mod exactness;
mod history;
mod situations;
mod views;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;
use std::{fs, thread};

use rs_registry_testkit::{Cluster, Document, Request, free_addr, users};
use serde_json::{Value, json};

/// The directory where `run.sh` installs the browser automation modules. The scripts are copied there because
/// Node resolves modules relative to the script.
static BROWSER_DIR: LazyLock<PathBuf> = LazyLock::new(|| {
    let root = rs_registry_testkit::repository_root();
    let browser_dir = root.join("target/dashboard");
    let scripts = browser_dir.join("browser");
    fs::create_dir_all(&scripts).expect("failed to create script directory");
    for entry in fs::read_dir(root.join("tests/system/dashboard/browser")).expect("failed to list scripts") {
        let entry = entry.expect("failed to read directory entry");
        fs::copy(entry.path(), scripts.join(entry.file_name())).expect("failed to copy script");
    }
    browser_dir
});

/// Long election timeouts, so that Chromium's CPU-heavy startup does not trigger a leader change.
const STABLE_LEADER_FLAGS: [&str; 4] =
    ["--election-timeout-min-ms", "3000", "--election-timeout-max-ms", "5000"];

/// Runs a script from `browser/` with JSON parameters.
fn run_browser_script(script: &str, script_params: &Value) {
    let mut command = Command::new("node");
    command
        .arg(BROWSER_DIR.join("browser").join(script))
        .env("GIVEN", script_params.to_string())
        .env("PICTURES", &*BROWSER_DIR);
    let output = command.output().expect("failed to run node; install it with tests/system/dashboard/run.sh");
    let combined_output = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{script}: {}\n{}",
        output.status,
        String::from_utf8_lossy(&combined_output)
    );
}

fn url(addr: SocketAddr) -> String {
    format!("http://{addr}/")
}

/// Derives an IP octet from the application name, so that test instances have distinct addresses.
fn subnet(app: &str) -> u8 {
    app.bytes().fold(0, |sum: u8, byte| sum.wrapping_mul(37).wrapping_add(byte))
}

/// Registers some typical services, most of them healthy.
fn register_services(addr: SocketAddr) {
    for (app, instances) in [("BILLING", 3), ("CATALOG", 4), ("INVENTORY", 2), ("ORDERS", 6), ("PAYMENTS", 3)]
    {
        for number in 1..=instances {
            let id = format!("{}-{number}.shop.internal:8080", app.to_lowercase());
            let status = match (app, number) {
                ("INVENTORY", 2) => "DOWN",
                ("CATALOG", 4) => "STARTING",
                _ => "UP",
            };
            let zone = ["eu-west-1a", "eu-west-1b", "eu-west-1c"][number % 3];
            let document = Document::new(app, &id)
                .set("hostName", format!("{}-{number}.shop.internal", app.to_lowercase()).into())
                // Long enough to outlast the test without heartbeats.
                .lease_secs(600)
                .set("ipAddr", format!("10.20.{}.{number}", subnet(app)).into())
                .set("status", status.into())
                .set("vipAddress", app.to_lowercase().into())
                .set("homePageUrl", format!("http://{id}/").into())
                .set("metadata", json!({"zone": zone, "version": format!("4.{number}.0"), "team": "shop"}));
            assert_eq!(document.register().expect(addr).status, 204);
        }
    }
}

fn script_params(cluster: &Cluster) -> Value {
    let nodes: Vec<Value> = cluster
        .nodes
        .iter()
        .map(|node| json!({"url": url(node.spec.http), "pid": node.pid(), "id": node.spec.id}))
        .collect();
    json!({"url": url(cluster.addrs()[0]), "nodes": nodes})
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn users_can_search_and_navigate() {
    let cluster = Cluster::start_with(3, &STABLE_LEADER_FLAGS);
    let addr = cluster.addrs()[0];
    register_services(addr);
    run_browser_script("find.js", &script_params(&cluster));
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn an_empty_registry_shows_how_to_register_an_instance() {
    let cluster = Cluster::start(2);
    run_browser_script("empty.js", &script_params(&cluster));
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn markup_in_registrations_is_escaped() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let script = "<script>window.ran=1</script><img src=http://127.0.0.1:1/x onerror=window.ran=2>";
    let long = "long ".repeat(2000);
    for (id, url) in [
        (script, "javascript:window.ran=3"),
        ("\"'><svg onload=window.ran=4>", "data:text/html,<script>window.ran=5</script>"),
        ("a/b?c#d;e%2F", "JaVaScRiPt:window.ran=6"),
        ("..", "//evil.example/"),
        ("\u{202e}txet", "http://evil.example/\" onclick=\"window.ran=7"),
    ] {
        let document = Document::new("<B>HOSTILE</B>&AMP;", id)
            .set("hostName", format!("{script}host").into())
            .set("homePageUrl", url.into())
            .set("statusPageUrl", "https://status.example/ok".into())
            .set("healthCheckUrl", "file:///etc/passwd".into())
            .set("metadata", json!({"zone": script, script: script, "__proto__": "x", "long": long}));
        assert_eq!(document.register().expect(addr).status, 204, "{id}");
    }
    // These names collide with properties of `Object.prototype`.
    let wide = "w".repeat(120);
    for (app, name) in [("PLAIN", "constructor"), ("OTHER", "__proto__"), ("WIDE", wide.as_str())] {
        let document = Document::new(app, "i-1").set("metadata", json!({"zone": name, "version": name}));
        assert_eq!(document.register().expect(addr).status, 204, "{name}");
    }
    run_browser_script("hostile.js", &script_params(&cluster));
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn overrides_and_drains_work_from_the_keyboard() {
    let cluster = Cluster::start(1);
    register_services(cluster.addrs()[0]);
    run_browser_script("override.js", &script_params(&cluster));
    let log = cluster.nodes[0].log();
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let audited: Vec<Value> = lines.filter(|line| line["target"] == "rs_registry::audit").collect();
    for what in ["set_status", "remove_status"] {
        let entries: Vec<_> = audited.iter().filter(|line| line["what"] == what).collect();
        assert!(
            entries.len() == 5 && entries.iter().all(|line| line["outcome"] == "done"),
            "{what}: {entries:?}"
        );
    }
    assert!(audited.iter().any(|line| line["reason"] == "ticket 4711"), "{audited:?}");
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn confirmation_detects_last_up_instance_right_after_a_change() {
    let cluster = Cluster::start(1);
    register_services(cluster.addrs()[0]);
    run_browser_script("remaining.js", &script_params(&cluster));
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn opposite_action_and_cancel_affect_only_changed_instances() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    register_services(addr);
    for number in 1..=20 {
        let document = Document::new("MANY", &format!("many-{number}")).lease_secs(600);
        assert_eq!(document.register().expect(addr).status, 204);
    }
    run_browser_script("actions.js", &script_params(&cluster));
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn older_changes_load_without_gaps() {
    let cluster = Cluster::start(1);
    register_services(cluster.addrs()[0]);
    run_browser_script("changes.js", &script_params(&cluster));
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn instances_held_by_self_preservation_are_shown_as_overdue() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    for number in 1..=8 {
        // Each instance sends only one heartbeat, so the five short leases become overdue.
        let lease_secs = if number <= 5 { 3 } else { 600 };
        let document = Document::new("QUIET", &format!("quiet-{number}")).lease_secs(lease_secs);
        assert_eq!(document.register().expect(addr).status, 204);
        assert_eq!(document.renew().expect(addr).status, 200);
    }
    run_browser_script("self_preservation.js", &script_params(&cluster));
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn a_killed_leader_and_a_lost_quorum_are_shown() {
    let mut cluster = Cluster::start_with(3, &STABLE_LEADER_FLAGS);
    register_services(cluster.addrs()[0]);
    let killed = watch_from_a_follower(&mut cluster, "failover.js");
    cluster.nodes[killed].restart();
    watch_from_a_follower(&mut cluster, "no_quorum.js");
}

/// Runs a script against a follower's dashboard. Returns the index of the node that was leader beforehand.
fn watch_from_a_follower(cluster: &mut Cluster, script: &str) -> usize {
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut script_params = script_params(cluster);
    script_params["leader"] = leader.into();
    script_params["follower"] = follower.into();
    run_browser_script(script, &script_params);
    leader
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn deep_links_and_back_button_work() {
    let cluster = Cluster::start(1);
    register_services(cluster.addrs()[0]);
    run_browser_script("address.js", &script_params(&cluster));
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn page_reflects_reported_node_state() {
    let cluster = Cluster::start(1);
    register_services(cluster.addrs()[0]);
    run_browser_script("told.js", &script_params(&cluster));
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn rows_always_match_the_current_search() {
    let cluster = Cluster::start(1);
    register_services(cluster.addrs()[0]);
    run_browser_script("unanswered.js", &script_params(&cluster));
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn live_updates_do_not_shift_visible_rows() {
    let cluster = Cluster::start(1);
    register_services(cluster.addrs()[0]);
    run_browser_script("steady.js", &script_params(&cluster));
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn list_scales_to_twenty_thousand_instances_without_paging() {
    const INSTANCES: usize = 20_000;
    let cluster = Cluster::start_with(1, &["--max-requests-in-flight", "4096"]);
    let addr = cluster.addrs()[0];
    thread::scope(|scope| {
        for part in 0..8 {
            scope.spawn(move || {
                for number in (part..INSTANCES).step_by(8) {
                    // Long enough to outlast the test without heartbeats.
                    let document = Document::new(&format!("APP-{}", number % 400), &format!("i-{number}"));
                    let document = document
                        .lease_secs(3600)
                        .set("ipAddr", format!("10.0.{}.{}", number / 250, number % 250).into());
                    assert_eq!(document.register().expect(addr).status, 204);
                }
            });
        }
    });
    let mut script_params = script_params(&cluster);
    script_params["instances"] = INSTANCES.into();
    run_browser_script("many.js", &script_params);
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn documented_watch_example_works_in_a_browser() {
    let mut cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    register_services(addr);
    let mut script_params = script_params(&cluster);
    let manual = include_str!("../../../docs/clients/watch.md");
    let lines = manual.split("```js\n").nth(1).and_then(|rest| rest.split("```").next());
    script_params["lines"] = lines.expect("no JS example").replace("node1:8761", &addr.to_string()).into();
    thread::scope(|scope| {
        let browser_thread = scope.spawn(|| run_browser_script("watch.js", &script_params));
        // The page registers an instance to signal that the node can be restarted.
        let is_ready =
            || Request::get("/eureka/apps/RESTART").send(addr).is_ok_and(|response| response.status == 200);
        while !browser_thread.is_finished() && !is_ready() {
            thread::sleep(Duration::from_millis(100));
        }
        cluster.nodes[0].restart();
    });
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn works_behind_a_proxy_path_prefix() {
    let cluster = Cluster::start(1);
    register_services(cluster.addrs()[0]);
    run_browser_script("proxy.js", &script_params(&cluster));
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn eureka_servers_are_shown_with_their_state() {
    let (server, unreachable_addr) = (Cluster::start(1), free_addr());
    let urls = [server.addrs()[0], unreachable_addr].map(|addr| format!("{}eureka", url(addr)));
    let mut cluster =
        Cluster::start_with(3, &[&["--eureka-peer", &urls.join(",")], &STABLE_LEADER_FLAGS[..]].concat());
    let (leader, follower) = (cluster.leader(), cluster.follower());
    // The last error of the unreachable server names the last instance.
    for id in ["kept-1", "<img src=http://127.0.0.1:1/x onerror=window.ran=1>"] {
        assert_eq!(Document::new("KEPT", id).register().expect(cluster.addrs()[follower]).status, 204);
    }
    let mut script_params = script_params(&cluster);
    script_params["leader"] = leader.into();
    script_params["follower"] = follower.into();
    script_params["server"] = json!({"url": urls[0], "page": url(server.addrs()[0])});
    script_params["refuser"] = json!({"url": urls[1], "port": unreachable_addr.port()});
    run_browser_script("eureka_servers.js", &script_params);
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn changes_show_user_names_and_read_role_cannot_write() {
    let dir = tempfile::tempdir().expect("a directory");
    let links = "Metrics=https://metrics.internal/?app={app},Logs=https://logs.internal/?q={app}+{id}";
    let cluster = users::start_node_with_auth(&dir.path().join("auth.toml"), &["--dashboard-links", links]);
    let (addr, writer) = (cluster.addrs()[0], users::basic("writer", users::PASSWORD));
    let document = Document::new("ROLES", "i-1");
    assert_eq!(document.register().with(&writer).expect(addr).status, 204);
    let mut script_params = script_params(&cluster);
    script_params["password"] = users::PASSWORD.into();
    run_browser_script("roles.js", &script_params);
}

#[test]
#[ignore = "needs Chromium: tests/system/dashboard/run.sh"]
fn cross_site_page_cannot_write() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    run_browser_script("foreign.js", &script_params(&cluster));
    assert_eq!(Request::get("/eureka/apps/FOREIGN").expect(addr).status, 404);
}
