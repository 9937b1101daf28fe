//! Generates the stored messages from `proto/registry.proto`, without a system protoc.

/// With a link to the file of the repository: a package has only what is in its own folder.
const PROTO: &str = "proto";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed={PROTO}/registry.proto");
    let messages = protox::compile(["registry.proto"], [PROTO])?;
    // Boxed so that the rare alert update does not enlarge every decoded heartbeat.
    let config =
        tonic_prost_build::configure().boxed(".rs_registry.registry.v1.Command.command.update_alert");
    config.bytes(".").btree_map(".").compile_fds(messages)?;
    Ok(())
}
