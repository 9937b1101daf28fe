//! Snapshot tests of the names that stored data depends on, and checks of responses against the OpenAPI document.
//!
//! Each `.txt` file in this directory lists one name per line and may only grow. To record new names, run
//! `UPDATE_SURFACE=1 tests/cluster/run.sh surface::`. That never removes a line. Routes are recorded in
//! `src/http/routing/expected_routes.txt`.

mod data_files;
mod openapi;
mod protobuf;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{env, fs};

type Names = BTreeSet<String>;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The recorded names of one kind.
struct Snapshot {
    path: PathBuf,
    names: Names,
}

impl Snapshot {
    fn load(kind: &str) -> Self {
        let path = Path::new(ROOT).join(format!("tests/cluster/surface/{kind}.txt"));
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Self { path, names: text.lines().map(str::to_owned).collect() }
    }

    /// Fails with the recorded names for which `exists` is false.
    fn check_none_removed(&self, exists: impl Fn(&str) -> bool) -> Result<(), String> {
        let removed: Vec<_> = self.names.iter().filter(|name| !exists(name)).collect();
        if removed.is_empty() {
            return Ok(());
        }
        Err(format!("names in {} were removed or renamed; restore them: {removed:#?}", self.path.display()))
    }

    /// Records `current` if `UPDATE_SURFACE` is set, and returns the names that remain unrecorded.
    fn record(mut self, current: &Names) -> Vec<&String> {
        if env::var_os("UPDATE_SURFACE").is_some() {
            self.names.extend(current.iter().cloned());
            let text: String = self.names.iter().flat_map(|name| [name, "\n"]).collect();
            fs::write(&self.path, text).unwrap();
        }
        current.iter().filter(|name| !self.names.contains(*name)).collect()
    }

    fn assert_all_recorded(self, current: &Names) {
        let added = self.record(current);
        assert!(added.is_empty(), "rerun with UPDATE_SURFACE=1 to record these new names: {added:#?}");
    }

    /// Asserts that `current` has exactly the recorded names.
    fn assert_matches(self, current: &Names) {
        self.check_none_removed(|name| current.contains(name)).unwrap_or_else(|error| panic!("{error}"));
        self.assert_all_recorded(current);
    }
}
