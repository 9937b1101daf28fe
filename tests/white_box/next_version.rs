//! Forward compatibility: this version interoperates with a future one that supports a newer storage format,
//! but rejects data written in that format.

use std::process::ExitCode;
use std::time::Duration;
use std::{fs, thread};

use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_testkit::steps::make_leader;
use rs_registry_testkit::{
    Cluster, Document, Node, NodeBinary, NodeSpec, Request, TestDir, applications, copy_dir, free_addr, until,
};

/// Entry point for [`NodeBinary::Next`] nodes.
#[test]
#[ignore = "subprocess entry point, started by other tests"]
fn next_version_entry_point() {
    let args = std::env::var("NEXT_VERSION_ARGS").expect("command line variable is set");
    let args: Vec<std::ffi::OsString> = serde_json::from_str::<Vec<String>>(&args)
        .expect("words")
        .into_iter()
        .map(std::ffi::OsString::from)
        .collect();
    let exit_code = rs_registry::cli::run_with(args, StorageFormatRange::SUPPORTED.with_next_format());
    std::process::exit(i32::from(exit_code != ExitCode::SUCCESS));
}

fn format(node: &Node) -> u64 {
    Request::get("/api/cluster").expect(node.spec.http).value()["format"].as_u64().expect("format")
}

/// Registers an instance, retrying because the leader may be restarting.
fn register(node: &Node, id: &str) {
    Document::new("DEMO", id).register().expect_eventually(node.spec.http, 204);
}

/// The next version has a newer format than the oldest that it writes, which this one may not have.
#[test]
fn a_new_cluster_takes_its_first_write_in_the_newest_format() {
    let newest = StorageFormatRange::SUPPORTED.with_next_format().newest();
    for size in [1, 3] {
        let cluster = Cluster::start_prepared(size, |specs| {
            specs.iter_mut().for_each(|spec| spec.binary = NodeBinary::Next);
        });
        register(&cluster.nodes[0], "first");
        assert_eq!(format(&cluster.nodes[0]), u64::from(newest.number()));
    }
}

#[test]
fn rolling_upgrade_raises_format_once_all_nodes_support_it() {
    let current = u64::from(StorageFormatRange::SUPPORTED.newest().number());
    let mut cluster = Cluster::start(3);
    register(&cluster.nodes[0], "of-old");
    let last = cluster.follower();
    let others: Vec<usize> = (0..3).filter(|index| *index != last).collect();
    for index in others {
        cluster.nodes[index].restart_with(NodeBinary::Next);
        register(&cluster.nodes[index], &format!("at-{index}"));
        register(&cluster.nodes[last], &format!("while-{index}-is-new"));
    }
    // Rollback is still possible while the leader runs the new version.
    cluster.nodes[last].restart_with(NodeBinary::Current);
    assert!(cluster.leader() != last, "restarted node should not be the leader");
    register(&cluster.nodes[last], "mixed");
    cluster.assert_states_equal();
    assert!(cluster.nodes.iter().all(|node| format(node) == current));

    assert!(cluster.nodes[last].terminate().success());
    let (data_dir, saved_copy) = (cluster.nodes[last].spec.data_dir.clone(), cluster.scratch("kept"));
    copy_dir(&data_dir, &saved_copy);
    cluster.nodes[last].spec.binary = NodeBinary::Next;
    cluster.nodes[last].start();
    cluster.nodes[last].wait_ready();
    until("all nodes use the next format", || {
        let formats: Vec<u64> = cluster.nodes.iter().map(format).collect();
        (formats == [current + 1; 3]).then_some(()).ok_or(format!("{formats:?}"))
    });
    for number in 0..9 {
        register(&cluster.nodes[number % 3], &format!("new-{number}"));
    }
    cluster.assert_states_equal();
    assert_eq!(applications(cluster.nodes[last].spec.http)["DEMO"].len(), 15);

    // Rollback is no longer possible: the old version rejects the data directory.
    assert!(cluster.nodes[last].terminate().success());
    let rejection = start_old_version(&mut cluster.nodes[last]);
    assert!(rejection.contains(&format!("its data uses storage format {}", current + 1)), "{rejection}");
    assert!(rejection.contains("upgrade to the version that the cluster runs"), "{rejection}");

    // Given an older copy of its data directory, it rejects the entries that its peers send.
    fs::remove_dir_all(&data_dir).expect("removed");
    fs::rename(&saved_copy, &data_dir).expect("restore data directory");
    // Restart the peers: the leader remembers this node's log position and would reject a shorter log.
    let others = (0..3).filter(|index| *index != last);
    others.clone().for_each(|index| cluster.nodes[index].kill());
    others.clone().for_each(|index| cluster.nodes[index].start());
    others.for_each(|index| cluster.nodes[index].wait_ready());
    cluster.nodes[last].start();
    cluster.nodes[last].wait_unready("upgrade to the version that the cluster runs");
    cluster.nodes[last].kill();
    cluster.nodes[last].spec.binary = NodeBinary::Next;
    cluster.nodes[last].start();
    cluster.nodes[last].wait_ready();
    cluster.assert_states_equal();

    // A node running the old version cannot join either.
    assert_old_version_cannot_join(&cluster);
}

#[test]
fn one_pinned_member_keeps_the_format_even_while_it_is_stopped() {
    let current = u64::from(StorageFormatRange::SUPPORTED.newest().number());
    let mut cluster = Cluster::start_prepared(3, |specs| {
        specs.iter_mut().for_each(|spec| spec.binary = NodeBinary::Next);
        specs[2].extra_flags = vec![format!("--max-format={current}")];
    });
    make_leader(&mut cluster, 0);
    for is_stopped in [false, true] {
        if is_stopped {
            cluster.nodes[2].kill();
        }
        // The leader checks the format several times in this period.
        thread::sleep(Duration::from_secs(3));
        assert_eq!(format(&cluster.nodes[0]), current, "stopped: {is_stopped}");
    }

    cluster.nodes[2].spec.extra_flags.clear();
    cluster.nodes[2].start();
    until("the format rises", || (format(&cluster.nodes[0]) > current).then_some(()).ok_or(String::new()));
}

/// A new cluster starts in format 1, which drops authors. Clients may be retrying before it is ready.
#[test]
fn first_write_to_a_new_cluster_has_the_current_format() {
    for size in [1, 3, 3, 3] {
        let mut cluster = Cluster::configure_in(TestDir::temporary(), size, |_| {});
        cluster.nodes.iter_mut().for_each(Node::start);
        let addr = cluster.addrs()[0];
        let request = Document::new("DEMO", "first").register();
        until("the registration succeeds", || match request.send(addr) {
            Ok(response) if response.status == 204 => Ok(()),
            other => Err(format!("{other:?}")),
        });
        let log = cluster.nodes[0].log();
        let position = |text| log.find(text).unwrap_or_else(|| panic!("no {text} in {log}"));
        assert!(position("storage format upgraded") < position(r#""what":"register""#), "{log}");
    }
}

/// Starts a node with the old version, which must fail, and returns its error output.
fn start_old_version(node: &mut Node) -> String {
    node.spec.binary = NodeBinary::Current;
    let before = node.log().len();
    node.start();
    until("the old version exits", || node.exited().ok_or_else(|| "still running".to_owned()).map(drop));
    let message = node.log()[before..].to_owned();
    node.kill();
    message
}

fn assert_old_version_cannot_join(cluster: &Cluster) {
    let peer = free_addr();
    let spec = &cluster.nodes[0].spec;
    let new = Node::spawn(NodeSpec {
        id: 4,
        http: free_addr(),
        peer,
        data_dir: cluster.scratch("newcomer"),
        log_file: cluster.scratch("newcomer.log"),
        initial_cluster: format!("{},4={peer}", spec.initial_cluster),
        extra_flags: vec!["--join".to_owned()],
        binary: NodeBinary::Current,
        ..spec.clone()
    });
    until("the new node listens", || new.log().contains("serving").then_some(()).ok_or(new.log()));
    let member = serde_json::json!({"node_id": 4, "peer_addr": peer.to_string()});
    until("the old version is rejected", || {
        let response = Request::post("/api/cluster/members").json(member.to_string()).expect(spec.http);
        let text = response.text();
        let is_rejected =
            response.status == 409 && text.contains("upgrade to the version that the cluster runs");
        is_rejected.then_some(()).ok_or(format!("{} {text}", response.status))
    });
}
