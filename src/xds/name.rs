//! Resolves resource names: an application name or VIP address, with an optional port suffix.

use rs_registry_core::view::{Members, View};

/// The port suffix with which Envoy selects the gRPC port, as in `ORDERS:grpc`.
const GRPC: &str = "grpc";

/// Returns the instances that `name` resolves to.
pub fn members<'v>(view: &'v View, name: &str) -> Option<Members<'v>> {
    spoken(view, name).map(|(_, members)| members)
}

/// Returns the registered name and its instances. Users often append a port out of habit, so `orders:8080`
/// resolves to `orders` unless `orders:8080` is itself registered. `ORDERS:grpc` always resolves to `ORDERS`
/// if that is registered.
pub fn spoken<'n, 'v>(view: &'v View, name: &'n str) -> Option<(&'n str, Members<'v>)> {
    let bare = without_port(name);
    let names = if wants_grpc(name) { [bare, name] } else { [name, bare] };
    names.into_iter().find_map(|name| Some((name, view.members(name)?)))
}

pub fn without_port(name: &str) -> &str {
    match name.rsplit_once(':') {
        Some((host, port)) if is_port(port) => host,
        _ => name,
    }
}

/// Whether the name ends in `:grpc`.
pub fn wants_grpc(name: &str) -> bool {
    name.rsplit_once(':').is_some_and(|(_, port)| port.eq_ignore_ascii_case(GRPC))
}

/// Returns the name of the Envoy cluster for an application's gRPC port.
pub fn with_grpc(application: &str) -> String {
    format!("{application}:{GRPC}")
}

fn is_port(text: &str) -> bool {
    text.eq_ignore_ascii_case(GRPC) || text.parse::<u16>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_behind_a_name_is_no_part_of_it() {
        for (name, expected) in
            [("orders:8080", "orders"), ("ORDERS:grpc", "ORDERS"), ("orders", "orders"), ("a:b", "a:b")]
        {
            assert_eq!(without_port(name), expected);
        }
        assert!(wants_grpc(&with_grpc("ORDERS")) && !wants_grpc("grpc") && !wants_grpc("orders:80"));
    }
}
