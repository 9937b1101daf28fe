//! `import --follow`, which continuously applies changes from the source.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rs_registry_testkit::{Cluster, Request, Samples, applications, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::fake::{Fake, instance, lists};
use super::{as_registered, document};

/// A running `import --follow` process, killed on drop.
struct Following {
    child: Child,
    log: PathBuf,
    _dir: tempfile::TempDir,
}

impl Following {
    /// Starts the import and waits until the first pass is done.
    fn start(from: &str, to: SocketAddr) -> Self {
        let dir = tempfile::tempdir().expect("create temp dir");
        let log = dir.path().join("log");
        let written = File::create(&log).expect("create log file");
        let mut command = Command::new(env!("CARGO_BIN_EXE_rs-registry"));
        command.args(["import", "--from", from, "--to", &format!("http://{to}")]);
        command.args(["--follow", "--interval-secs", "1"]).stdin(Stdio::null());
        command.stdout(written.try_clone().expect("clone file handle")).stderr(written);
        let following = Self { child: command.spawn().expect("spawn import"), log, _dir: dir };
        following.until_printed("instances of");
        following
    }

    fn printed(&self) -> String {
        fs::read_to_string(&self.log).expect("read log")
    }

    fn until_printed(&self, text: &str) {
        until(&format!("import prints {text:?}"), || {
            let printed = self.printed();
            if printed.contains(text) { Ok(()) } else { Err(printed) }
        });
    }

    /// Sends SIGTERM and returns the complete output.
    fn end(mut self) -> String {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("send SIGTERM");
        let status = self.child.wait().expect("wait for import");
        assert_eq!(status.code(), Some(0), "{}", self.printed());
        self.printed()
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        // An error means that the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn until_same(here: &Cluster, source: &Cluster) {
    let shown = |cluster: &Cluster| as_registered(applications(cluster.addrs()[0]));
    until("the registries match", || {
        let (here, there) = (shown(here), shown(source));
        if here == there { Ok(()) } else { Err(format!("{here:?} != {there:?}")) }
    });
}

fn expect(request: Request, cluster: &Cluster) {
    let status = request.expect(cluster.addrs()[0]).status;
    assert!(matches!(status, 200 | 204), "{} {}: {status}", request.method(), request.path());
}

#[test]
fn changes_at_the_source_are_applied_to_the_cluster() {
    let (mut source, here) = (Cluster::start(1), Cluster::start(1));
    let one = document("APP", "one");
    expect(one.register(), &source);
    let following = Following::start(&format!("http://{}", source.addrs()[0]), here.addrs()[0]);
    until_same(&here, &source);

    expect(document("APP", "two").register(), &source);
    expect(document("OTHER", "three").set("status", "STARTING".into()).register(), &source);
    until_same(&here, &source);
    expect(Request::put(&format!("{}/status?value=OUT_OF_SERVICE", one.path())), &source);
    expect(Request::put(&format!("{}/metadata?zone=a", document("APP", "two").path())), &source);
    until_same(&here, &source);
    expect(Request::put(&format!("{}/status?value=DOWN", one.path())), &source);
    until_same(&here, &source);
    expect(Request::delete(&format!("{}/status?value=UP", one.path())), &source);
    until_same(&here, &source);
    assert_eq!(applications(here.addrs()[0])["APP"]["one"]["overriddenStatus"], "UNKNOWN");
    expect(one.cancel(), &source);
    expect(document("OTHER", "three").cancel(), &source);
    until_same(&here, &source);

    // The import does not write to the source: its registry and delta are unchanged.
    source.nodes[0].restart();
    expect(document("APP", "four").register(), &source);
    until_same(&here, &source);
    let printed = following.end();
    for part in
        ["1 registered\n", "1 registered, 1 of them with an override", "2 cancelled", "SIGTERM; since the"]
    {
        assert!(printed.contains(part), "{part:?} not found in {printed}");
    }
}

fn is_here(addr: SocketAddr, id: &str) -> Result<(), String> {
    let shown = applications(addr);
    let found = shown.get("APP").is_some_and(|instances| instances.contains_key(id));
    found.then_some(()).ok_or_else(|| format!("{:?}", shown.get("APP").map(|instances| instances.keys())))
}

/// Waits for enough renewals to outlast the three-second leases, then checks that both instances still exist.
fn until_renewed(addr: SocketAddr) {
    let renewals = || Samples::scrape(addr).value("rs_registry_renewals_total");
    let before = renewals();
    until("renewals", || match renewals() - before {
        made if made >= 9.0 => Ok(()),
        made => Err(format!("{made} renewals")),
    });
    for id in ["i", "j"] {
        is_here(addr, id).expect("renewed lease should not expire");
    }
}

#[test]
#[ignore = "takes long: .ci/full"]
fn listed_instances_are_renewed_even_if_the_source_is_down_or_restarts_empty() {
    let here = Cluster::start(1);
    let addr = here.addrs()[0];
    let listed = || vec![instance("APP", "i", 3), instance("APP", "j", 3)];
    let source = Fake::listing(listed());
    let following = Following::start(&source.url(), addr);
    until_renewed(addr);

    source.answer(|_| None);
    following
        .until_printed("is not responding; instances that only it lists are renewed for 5 more minutes: ");
    until_renewed(addr);
    source.answer(lists(Vec::new()));
    following.until_printed("is responding again");
    until_renewed(addr);
    source.answer(lists(vec![instance("APP", "i", 3), json!({"app": "APP", "instanceId": "broken"})]));
    following.until_printed("skipped APP(broken): Missing hostname");
    until_renewed(addr);
    let printed = following.end();
    assert!(!printed.contains("cancelled") && !printed.contains("left to"), "{printed}");
}

#[test]
fn instances_that_disappear_from_a_source_without_a_delta_are_cancelled() {
    let here = Cluster::start(1);
    let addr = here.addrs()[0];
    let source = Fake::listing(vec![instance("APP", "i", 90), instance("APP", "j", 90)]);
    let following = Following::start(&source.url(), addr);
    source.answer(lists(vec![instance("APP", "j", 90)]));
    following.until_printed("1 cancelled\n");
    assert_eq!(applications(addr)["APP"].keys().collect::<Vec<_>>(), ["j"]);
}

#[test]
fn an_outage_of_the_cluster_is_reported_and_lost_instances_are_registered_again() {
    let (source, mut here) = (Cluster::start(1), Cluster::start(1));
    expect(document("APP", "lasting").register(), &source);
    let fake = Fake::listing(vec![instance("APP", "i", 3)]);
    let from = format!("http://{},{}", source.addrs()[0], fake.url());
    let following = Following::start(&from, here.addrs()[0]);
    here.nodes[0].kill();
    following.until_printed("no node accepts writes; retrying: ");
    here.nodes[0].start();
    here.nodes[0].wait_ready();
    following.until_printed("a node accepts writes again");
    expect(document("APP", "i").cancel(), &here);
    until("it is registered again", || is_here(here.addrs()[0], "i"));
}
