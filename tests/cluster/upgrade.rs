//! Forward compatibility: this version interoperates with a future one that supports a newer storage format,
//! but rejects data written in that format.

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use rs_registry_core::cluster::StorageFormats;
use rs_registry_testkit::{
    Cluster, Document, Node, NodeSpec, Program, Request, applications, free_addr, until,
};

/// Entry point for [`Program::Next`] nodes.
#[test]
#[ignore = "runs as a node's program, started by other tests"]
fn as_the_next_program() {
    let words = std::env::var("NEXT_PROGRAM_WORDS").expect("command line variable is set");
    let words: Vec<std::ffi::OsString> = serde_json::from_str::<Vec<String>>(&words)
        .expect("words")
        .into_iter()
        .map(std::ffi::OsString::from)
        .collect();
    let ended = rs_registry::cli::run_with(words, StorageFormats::THIS.and_the_next());
    std::process::exit(i32::from(ended != ExitCode::SUCCESS));
}

fn format(node: &Node) -> u64 {
    Request::get("/api/cluster").expect(node.spec.http).value()["format"].as_u64().expect("format")
}

/// Registers an instance, retrying because the leader may be restarting.
fn register(node: &Node, id: &str) {
    until("the write succeeds", || {
        match Document::new("DEMO", id).register().expect(node.spec.http).status {
            204 => Ok(()),
            status => Err(status.to_string()),
        }
    });
}

/// Stops a node with SIGTERM and restarts it with a different binary.
fn replace_program(cluster: &mut Cluster, place: usize, program: Program) {
    let node = &mut cluster.nodes[place];
    assert!(node.terminate().success(), "{}", node.log());
    node.spec.program = program;
    node.start();
    node.wait_ready();
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("create directory");
    for entry in fs::read_dir(from).expect("read directory") {
        let entry = entry.expect("directory entry");
        if entry.file_type().expect("file type").is_dir() {
            copy(&entry.path(), &to.join(entry.file_name()))
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).expect("copy file");
        }
    }
}

#[test]
fn programs_are_replaced_one_by_one_and_the_format_is_raised_when_all_know_it() {
    let this = u64::from(StorageFormats::THIS.newest().number());
    let mut cluster = Cluster::start(3);
    register(&cluster.nodes[0], "of-old");
    let last = cluster.follower();
    let others: Vec<usize> = (0..3).filter(|place| *place != last).collect();
    for place in others {
        replace_program(&mut cluster, place, Program::Next);
        register(&cluster.nodes[place], &format!("at-{place}"));
        register(&cluster.nodes[last], &format!("while-{place}-is-new"));
    }
    // Rollback is still possible while the leader runs the new version.
    replace_program(&mut cluster, last, Program::Built);
    assert!(cluster.leader() != last, "restarted node should not be the leader");
    register(&cluster.nodes[last], "mixed");
    cluster.assert_states_equal();
    assert!(cluster.nodes.iter().all(|node| format(node) == this));

    assert!(cluster.nodes[last].terminate().success());
    let (data_dir, kept) = (cluster.nodes[last].spec.data_dir.clone(), cluster.scratch("kept"));
    copy(&data_dir, &kept);
    cluster.nodes[last].spec.program = Program::Next;
    cluster.nodes[last].start();
    cluster.nodes[last].wait_ready();
    until("all nodes use the next format", || {
        let formats: Vec<u64> = cluster.nodes.iter().map(format).collect();
        (formats == [this + 1; 3]).then_some(()).ok_or(format!("{formats:?}"))
    });
    for number in 0..9 {
        register(&cluster.nodes[number % 3], &format!("new-{number}"));
    }
    cluster.assert_states_equal();
    assert_eq!(applications(cluster.nodes[last].spec.http)["DEMO"].len(), 15);

    // Rollback is no longer possible: the old version rejects the data directory.
    assert!(cluster.nodes[last].terminate().success());
    let refused = start_old(&mut cluster.nodes[last]);
    assert!(refused.contains(&format!("its data uses storage format {}", this + 1)), "{refused}");
    assert!(refused.contains("upgrade to the version that the cluster runs"), "{refused}");

    // Given an older copy of its data directory, it rejects the entries that its peers send.
    fs::remove_dir_all(&data_dir).expect("removed");
    fs::rename(&kept, &data_dir).expect("restore data directory");
    // Restart the peers: the leader remembers this node's log position and would reject a shorter log.
    let others = (0..3).filter(|place| *place != last);
    others.clone().for_each(|place| cluster.nodes[place].kill());
    others.clone().for_each(|place| cluster.nodes[place].start());
    others.for_each(|place| cluster.nodes[place].wait_ready());
    cluster.nodes[last].start();
    until("the node reports that it needs an upgrade", || {
        let ready = Request::get("/readyz").send(cluster.nodes[last].spec.http);
        let ready = ready.map_err(|error| error.to_string())?;
        let text = ready.text();
        (ready.status == 503 && text.contains("upgrade to the version that the cluster runs"))
            .then_some(())
            .ok_or(text)
    });
    cluster.nodes[last].kill();
    cluster.nodes[last].spec.program = Program::Next;
    cluster.nodes[last].start();
    cluster.nodes[last].wait_ready();
    cluster.assert_states_equal();

    // A node running the old version cannot join either.
    assert_old_newcomer_is_refused(&cluster);
}

/// Starts a node with the old version, which must fail, and returns its error output.
fn start_old(node: &mut Node) -> String {
    node.spec.program = Program::Built;
    let before = node.log().len();
    node.start();
    until("the old version exits", || node.exited().ok_or_else(|| "still running".to_owned()).map(drop));
    let message = node.log()[before..].to_owned();
    node.kill();
    message
}

fn assert_old_newcomer_is_refused(cluster: &Cluster) {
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
        program: Program::Built,
        ..spec.clone()
    });
    until("the new node listens", || new.log().contains("serving").then_some(()).ok_or(new.log()));
    let member = serde_json::json!({"node_id": 4, "peer_addr": peer.to_string()});
    until("the old version is rejected", || {
        let answer = Request::post("/api/cluster/members").json(member.to_string()).expect(spec.http);
        let text = answer.text();
        let refused = answer.status == 409 && text.contains("upgrade to the version that the cluster runs");
        refused.then_some(()).ok_or(format!("{} {text}", answer.status))
    });
}
