//! Names from the clap and protobuf definitions.

use std::path::Path;

use protox::prost_reflect::DescriptorPool;

use super::{Names, ROOT, Snapshot};

/// Protobuf names are not on the wire, only numbers and types. The snapshot keeps the released names.
const RENAMED_PROTOBUF_ITEMS: &str = "InstanceChurn=Turnover LostInstance=Gone Arrivals=Came LegacyAlert=KnownTrouble \
    UpdateLegacyAlert=NoteTrouble AcknowledgeLegacyAlert=TakeTrouble OperatorOverride=KeptOverride \
    OverdueStats=Silence NodeReport=Standing legacy_alerts=known_troubles churn_records=turnovers \
    operator_overrides=kept_overrides update_legacy_alert=note_trouble \
    acknowledge_legacy_alert=take_trouble LEASE_OWNER_UNOWNED=LEASE_OWNER_NOBODY report=standing";

fn released_name(full_name: &str) -> String {
    let renames = || RENAMED_PROTOBUF_ITEMS.split(' ').filter_map(|pair| pair.split_once('='));
    let released =
        |part| renames().find(|(current, _)| *current == part).map_or(part, |(_, released)| released);
    Vec::from_iter(full_name.split('.').map(released)).join(".")
}

fn collect_command(command: &clap::Command, path: &str, names: &mut Names) {
    names.insert(path.to_owned());
    names.extend(command.get_all_aliases().map(|alias| format!("{path} alias {alias}")));
    for arg in command.get_arguments() {
        let position = command.get_positionals().position(|other| other == arg);
        let flag = match (arg.get_long(), arg.get_short()) {
            (Some(long), _) => format!("{path} --{long}"),
            (None, Some(short)) => format!("{path} -{short}"),
            (None, None) => format!("{path} positional {}", position.unwrap()),
        };
        names.extend(arg.get_short().map(|short| format!("{flag} short -{short}")));
        names
            .extend(arg.get_all_aliases().into_iter().flatten().map(|alias| format!("{flag} alias {alias}")));
        names.extend(arg.get_env().map(|variable| format!("{flag} env {}", variable.display())));
        for value in arg.get_possible_values() {
            names.extend(value.get_name_and_aliases().map(|value| format!("{flag} value {value}")));
        }
        names.insert(flag);
    }
    for subcommand in command.get_subcommands() {
        collect_command(subcommand, &format!("{path} {}", subcommand.get_name()), names);
    }
}

/// Also covers the environment variables of the settings, which are derived from the flags of `serve`.
#[test]
fn subcommands_flags_and_environment_variables() {
    let mut names = Names::new();
    collect_command(&rs_registry::cli::command(), "rs-registry", &mut names);
    Snapshot::load("command_line").assert_matches(&names);
}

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
            names.insert(format!("{} = {} {wire_type}", released_name(field.full_name()), field.number()));
        }
    }
    for enumeration in pool.all_enums() {
        names.extend(
            enumeration
                .values()
                .map(|value| format!("{} = {}", released_name(value.full_name()), value.number())),
        );
    }
    Snapshot::load("protobuf").assert_matches(&names);
}
