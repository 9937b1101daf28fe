//! `import --follow`, which continuously applies changes from the source.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rs_registry_testkit::{Cluster, MetricSamples, Request, SERVER, TestDir, applications, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::fake::{FakeImportServer, instance, registry_handler};
use super::{document, without_server_fields};

/// A running `import --follow` process, killed on drop.
pub(super) struct ImportProcess {
    child: Child,
    log: PathBuf,
    _dir: TestDir,
}

impl ImportProcess {
    /// Starts the import and waits until the first pass is done.
    pub(super) fn start(from: &str, to: SocketAddr) -> Self {
        let dir = TestDir::temporary();
        let log = dir.path().join("log");
        let log_file = File::create(&log).expect("create log file");
        let mut command = Command::new(&*SERVER);
        command.args(["import", "--from", from, "--to", &format!("http://{to}")]);
        command.args(["--follow", "--interval", "1"]).stdin(Stdio::null());
        command.stdout(log_file.try_clone().expect("clone file handle")).stderr(log_file);
        let import = Self { child: command.spawn().expect("spawn import"), log, _dir: dir };
        import.wait_for_output("instances of");
        import
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.log).expect("read log")
    }

    pub(super) fn wait_for_output(&self, text: &str) {
        until(&format!("import prints {text:?}"), || {
            let output = self.output();
            if output.contains(text) { Ok(()) } else { Err(output) }
        });
    }

    /// Sends SIGTERM and returns the complete output.
    fn stop(mut self) -> String {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("send SIGTERM");
        let status = self.child.wait().expect("wait for import");
        assert_eq!(status.code(), Some(0), "{}", self.output());
        self.output()
    }
}

impl Drop for ImportProcess {
    fn drop(&mut self) {
        // An error means that the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn wait_until_in_sync(target: &Cluster, source: &Cluster) {
    let normalized = |cluster: &Cluster| without_server_fields(applications(cluster.addrs()[0]));
    until("the registries match", || {
        let (target, expected) = (normalized(target), normalized(source));
        if target == expected { Ok(()) } else { Err(format!("{target:?} != {expected:?}")) }
    });
}

fn assert_succeeds(request: Request, cluster: &Cluster) {
    let status = request.expect(cluster.addrs()[0]).status;
    assert!(matches!(status, 200 | 204), "{} {}: {status}", request.method(), request.path());
}

#[test]
fn source_changes_are_applied_to_cluster() {
    let (mut source, target) = (Cluster::start(1), Cluster::start(1));
    let one = document("APP", "one");
    assert_succeeds(one.register(), &source);
    let import = ImportProcess::start(&format!("http://{}", source.addrs()[0]), target.addrs()[0]);
    wait_until_in_sync(&target, &source);

    assert_succeeds(document("APP", "two").register(), &source);
    assert_succeeds(document("OTHER", "three").set("status", "STARTING".into()).register(), &source);
    wait_until_in_sync(&target, &source);
    assert_succeeds(Request::put(&format!("{}/status?value=OUT_OF_SERVICE", one.path())), &source);
    assert_succeeds(Request::put(&format!("{}/metadata?zone=a", document("APP", "two").path())), &source);
    wait_until_in_sync(&target, &source);
    assert_succeeds(Request::put(&format!("{}/status?value=DOWN", one.path())), &source);
    wait_until_in_sync(&target, &source);
    assert_succeeds(Request::delete(&format!("{}/status?value=UP", one.path())), &source);
    wait_until_in_sync(&target, &source);
    assert_eq!(applications(target.addrs()[0])["APP"]["one"]["overriddenStatus"], "UNKNOWN");
    assert_succeeds(one.cancel(), &source);
    assert_succeeds(document("OTHER", "three").cancel(), &source);
    wait_until_in_sync(&target, &source);

    // The import does not write to the source: its registry and delta are unchanged.
    source.nodes[0].restart();
    assert_succeeds(document("APP", "four").register(), &source);
    wait_until_in_sync(&target, &source);
    let output = import.stop();
    for part in
        ["1 registered\n", "1 registered, 1 of them with an override", "2 cancelled", "SIGTERM; since the"]
    {
        assert!(output.contains(part), "{part:?} not found in {output}");
    }
}

fn check_registered(addr: SocketAddr, id: &str) -> Result<(), String> {
    let apps = applications(addr);
    let found = apps.get("APP").is_some_and(|instances| instances.contains_key(id));
    found.then_some(()).ok_or_else(|| format!("{:?}", apps.get("APP").map(|instances| instances.keys())))
}

/// Waits for enough renewals to outlast the three-second leases, then checks that both instances still exist.
fn wait_for_renewals(addr: SocketAddr) {
    let renewals = || MetricSamples::scrape(addr).value("rs_registry_renewals_total");
    let before = renewals();
    until("renewals", || match renewals() - before {
        count if count >= 9.0 => Ok(()),
        count => Err(format!("{count} renewals")),
    });
    for id in ["i", "j"] {
        check_registered(addr, id).expect("renewed lease should not expire");
    }
}

#[test]
#[ignore = "slow"]
fn imported_leases_are_renewed_while_source_is_down_or_empty() {
    let target = Cluster::start(1);
    let addr = target.addrs()[0];
    let listed = || vec![instance("APP", "i", 3), instance("APP", "j", 3)];
    let source = FakeImportServer::with_instances(listed());
    let import = ImportProcess::start(&source.url(), addr);
    wait_for_renewals(addr);

    source.set_handler(|_| None);
    import
        .wait_for_output("is not responding; instances that only it lists are renewed for 5 more minutes: ");
    wait_for_renewals(addr);
    source.set_handler(registry_handler(Vec::new()));
    import.wait_for_output("is responding again");
    wait_for_renewals(addr);
    source.set_handler(registry_handler(vec![
        instance("APP", "i", 3),
        json!({"app": "APP", "instanceId": "broken"}),
    ]));
    import.wait_for_output("skipped APP(broken): Missing hostname");
    wait_for_renewals(addr);
    let output = import.stop();
    assert!(!output.contains("cancelled") && !output.contains("left to"), "{output}");
}

#[test]
fn removed_instances_are_deregistered_without_delta_support() {
    let target = Cluster::start(1);
    let addr = target.addrs()[0];
    let source = FakeImportServer::with_instances(vec![instance("APP", "i", 90), instance("APP", "j", 90)]);
    let import = ImportProcess::start(&source.url(), addr);
    source.set_handler(registry_handler(vec![instance("APP", "j", 90)]));
    import.wait_for_output("1 cancelled\n");
    assert_eq!(applications(addr)["APP"].keys().collect::<Vec<_>>(), ["j"]);
}

#[test]
fn cluster_outage_is_reported_and_lost_instances_are_reregistered() {
    let (source, mut target) = (Cluster::start(1), Cluster::start(1));
    assert_succeeds(document("APP", "lasting").register(), &source);
    let fake = FakeImportServer::with_instances(vec![instance("APP", "i", 3)]);
    let from = format!("http://{},{}", source.addrs()[0], fake.url());
    let import = ImportProcess::start(&from, target.addrs()[0]);
    target.nodes[0].kill();
    import.wait_for_output("no node accepts writes; retrying: ");
    target.nodes[0].start();
    target.nodes[0].wait_ready();
    import.wait_for_output("the cluster is accepting writes again");
    assert_succeeds(document("APP", "i").cancel(), &target);
    until("it is registered again", || check_registered(target.addrs()[0], "i"));
}
