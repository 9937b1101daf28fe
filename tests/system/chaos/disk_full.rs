//! Disk-full faults. Each node runs on its own small file system, which the test fills.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, applications, copy_dir, until};
use serde_json::json;
use tempfile::TempDir;

use super::registration_load::RegistrationLoad;
use super::run;
use super::withdrawn::{FaultTarget, assert_withdrawn, wait_until_ready_with_warning, wait_until_unready};

const NO_SPACE: &str = "No space left on device (os error 28)";
const WITHDREW: &str = "node withdrew from the cluster";

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn leader_disk_is_full() {
    fill_disk("full disk of the leader", FaultTarget::Leader);
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn follower_disk_is_full() {
    fill_disk("full disk of a follower", FaultTarget::Follower);
}

fn fill_disk(name: &str, target: FaultTarget) {
    let disks = small_disks();
    let mut cluster = start(&disks, &[]);
    let load = RegistrationLoad::start(&cluster.addrs(), 1000, 1000);
    let index = target.index(&mut cluster);
    let addr = cluster.addrs()[index];
    load.wait_for(50, addr);
    disks[index].fill(0);
    assert_withdrawn(&cluster, index, &load, &format!("the log cannot be written: {NO_SPACE}"));
    assert_withdrawn(
        &cluster,
        index,
        &load,
        "log); free up disk space, then this node recovers automatically",
    );
    disks[index].free();
    cluster.nodes[index].wait_ready();
    disks[index].fill(0);
    wait_until_unready(addr, NO_SPACE);

    // Restarted on a full disk, the node must either exit with ENOSPC or report it on `/readyz`. It can be ready first,
    // until its log has used up whatever space the restart freed.
    cluster.nodes[index].kill();
    let earlier_withdrawals = cluster.nodes[index].log().matches(WITHDREW).count();
    cluster.nodes[index].start();
    until("the restarted node reports the full disk", || {
        if !cluster.nodes[index].is_running() {
            let log = cluster.nodes[index].log();
            let last = log.lines().last().unwrap_or_default();
            assert!(last.starts_with("rs-registry: ") && last.contains(NO_SPACE), "{last}");
            return Ok(());
        }
        let has_withdrawn = cluster.nodes[index].log().matches(WITHDREW).count() > earlier_withdrawals;
        let ready = Request::get("/readyz").send(addr).map_err(|error| error.to_string())?;
        let is_still_writing = ready.status == 200 && !has_withdrawn;
        assert!(ready.status == 503 || is_still_writing, "{} {}", ready.status, ready.text());
        let is_reported = ready.status == 503 && ready.text().contains(NO_SPACE);
        is_reported.then_some(()).ok_or_else(|| format!("{} {}", ready.status, ready.text()))
    });
    disks[index].free();
    cluster.nodes[index].restart();
    load.finish(name, &mut cluster, addr);
}

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn follower_has_no_space_to_install_a_snapshot() {
    const METADATA_BYTES: usize = 20_000;
    const INSTANCES: usize = 100;
    let disks = small_disks();
    let mut cluster = start(&disks, &["--snapshot-entries", "100", "--snapshot-keep-entries", "10"]);
    let index = cluster.follower();
    let leader = cluster.leader();
    let (addr, leader_addr) = (cluster.addrs()[index], cluster.addrs()[leader]);
    let before = cluster.wait_converged()[index].last_log_index;
    cluster.nodes[index].kill();
    for number in 0..3 * INSTANCES {
        let document = Document::new("LARGE", &format!("i-{}", number % INSTANCES))
            .set("metadata", json!({"pad": "x".repeat(METADATA_BYTES)}));
        assert_eq!(document.register().expect(leader_addr).status, 204);
    }
    until("the leader has purged the entries that the follower missed", || {
        let view = cluster.nodes[leader].view()?;
        (view.purged_index > before).then_some(()).ok_or_else(|| format!("{view:?}"))
    });
    disks[index].fill(INSTANCES * METADATA_BYTES / 4);
    cluster.nodes[index].start();
    wait_until_unready(addr, &format!("catching up with the leader; no snapshot can be written: {NO_SPACE}"));
    let snapshots = cluster.nodes[index].spec.data_dir.join("snapshot");
    until("the partial snapshot is removed", || {
        let leftovers: Vec<_> =
            fs::read_dir(&snapshots).expect("a directory").flatten().map(|it| it.path()).collect();
        leftovers.is_empty().then_some(()).ok_or_else(|| format!("{leftovers:?}"))
    });
    disks[index].free();
    cluster.nodes[index].wait_ready();
    cluster.assert_states_equal();
    assert_eq!(applications(addr)["LARGE"].len(), INSTANCES);
}

#[test]
#[ignore = "mounts a file system: tests/system/chaos/run.sh"]
fn full_history_disk_costs_only_history() {
    let disk = SmallDisk::mount().expect("this test needs permission to mount a tmpfs");
    let mut cluster = Cluster::start_with(1, &["--state-flush-interval-ms", "100"]);
    let (addr, node) = (cluster.addrs()[0], &mut cluster.nodes[0]);
    assert!(node.terminate().success());
    let history = node.spec.data_dir.join("history");
    copy_dir(&history, &disk.0.path().join("data"));
    fs::remove_dir_all(&history).expect("remove the history");
    std::os::unix::fs::symlink(disk.0.path().join("data"), &history).expect("link the history");
    node.restart();
    let wait_for_alert = |text: &str, is_expected: bool| {
        until(text, || {
            let alerts = Request::get("/api/alerts").expect(addr).text();
            (alerts.contains(text) == is_expected).then_some(()).ok_or(alerts)
        });
    };
    let register = |number: usize| {
        assert_eq!(Document::new(&format!("APP-{number}"), "i").register().expect(addr).status, 204);
    };
    disk.fill(1024 * 1024);
    register(0);
    wait_for_alert("new events replace the oldest", true);
    disk.fill(0);
    (1..150).for_each(register);
    wait_for_alert(NO_SPACE, true);
    assert_eq!(Request::get("/readyz").expect(addr).status, 200);
    let changes = || Request::get("/api/changes?kind=registered&limit=200").expect(addr).value();
    assert_eq!(changes()["gaps"][0]["cause"], "disk");

    disk.free();
    wait_for_alert("event history", false);
    until("the queued events are stored", || {
        let list = changes();
        let is_complete = list["changes"].as_array().map(Vec::len) == Some(150) && list["gaps"] == json!([]);
        is_complete.then_some(()).ok_or_else(|| list.to_string())
    });
}

#[test]
#[ignore = "mounts a file system: tests/system/chaos/run.sh"]
fn full_state_disk_recovers_once_there_is_enough_space() {
    const FAILURE: &str = "the state cannot be written";
    let disk = SmallDisk::mount().expect("this test needs permission to mount a tmpfs");
    let mut cluster = Cluster::start_with(1, &["--state-flush-interval-ms", "100"]);
    let node = &mut cluster.nodes[0];
    let addr = node.spec.http;
    assert!(node.terminate().success());
    let state = node.spec.data_dir.join("state");
    fs::remove_dir_all(&state).expect("remove the state");
    std::os::unix::fs::symlink(disk.0.path().join("data"), &state).expect("link the state");
    node.restart();

    let mut count = 0;
    let mut fail_state = || {
        disk.fill(0);
        until(FAILURE, || {
            count += 1;
            // Incompressible and large, so that sled also writes separate files.
            let pad: String = (0..2000).map(|_| format!("{:x}", rand::random::<u64>())).collect();
            let document = Document::new("LARGE", &format!("i-{count}")).set("metadata", json!({"pad": pad}));
            assert_eq!(document.lease_secs(600).register().expect(addr).status, 204);
            let readiness = Request::get("/readyz").expect(addr).text();
            readiness.contains(FAILURE).then_some(count).ok_or(readiness)
        })
    };
    let acknowledged = fail_state();
    // `fill` would briefly free everything.
    let filler = File::options().write(true).open(disk.filler()).unwrap();
    filler.set_len(filler.metadata().unwrap().len() - (5 << 20)).unwrap();
    drop(filler);
    thread::sleep(Duration::from_secs(3));
    assert!(!node.log().contains("restarting"), "a serving node restarted on a nearly full disk");

    disk.free();
    wait_until_ready_with_warning(addr, "state", None);
    assert_eq!(applications(addr)["LARGE"].len(), acknowledged);

    // This panics if the shutdown hangs.
    fail_state();
    node.terminate();
}

/// A tmpfs that is unmounted on drop. Large enough for a minute of registrations at any rate.
pub struct SmallDisk(pub TempDir);

impl SmallDisk {
    pub fn mount() -> Result<Self, String> {
        let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
        run(&["mount", "-t", "tmpfs", "-o", "size=256m", "tmpfs", &dir.path().display().to_string()])?;
        fs::create_dir(dir.path().join("data")).map_err(|error| error.to_string())?;
        Ok(Self(dir))
    }

    /// Fills the disk until at most `free` bytes are free.
    pub fn fill(&self, free: usize) {
        let filler = self.filler();
        let mut file = File::create(&filler).expect("create the filler file");
        while file.write_all(&[b'x'; 4096]).is_ok() {}
        let length = file.metadata().expect("filler file metadata").len();
        file.set_len(length.saturating_sub(free as u64)).expect("truncate the filler file");
    }

    fn free(&self) {
        fs::remove_file(self.filler()).expect("remove the filler file");
    }

    fn filler(&self) -> PathBuf {
        self.0.path().join("filler")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily: the nodes may still be running if the test failed.
        let umount = Command::new("umount").arg("--lazy").arg(self.0.path()).stderr(Stdio::null()).status();
        assert!(umount.is_ok_and(|status| status.success()) || std::thread::panicking(), "umount");
    }
}

fn small_disks() -> Vec<SmallDisk> {
    (0..3).map(|_| SmallDisk::mount().expect("this test needs permission to mount a tmpfs")).collect()
}

/// Starts a three-node cluster with one node on each disk.
fn start(disks: &[SmallDisk], flags: &[&str]) -> Cluster {
    Cluster::start_prepared(3, |specs| {
        for (spec, disk) in specs.iter_mut().zip(disks) {
            spec.data_dir = disk.0.path().join("data");
            spec.extra_flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        }
    })
}
