//! Shifts a node's wall clock with libfaketime.

use std::fs;
use std::path::Path;

use crate::node::NodeSpec;

const LIBRARY_DIR: &str = "/usr/lib";
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";

impl NodeSpec {
    /// Offsets the wall clock by what `offset_file` contains at each moment, such as `+1h` or `-90` seconds.
    pub fn fake_wall_clock(&mut self, offset_file: &Path) {
        let triplets = fs::read_dir(LIBRARY_DIR).into_iter().flatten().flatten();
        let library = triplets.map(|triplet| triplet.path().join(LIBRARY)).find(|library| library.exists());
        let library =
            library.unwrap_or_else(|| panic!("{LIBRARY_DIR}/*/{LIBRARY} not found: install libfaketime"));
        let variables = [
            ("LD_PRELOAD", library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", offset_file.display().to_string()),
            ("FAKETIME_NO_CACHE", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("NO_FAKE_STAT", "1".to_owned()),
        ];
        self.environment.extend(variables.map(|(name, value)| (name.to_owned(), value)));
    }
}
