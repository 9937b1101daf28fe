//! Other users of the machine cannot read a data directory, and its group keeps its access.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rs_registry_testkit::{Cluster, TestDir, run_err, run_ok};

fn mode(path: &Path) -> u32 {
    path.metadata().expect("an existing path").permissions().mode() & 0o7777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("a changed mode");
}

#[test]
fn serve_restore_and_recover_remove_only_the_access_of_other_users() {
    let mut cluster = Cluster::start(1);
    let backup = cluster.scratch("backup").display().to_string();
    let restored = cluster.scratch("restored");
    let node = &mut cluster.nodes[0];
    let dir = node.spec.data_dir.clone();
    assert_eq!(mode(&dir) & 0o007, 0);

    // As Kubernetes leaves a volume with an fsGroup.
    set_mode(&dir, 0o2775);
    let shared_mode = mode(&dir);
    node.restart();
    assert_eq!(mode(&dir), shared_mode & !0o007);

    run_ok(&["backup", &format!("--urls=http://{}", node.spec.http), "--out", &backup]);
    fs::create_dir(&restored).unwrap();
    set_mode(&restored, 0o755);
    run_ok(&["restore", "--in", &backup, "--same-name", &format!("--data-dir={}", restored.display())]);
    assert_eq!(mode(&restored), 0o750);

    node.terminate();
    set_mode(&dir, 0o755);
    run_ok(&["recover", &format!("--data-dir={}", dir.display()), "--members=1=127.0.0.1:1", "--yes"]);
    assert_eq!(mode(&dir), 0o750);
}

#[test]
fn checked_or_rejected_directory_keeps_its_mode() {
    let cluster = Cluster::configure_in(TestDir::temporary(), 1, |_| {});
    let spec = &cluster.nodes[0].spec;
    fs::create_dir_all(&spec.data_dir).unwrap();
    set_mode(&spec.data_dir, 0o755);
    run_ok(&[&["config", "check"].map(str::to_owned), &spec.arguments()[1..]].concat());
    fs::write(spec.data_dir.join("thesis.tex"), "").unwrap();
    assert!(run_err(&spec.arguments()).contains("is not empty"));
    assert_eq!(mode(&spec.data_dir), 0o755);
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs root and setpriv"]
fn node_starts_in_a_directory_of_another_user_and_protects_the_contents() {
    const NOBODY: u32 = 65_534;
    let mut cluster = Cluster::configure_in(TestDir::temporary(), 1, |_| {});
    let node = &mut cluster.nodes[0];
    let dir = node.spec.data_dir.clone();
    fs::create_dir_all(&dir).unwrap();
    set_mode(&dir, 0o777);
    std::os::unix::fs::chown(&dir, Some(NOBODY), None).expect("this test needs root");
    // Without this capability, root cannot change the mode of another user's directory.
    node.spec.wrapper = ["setpriv", "--bounding-set=-fowner"].map(str::to_owned).into();
    for _ in ["new", "existing"] {
        node.restart();
        node.wait_for_log("cannot restrict access to the data directory");
        node.terminate();
        assert_eq!(mode(&dir), 0o777);
        for entry in fs::read_dir(&dir).unwrap() {
            let path = entry.unwrap().path();
            assert_eq!(mode(&path) & 0o007, 0, "{}", path.display());
            set_mode(&path, mode(&path) | 0o005);
        }
    }
}
