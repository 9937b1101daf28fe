//! Backing up a running cluster and restoring the backup into a new one.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::{fs, thread};

use rs_registry_testkit::{
    Cluster, Document, Node, NodeBinary, NodeSpec, Request, SERVER, TestDir, Timers, applications, free_addr,
    repository_root, run_err, run_ok, until, worker_threads,
};

fn path_str(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// An instance whose lease outlasts the test.
fn document(app: &str, id: &str) -> Document {
    Document::new(app, id).lease_secs(600)
}

/// Registers an instance, retrying on 503 like a real client.
fn register(addr: SocketAddr, app: &str, id: &str) {
    document(app, id).register().expect_eventually(addr, 204);
}

/// A cluster restored from a backup file.
struct RestoredCluster {
    nodes: Vec<Node>,
    _dir: TestDir,
}

impl RestoredCluster {
    fn restore(file: &Path, ids: &[u64]) -> Self {
        let dir = TestDir::temporary();
        let addrs: Vec<_> = ids.iter().map(|id| (*id, free_addr(), free_addr())).collect();
        let initial: Vec<String> = addrs.iter().map(|(id, _, peer)| format!("{id}={peer}")).collect();
        let initial_cluster = initial.join(",");
        let spec = |(id, http, peer): (u64, SocketAddr, SocketAddr)| NodeSpec {
            id,
            http,
            peer,
            data_dir: dir.path().join(format!("node-{id}")),
            log_file: dir.path().join(format!("node-{id}.log")),
            initial_cluster: initial_cluster.clone(),
            extra_flags: vec!["--cluster-name".to_owned(), "restored".to_owned()],
            environment: Vec::new(),
            timers: Timers::default(),
            threads: Some(worker_threads()),
            checks_liveness: true,
            wrapper: Vec::new(),
            binary: NodeBinary::Current,
            credentials: Default::default(),
        };
        let specs: Vec<NodeSpec> = addrs.into_iter().map(spec).collect();
        for spec in &specs {
            let output = run_ok(&restore_args(file, spec, "restored"));
            let noun = if ids.len() == 1 { "voter" } else { "voters" };
            assert!(output.contains(&format!("({} {noun}, ", ids.len())), "{output}");
            assert_eq!(output.contains("restore the other nodes"), ids.len() > 1, "{output}");
        }
        let mut nodes: Vec<Node> = specs.into_iter().map(Node::spawn).collect();
        nodes.iter_mut().for_each(Node::wait_ready);
        Self { nodes, _dir: dir }
    }

    fn leader(&self) -> usize {
        until("the restored cluster has a leader", || {
            let is_leader = |node: &Node| node.view().is_ok_and(|view| view.is_leader());
            self.nodes.iter().position(is_leader).ok_or_else(|| "none".to_owned())
        })
    }
}

fn restore_args(file: &Path, spec: &NodeSpec, cluster: &str) -> Vec<String> {
    let id = spec.id.to_string();
    let (dir, initial) = (path_str(&spec.data_dir), spec.initial_cluster.as_str());
    let flags = [
        ("--in", path_str(file)),
        ("--data-dir", dir),
        ("--node-id", id.as_str()),
        ("--initial-cluster", initial),
    ];
    let flags = flags.into_iter().chain([("--cluster-name", cluster)]);
    let flags = flags.flat_map(|(name, value)| [name.to_owned(), value.to_owned()]);
    std::iter::once("restore".to_owned()).chain(flags).collect()
}

fn overrides(addr: SocketAddr) -> serde_json::Value {
    Request::get("/serverinfo/statusoverrides").expect(addr).value()
}

/// A backup contains every write acknowledged before it started, and does not block writes.
#[test]
fn acknowledged_writes_survive_backup_and_restore() {
    let mut cluster = Cluster::start_with(3, &["--snapshot-entries", "100"]);
    let addrs = cluster.addrs();
    for number in 0..30 {
        register(addrs[number % 3], "BEFORE", &format!("i-{number}"));
    }
    let out_of_service = format!("{}/status?value=OUT_OF_SERVICE", document("BEFORE", "i-7").path());
    Request::put(&out_of_service).expect_eventually(addrs[1], 200);
    let follower = cluster.follower();
    let url = format!("http://{}", addrs[follower]);
    let file = cluster.scratch("backup");

    let (stop, written) = (AtomicBool::new(false), AtomicUsize::new(0));
    let (acknowledged, output, after) = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            // The bound is only reached if the test panics; it keeps the thread from running forever.
            for number in 0..5000 {
                if stop.load(Ordering::Acquire) {
                    break;
                }
                register(addrs[number % 3], "MEANWHILE", &format!("i-{number}"));
                written.store(number + 1, Ordering::Release);
            }
        });
        until("the writer has started", || {
            (written.load(Ordering::Acquire) > 5).then_some(()).ok_or("few".into())
        });
        let acknowledged = written.load(Ordering::Acquire);
        let output = run_ok(&["backup", "--out", path_str(&file), "--urls", &url]);
        let after = written.load(Ordering::Acquire);
        until("writes continue after the backup", || {
            (written.load(Ordering::Acquire) > after + 5).then_some(()).ok_or("few".into())
        });
        stop.store(true, Ordering::Release);
        writer.join().expect("writer panicked");
        (acknowledged, output, after)
    });
    assert!(output.contains("cluster \"rs-registry\"") && output.contains("sha256"), "{output}");
    assert_eq!(run_ok(&["backup", "verify", path_str(&file)]), output);
    assert!(run_err(&["backup", "--out", path_str(&file), "--urls", &url]).contains("--force"));
    let before = applications(addrs[0])["BEFORE"].clone();
    let expected_overrides = overrides(addrs[0]);
    let old_index = cluster.wait_converged()[0].last_log_index.expect("last log index");
    for node in &mut cluster.nodes {
        node.kill();
    }

    for ids in [&[11, 12, 13][..], &[5]] {
        let mut restored = RestoredCluster::restore(&file, ids);
        for node in &restored.nodes {
            let restored_apps = applications(node.spec.http);
            assert_eq!(restored_apps["BEFORE"], before);
            let concurrent = &restored_apps["MEANWHILE"];
            assert!((0..acknowledged).all(|number| concurrent.contains_key(&format!("i-{number}"))));
            assert!(concurrent.len() <= after + 1, "{} of {after}", concurrent.len());
            assert_eq!(overrides(node.spec.http), expected_overrides);
            // The index restarts far above the old cluster's, so ETags of the two clusters never collide.
            let index: u64 = applied_index(node.spec.http);
            assert!(index > old_index + 1_000_000_000, "{index} after {old_index}");
        }
        assert_cluster_operational(&mut restored);
    }
    assert_invalid_restores_rejected(&cluster, &file);
}

fn applied_index(addr: SocketAddr) -> u64 {
    let response = Request::get("/eureka/apps").accept_json().expect(addr);
    response.header("x-registry-index").and_then(|index| index.parse().ok()).expect("index header")
}

/// Checks that the restored cluster accepts writes and renewals, and that writes survive a leader failure and
/// restart.
fn assert_cluster_operational(restored: &mut RestoredCluster) {
    let size = restored.nodes.len();
    let leader = restored.leader();
    let addr = restored.nodes[leader].spec.http;
    until("a renewal succeeds", || match document("BEFORE", "i-0").renew().expect(addr).status {
        200 => Ok(()),
        503 => Err("unavailable".to_owned()),
        status => panic!("renewing a restored instance returned {status}"),
    });
    register(restored.nodes[0].spec.http, "AFTER", "first");
    restored.nodes[leader].kill();
    if size > 1 {
        let other = restored.nodes[(leader + 1) % size].spec.http;
        document("AFTER", "second").register().retry_until(other, &[204]);
    }
    restored.nodes[leader].start();
    restored.nodes[leader].wait_ready();
    for node in &restored.nodes {
        let read = Request::get("/eureka/apps?consistency=linearizable");
        read.expect_eventually(node.spec.http, 200);
        assert_eq!(applications(node.spec.http)["AFTER"].len(), size.min(2));
    }
    until("state hashes match", || {
        let views: Result<Vec<_>, _> = restored.nodes.iter().map(Node::view).collect();
        let views = views?;
        let same = views.iter().all(|view| view.state_hash == views[0].state_hash);
        same.then_some(()).ok_or_else(|| format!("{views:?}"))
    });
}

/// Checks that a rejected restore reports the reason and leaves no usable data directory behind.
fn assert_invalid_restores_rejected(cluster: &Cluster, file: &Path) {
    let mut spec = cluster.nodes[0].spec.clone();
    let fresh = cluster.scratch("refused");
    spec.data_dir.clone_from(&fresh);
    let intact = fs::read(file).expect("read backup");
    let corrupt = cluster.scratch("damaged");
    for length in [0, 9, 60, intact.len() / 2, intact.len() - 1] {
        fs::write(&corrupt, &intact[..length]).expect("write truncated backup");
        run_err(&restore_args(&corrupt, &spec, "restored"));
    }
    let mut flipped = intact.clone();
    flipped[intact.len() / 3] ^= 1;
    fs::write(&corrupt, flipped).expect("write corrupt backup");
    assert!(run_err(&restore_args(&corrupt, &spec, "restored")).contains("is corrupt"));
    assert!(run_err(&restore_args(file, &spec, "rs-registry")).contains("--same-name"));
    assert!(run_err(&restore_args(file, &spec, "a name")).contains("--cluster-name"));
    spec.id = 9;
    assert!(run_err(&restore_args(file, &spec, "restored")).contains("does not include node 9"));
    spec.id = 1;
    assert!(!fresh.exists());
    spec.data_dir.clone_from(&cluster.nodes[0].spec.data_dir);
    assert!(run_err(&restore_args(file, &spec, "restored")).contains("already belongs to node 1"));
}

#[test]
fn backup_without_quorum_requires_local_consistency() {
    let mut cluster = Cluster::start(3);
    let addr = cluster.addrs()[0];
    register(addr, "DEMO", "i-1");
    cluster.wait_converged();
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    let (file, url) = (cluster.scratch("backup"), format!("http://{addr}"));
    let backup_args = ["backup", "--out", path_str(&file), "--urls", &url];
    assert!(run_err(&backup_args).contains("--consistency local"));
    assert!(!file.exists());
    let local: Vec<&str> = backup_args.into_iter().chain(["--consistency", "local"]).collect();
    assert!(run_ok(&local).contains(" 1 instance, "));
    let restored = RestoredCluster::restore(&file, &[1]);
    assert_eq!(applications(restored.nodes[0].spec.http)["DEMO"].len(), 1);
}

/// Takes a backup of the first node into `dir`, under each name in turn.
fn back_up(cluster: &Cluster, dir: &Path, names: &[&str]) {
    let addr = cluster.addrs()[0];
    until("the cluster has an ID", || {
        let status = Request::get("/api/cluster").expect(addr).value();
        if status["cluster_id"].is_string() { Ok(()) } else { Err(status.to_string()) }
    });
    for name in names {
        register(addr, "DEMO", name);
        run_ok(&["backup", "--out", path_str(&dir.join(name)), "--urls", &format!("http://{addr}")]);
    }
}

/// Prunes all files in `dir`, each listed twice, and returns the names of those that remain.
fn prune(dir: &Path, keep: &str) -> Vec<String> {
    let names = || {
        let entries = fs::read_dir(dir).expect("list backups");
        let mut names: Vec<String> =
            entries.map(|entry| entry.expect("entry").file_name().into_string().expect("UTF-8")).collect();
        names.sort();
        names
    };
    let mut args = ["backup", "prune", "--keep", keep].map(str::to_owned).to_vec();
    for name in names() {
        args.extend([dir.join(&name), dir.join(".").join(&name)].map(|path| path_str(&path).to_owned()));
    }
    run_ok(&args);
    names()
}

#[test]
fn pruning_keeps_the_last_backup_from_before_a_data_loss() {
    let dir = TestDir::temporary();
    let dir = dir.path();
    // The names do not sort by age.
    back_up(&Cluster::start(1), dir, &["old-c", "old-b", "old-a"]);
    assert_eq!(prune(dir, "3"), ["old-a", "old-b", "old-c"]);
    assert_eq!(prune(dir, "2"), ["old-a", "old-b"]);

    let emptied = Cluster::start(1);
    back_up(&emptied, dir, &["new-1", "new-2", "new-3"]);
    assert_eq!(prune(dir, "2"), ["new-2", "new-3", "old-a"]);
    back_up(&emptied, dir, &["new-4"]);
    assert_eq!(prune(dir, "1"), ["new-4", "old-a"]);

    let cluster_id = |name: &str| {
        let file = dir.join(name);
        let json = run_ok(&["backup", "verify", path_str(&file), "--json"]);
        let summary: serde_json::Value = serde_json::from_str(&json).expect("JSON");
        let id = summary["cluster_id"].as_str().expect("a cluster ID").to_owned();
        assert!(run_ok(&["backup", "verify", path_str(&file)]).contains(&id));
        id
    };
    assert_ne!(cluster_id("old-a"), cluster_id("new-4"));
}

#[test]
fn pruning_neither_counts_nor_deletes_unreadable_files() {
    let dir = TestDir::temporary();
    let dir = dir.path();
    back_up(&Cluster::start(1), dir, &["1", "2", "3"]);
    let newest = fs::read(dir.join("3")).expect("read backup");
    fs::write(dir.join("3"), &newest[..newest.len() - 1]).expect("truncate backup");
    fs::write(dir.join("notes"), "not a backup").expect("write file");
    assert_eq!(prune(dir, "1"), ["2", "3", "notes"]);
}

#[test]
fn chart_scripts_keep_and_list_the_backup_from_before_a_data_loss() {
    let dir = TestDir::temporary();
    let dir = dir.path();
    let run_script = |name: &str, cluster: &Cluster| {
        let path = repository_root().join("deploy/helm/rs-registry/scripts").join(name);
        let script = fs::read_to_string(path).expect("read script");
        let script = script.replace("cd /backups", "").replace("/rs-registry ", "\"$SERVER\" ");
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).current_dir(dir).env("SERVER", &*SERVER);
        shell.env("CLUSTER_NAME", "registry").env("KEEP", "1");
        shell.env("RS_REGISTRY_URLS", format!("http://{}", cluster.addrs()[0]));
        let output = shell.output().expect("run script");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("UTF-8")
    };
    let original = Cluster::start(1);
    // The first run finds nothing to prune.
    run_script("backup", &original);
    let first = fs::read_dir(dir).expect("list backups").next().expect("a backup").expect("entry");
    fs::remove_file(first.path()).expect("delete backup");

    let [other_name, older, last] = [
        "registry-2-20200101T000000Z.backup",
        "registry-20200101T000000Z.backup",
        "registry-20200102T000000Z.backup",
    ];
    back_up(&original, dir, &[other_name, older, last]);
    let emptied = Cluster::start(1);
    run_script("backup", &emptied);

    let listed = run_script("list", &emptied);
    let summary = |name: &str| listed.lines().find(|line| line.starts_with(name));
    assert_eq!(listed.lines().count(), 3, "{listed}");
    assert!(summary(other_name).is_some() && summary(older).is_none(), "{listed}");
    assert!(summary(last).is_some_and(|line| line.contains(" 3 instances,")), "{listed}");
    assert!(listed.contains(" 0 instances,"), "{listed}");
}
