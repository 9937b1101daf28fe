//! Generates code from the `.proto` files and links in the allocator configuration.

/// Allocator options, read at process startup.
const ALLOCATOR_SETTINGS: &str = "src/allocator_settings.c";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    generate_messages()?;
    link_allocator_settings();
    Ok(())
}

/// Generates protobuf messages and gRPC services without requiring a system `protoc`.
fn generate_messages() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let peer = protox::compile(["peer.proto"], ["proto"])?;
    tonic_prost_build::configure()
        .extern_path(".rs_registry.registry.v1", "::rs_registry_core::encoding::message")
        .bytes(".")
        .btree_map(".")
        .compile_fds(peer)?;
    let xds = protox::compile(["xds.proto"], ["proto"])?;
    tonic_prost_build::configure().bytes(".").btree_map(".").compile_fds(xds)?;
    Ok(())
}

/// Links an object file rather than a static library: the allocator defines a weak symbol of the same name,
/// and the linker does not search libraries for a symbol that is already defined.
fn link_allocator_settings() {
    println!("cargo::rerun-if-changed={ALLOCATOR_SETTINGS}");
    for object in cc::Build::new().file(ALLOCATOR_SETTINGS).compile_intermediates() {
        println!("cargo::rustc-link-arg-bins={}", object.display());
    }
}
