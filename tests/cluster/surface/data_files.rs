//! The names of the files in a data directory.

use std::fs;
use std::path::{Path, PathBuf};

use rs_registry_testkit::{Cluster, Document, until};

use super::{Names, Snapshot};

/// The files in the data directory, except for sled's own. Each run of digits is replaced by `N`.
fn data_files(dir: &Path) -> Names {
    let pattern = |path: &Path| {
        let path = path.strip_prefix(dir).unwrap();
        let path = if path.starts_with("state") { Path::new("state/") } else { path };
        let mut characters: Vec<char> =
            path.to_string_lossy().replace(char::is_numeric, "N").chars().collect();
        characters.dedup_by(|a, b| (*a, *b) == ('N', 'N'));
        String::from_iter(characters)
    };
    files_below(dir).iter().map(|path| pattern(path)).collect()
}

/// Which optional names appear depends on timing, so this test does not require that all of them are recorded.
#[test]
fn file_names_are_unchanged() {
    let cluster = Cluster::start_with(1, &["--snapshot-entries", "100", "--snapshot-keep-entries", "20"]);
    let addr = cluster.addrs()[0];
    let data_dir = &cluster.nodes[0].spec.data_dir;
    // Enough log entries for a snapshot.
    for _ in 0..120 {
        assert_eq!(Document::new("ORDERS", "b").register().expect(addr).status, 204);
    }
    let snapshot = Snapshot::load("data_files");
    let current = until("the node has written every file", || {
        let current = data_files(data_dir);
        snapshot.check_none_removed(|name| current.contains(name)).map(|()| current)
    });
    snapshot.record(&current);
}

/// Lists all files below `dir`.
fn files_below(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}
