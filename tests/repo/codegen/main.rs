//! Checks that the code generated from `proto/` is up to date. `UPDATE_PROTO=1` rewrites it instead.
//!
//! The code is committed, so that building the server does not compile a protobuf compiler first.

use std::path::Path;
use std::{env, fs};

use tonic_prost_build::{Builder, configure};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");

fn check(schema: &str, builder: Builder, directory: &str) {
    let descriptors = protox::compile([schema], [Path::new(ROOT).join("proto")]).unwrap();
    let package = descriptors.file.iter().find(|file| file.name() == schema).unwrap().package();
    let name = format!("{package}.rs");
    let output = tempfile::tempdir().unwrap();
    builder.bytes(".").btree_map(".").out_dir(output.path()).compile_fds(descriptors).unwrap();
    let generated = fs::read_to_string(output.path().join(&name)).unwrap();

    let path = Path::new(ROOT).join(directory).join(&name);
    if env::var_os("UPDATE_PROTO").is_some() {
        fs::write(&path, &generated).unwrap();
    }
    assert!(
        fs::read_to_string(&path).unwrap().lines().eq(generated.lines()),
        "{directory}/{name} does not match {schema}: run UPDATE_PROTO=1 cargo test -p rs-registry-codegen"
    );
}

#[test]
fn registry_code_is_up_to_date() {
    // Boxed so that the rare alert update does not enlarge every decoded heartbeat.
    let builder = configure().boxed(".rs_registry.registry.v1.Command.command.update_alert");
    check("registry.proto", builder, "crates/core/proto/generated");
}

#[test]
fn peer_code_is_up_to_date() {
    let builder =
        configure().extern_path(".rs_registry.registry.v1", "::rs_registry_core::encoding::message");
    check("peer.proto", builder, "proto/generated");
}

#[test]
fn history_code_is_up_to_date() {
    check("history.proto", configure(), "proto/generated");
}

#[test]
fn xds_code_is_up_to_date() {
    check("xds.proto", configure(), "proto/generated");
}
