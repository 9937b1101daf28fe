//! Builds the LDS API listener, the first resource that a gRPC channel requests.

use super::message::{
    Any, ApiListener, HttpConnectionManager, HttpFilter, Listener, Route, RouteAction, RouteConfiguration,
    RouteMatch, VirtualHost,
};
use super::resource_type::pack_any;

const CONNECTION_MANAGER_TYPE_URL: &str =
    "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";
const ROUTER_TYPE_URL: &str = "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router";

/// Routes all calls to the cluster of the same name.
pub(crate) fn listener(name: &str) -> Listener {
    let route = Route {
        r#match: Some(RouteMatch { prefix: Some(String::new()) }),
        route: Some(RouteAction { cluster: name.to_owned() }),
    };
    let host = VirtualHost { name: name.to_owned(), domains: vec!["*".to_owned()], routes: vec![route] };
    let router = Any { type_url: ROUTER_TYPE_URL.to_owned(), ..Any::default() };
    let manager = HttpConnectionManager {
        stat_prefix: name.to_owned(),
        route_config: Some(RouteConfiguration { name: name.to_owned(), virtual_hosts: vec![host] }),
        http_filters: vec![HttpFilter { name: "router".to_owned(), typed_config: Some(router) }],
    };
    let api_listener = ApiListener { api_listener: Some(pack_any(CONNECTION_MANAGER_TYPE_URL, &manager)) };
    Listener { name: name.to_owned(), api_listener: Some(api_listener) }
}
