//! Resolves resource names: an application name or VIP address, with an optional port suffix.

use rs_registry_core::view::{ServiceMembers, View};

/// The port suffix with which Envoy selects the gRPC port, as in `ORDERS:grpc`.
const GRPC_PORT_NAME: &str = "grpc";

/// Returns the instances that `name` resolves to.
pub(crate) fn members<'v>(view: &'v View, name: &str) -> Option<ServiceMembers<'v>> {
    resolve(view, name).map(|(_, members)| members)
}

/// Returns the registered name and its instances. Users often append a port out of habit, so `orders:8080`
/// resolves to `orders` unless `orders:8080` is itself registered. `ORDERS:grpc` always resolves to `ORDERS`
/// if that is registered.
pub(crate) fn resolve<'n, 'v>(view: &'v View, name: &'n str) -> Option<(&'n str, ServiceMembers<'v>)> {
    let bare = without_port(name);
    let names = if has_grpc_suffix(name) { [bare, name] } else { [name, bare] };
    names.into_iter().find_map(|name| Some((name, view.members(name)?)))
}

pub(crate) fn without_port(name: &str) -> &str {
    match name.rsplit_once(':') {
        Some((host, port)) if is_port(port) => host,
        _ => name,
    }
}

/// Whether the name ends in `:grpc`.
pub(crate) fn has_grpc_suffix(name: &str) -> bool {
    name.rsplit_once(':').is_some_and(|(_, port)| port.eq_ignore_ascii_case(GRPC_PORT_NAME))
}

/// Returns the name of the Envoy cluster for an application's gRPC port.
pub(crate) fn with_grpc_suffix(application: &str) -> String {
    format!("{application}:{GRPC_PORT_NAME}")
}

fn is_port(text: &str) -> bool {
    text.eq_ignore_ascii_case(GRPC_PORT_NAME) || text.parse::<u16>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_suffix_is_stripped() {
        for (name, expected) in
            [("orders:8080", "orders"), ("ORDERS:grpc", "ORDERS"), ("orders", "orders"), ("a:b", "a:b")]
        {
            assert_eq!(without_port(name), expected);
        }
        assert!(
            has_grpc_suffix(&with_grpc_suffix("ORDERS"))
                && !has_grpc_suffix("grpc")
                && !has_grpc_suffix("orders:80")
        );
    }
}
