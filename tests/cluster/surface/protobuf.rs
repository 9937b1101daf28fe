//! The gRPC paths and field numbers, which stored data and peers depend on.
//!
//! A name is not on the wire, so edit the snapshot to rename a field. Remove a line only after reserving its number.

use std::path::Path;

use protox::prost_reflect::DescriptorPool;

use super::{Names, ROOT, Snapshot};

#[test]
fn grpc_paths_and_protobuf_field_numbers() {
    let files = ["history.proto", "peer.proto", "registry.proto", "xds.proto"];
    let descriptors = protox::compile(files, [Path::new(ROOT).join("proto")]).unwrap();
    let pool = DescriptorPool::from_file_descriptor_set(descriptors).unwrap();
    let mut names = Names::new();
    for service in pool.services() {
        names.extend(service.methods().map(|method| format!("/{}/{}", service.full_name(), method.name())));
    }
    for message in pool.all_messages() {
        for field in message.fields() {
            let wire_type = field.field_descriptor_proto().r#type().as_str_name();
            names.insert(format!("{} = {} {wire_type}", field.full_name(), field.number()));
        }
    }
    for enumeration in pool.all_enums() {
        names.extend(enumeration.values().map(|value| format!("{} = {}", value.full_name(), value.number())));
    }
    Snapshot::load("protobuf").assert_matches(&names);
}
