//! Links in the allocator configuration.

use std::path::PathBuf;
use std::{env, fs};

/// Allocator options, read at process startup. Embedded, because `tests/white_box/Cargo.toml` runs this script in its directory.
const ALLOCATOR_SETTINGS: &str = include_str!("src/allocator_settings.c");

/// Links an object file rather than a static library: the allocator defines a weak symbol of the same name,
/// and the linker does not search libraries for a symbol that is already defined.
fn main() {
    // Without any such line, Cargo would rerun the script after a change to any file.
    println!("cargo::rerun-if-env-changed=CC");
    let source =
        PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR")).join("allocator_settings.c");
    fs::write(&source, ALLOCATOR_SETTINGS).expect("write the allocator settings");
    for object in cc::Build::new().file(source).compile_intermediates() {
        println!("cargo::rustc-link-arg-bins={}", object.display());
    }
}
