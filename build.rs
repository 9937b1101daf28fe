//! Links in the allocator configuration.

/// Allocator options, read at process startup.
const ALLOCATOR_SETTINGS: &str = "src/allocator_settings.c";

/// Links an object file rather than a static library: the allocator defines a weak symbol of the same name,
/// and the linker does not search libraries for a symbol that is already defined.
fn main() {
    println!("cargo::rerun-if-changed={ALLOCATOR_SETTINGS}");
    for object in cc::Build::new().file(ALLOCATOR_SETTINGS).compile_intermediates() {
        println!("cargo::rustc-link-arg-bins={}", object.display());
    }
}
