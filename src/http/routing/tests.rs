use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::select;
use rs_registry_core::registry::AppName;
use rs_registry_testkit::users::{PASSWORD, basic};

use super::*;
use crate::auth::audit::Requester;
use crate::auth::{Authenticator, hash};
use crate::config::BasePath;
use crate::http::base_options::{BaseOptionError, BaseOptions};
use crate::http::middleware::ConnectionState;
use crate::http::path::{PathError, RequestPath, is_prefix, segments};
use crate::http::{AccessControl, AppState, ConnectedClient, Pipeline};
use crate::node::single_node_leader;

thread_local! {
    /// The handler that was last called.
    pub(super) static LAST_HANDLER: Cell<Option<&'static str>> = const { Cell::new(None) };
}

impl AppState {
    /// Serves a request on behalf of the [`Requester`] in its extensions, if it has one.
    pub(crate) async fn handle(self: &Arc<Self>, mut request: Request) -> Response {
        let requester: Requester = request.extensions_mut().remove().unwrap_or_default();
        if let Some(principal) = requester.principal {
            request.extensions_mut().insert(principal);
        }
        let client = ConnectedClient { connection: requester.connection, ..local_client() };
        self.pipeline(None).handle_without_socket(request, client).await.map(Body::from)
    }

    fn pipeline(self: &Arc<Self>, authenticator: Option<Authenticator>) -> Pipeline {
        let config = &self.config;
        Pipeline::new(self.clone(), Arc::new(AccessControl::new(config, authenticator)))
    }
}

fn local_client() -> ConnectedClient {
    let from = ([127, 0, 0, 1], 1).into();
    ConnectedClient { from, connection: Default::default(), certificate: None, heartbeats: None }
}

fn normalize(path: &str) -> RequestPath {
    RequestPath::normalize(&mut Request::get(path).body(()).unwrap(), "")
}

/// A handler's name as the fixture spells it.
fn fixture_name(handler: &str) -> String {
    let name =
        handler.rsplit("::").next().unwrap().replace("whoami", "who_am_i").replace("openapi", "open_api");
    name.split('_').map(|word| word[..1].to_uppercase() + &word[1..]).collect()
}

/// One line per path: its `Allow` header, then the role, metrics label and handler for each method, with `-`
/// for an unsupported method.
const ROUTES: &str = include_str!("expected_routes.txt");

const ROLES: [Role; 3] = [Role::Read, Role::Write, Role::Admin];
const METHODS: [Method; 7] =
    [Method::GET, Method::HEAD, Method::OPTIONS, Method::POST, Method::PUT, Method::DELETE, Method::PATCH];

/// Renders the `expected_routes.txt` line for a path.
fn line(path: &str) -> String {
    let mut groups: Vec<(String, Vec<String>)> = Vec::new();
    let mut allow = String::new();
    for method in METHODS {
        let (endpoint, _) = lookup(&method, &canonical_path(path)).unwrap();
        let normalized = normalize(path);
        let destination = match endpoint.route {
            None if normalized.error.is_some() => "400".to_owned(),
            None => "404".to_owned(),
            Some(path) if endpoint.handler_name.contains("other_methods") => {
                allow = format!(" ({})", routes::all().find(|route| route.path == path).unwrap().allow());
                "-".to_owned()
            }
            Some(_) => fixture_name(endpoint.handler_name),
        };
        let role = endpoint.access.role(&method).map_or("open", Role::as_str);
        let label = normalized.label(&method, endpoint.label);
        let description = format!("{role} {} {destination}", label.as_str());
        match groups.iter_mut().find(|(known, _)| *known == description) {
            Some((_, methods)) => methods.push(method.to_string()),
            None => groups.push((description, vec![method.to_string()])),
        }
    }
    let groups: Vec<String> = groups
        .into_iter()
        .map(|(description, methods)| format!("{} {description}", methods.join(" ")))
        .collect();
    format!("{path}{allow}: {}", groups.join("; "))
}

fn path_of(line: &str) -> &str {
    line.split(' ').next().unwrap().trim_end_matches(':')
}

/// Any difference here is visible to clients, permissions or metrics dashboards.
#[test]
fn routes_match_the_fixture() {
    for expected in ROUTES.lines() {
        assert_eq!(line(path_of(expected)), expected);
    }
}

/// The lowest role with which the fixture lets each handler run.
fn required_roles() -> BTreeMap<&'static str, Option<Role>> {
    let mut required = BTreeMap::new();
    for group in ROUTES.lines().flat_map(|line| line.split("; ")) {
        let words: Vec<&str> = group.split(' ').collect();
        let [.., role, _, handler] = words[..] else { panic!("{group}") };
        let role = ROLES.into_iter().find(|known| known.as_str() == role);
        let lowest = required.entry(handler).or_insert(role);
        *lowest = role.min(*lowest);
    }
    required
}

/// A path of the fixture, in which some segments are spelled differently.
fn odd_path() -> impl Strategy<Value = String> {
    let paths: Vec<&str> = ROUTES.lines().map(path_of).collect();
    (select(paths), prop::array::uniform9(0..24_u8)).prop_map(|(path, spellings)| {
        let spell = |(segment, spelling): (&str, u8)| match spelling {
            0 => format!("//{segment}/"),
            1 => format!("/{segment};a=b"),
            2 if !segment.is_empty() => format!("/%{:02x}{}", segment.as_bytes()[0], &segment[1..]),
            3 => format!("/actuator/health/../../{segment}"),
            4 => format!("/v2/lane-a/{segment}"),
            5 => "/;".to_owned(),
            _ => format!("/{segment}"),
        };
        path.split('/').skip(1).zip(spellings).map(spell).collect()
    })
}

#[test]
fn no_handler_runs_without_its_role() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let _runtime = runtime.enter();
    let node = runtime.block_on(single_node_leader(dir.path()));
    let hash = hash(PASSWORD.as_bytes()).unwrap();
    let user = |role| format!("[[user]]\nname = '{role}'\npassword_hash = '{hash}'\nrole = '{role}'\n");
    let file = dir.path().join("auth.toml");
    std::fs::write(&file, ROLES.map(Role::as_str).map(user).concat()).unwrap();
    let (authenticator, _watcher) = Authenticator::from_file(file, None).unwrap();
    let pipeline = node.http_state().pipeline(Some(authenticator));
    let required = required_roles();
    // Returns the name of the handler that ran, unless it was a fallback.
    let call = |method: &Method, path: &str, role: Option<Role>| {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(role) = role {
            request = request.header("authorization", basic(role.as_str(), PASSWORD).authorization.unwrap());
        }
        let connection = ConnectionState::new(local_client(), true);
        drop(runtime.block_on(pipeline.handle(request.body(Body::empty()).unwrap(), &connection)));
        let handler = LAST_HANDLER.take()?;
        let is_fallback = handler.contains("not_found") || handler.contains("other_methods");
        (!is_fallback).then(|| fixture_name(handler))
    };
    assert_eq!(call(&Method::DELETE, "/v2/apps/A/i", Some(Role::Write)).as_deref(), Some("Cancel"));
    proptest!(|(path in odd_path())| {
        for method in &METHODS {
            for role in [None, Some(Role::Read), Some(Role::Write)] {
                if let Some(handler) = call(method, &path, role) {
                    prop_assert!(role >= required[&*handler], "{method} ran {handler} as {role:?}");
                }
            }
        }
    });
}

/// A long poll holds this future, so its size is multiplied by the number of clients.
#[test]
fn delta_handler_future_is_small() {
    fn future_size<A, F>(_: fn(A) -> F) -> usize {
        size_of::<F>()
    }
    let size = future_size(crate::http::eureka::read::delta);
    assert!(size <= 2500, "{size} bytes");
}

/// All routes except the dashboard's assets.
fn api_routes() -> impl Iterator<Item = Route> {
    routes::all().filter(|route| route.methods[0].1.session != Some(SessionUse::Page))
}

#[test]
fn fixture_covers_every_route() {
    let known: BTreeSet<&str> = ROUTES.lines().map(path_of).collect();
    for route in api_routes() {
        let path = route.path.replace("{app}", "A").replace("{id}", "i").replace("{name}", "i");
        assert!(known.contains(path.as_str()), "add to expected_routes.txt: {}", line(&path));
    }
}

#[test]
fn openapi_document_has_every_route_with_its_role() {
    let mut expected = BTreeSet::new();
    for route in api_routes() {
        for (method, _) in &route.methods {
            let role = route.access.role(method).map_or("none", Role::as_str);
            expected.insert(format!("{method} {} {role}", route.path).to_lowercase());
        }
    }
    let document: serde_json::Value = serde_json::from_str(rs_registry_api::OPENAPI).unwrap();
    let mut documented = BTreeSet::new();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            documented.insert(format!("{method} {path} {}", operation["x-required-role"].as_str().unwrap()));
        }
    }
    let differences: Vec<_> = expected.symmetric_difference(&documented).collect();
    assert!(differences.is_empty(), "update crates/api/tests/routes.toml: {differences:#?}");
}

/// Aliases of other servers' endpoints. They are valid base paths, because they resolve to the same handlers.
const ALIAS_PREFIXES: [&str; 3] = ["health", "info", "management"];

#[test]
fn base_path_cannot_shadow_a_route() {
    let is_reserved = |segment: &&str| !segment.contains('.') && !ALIAS_PREFIXES.contains(segment);
    let routes = routes::all().filter(|route| !is_eureka(route.path));
    for first in routes.filter_map(|route| segments(route.path).next()).filter(is_reserved) {
        assert!(first.parse::<BasePath>().is_err(), "BasePath allows /{first}");
    }
}

fn two_names(path: &str) -> Vec<String> {
    let (_, mut names) = resolve_route(&Method::PUT, path).unwrap();
    names.resize(2, String::new());
    names
}

#[test]
fn path_parameters_are_decoded_separately() {
    for (path, app, id) in [
        ("/eureka/apps/a/host:a:80", "a", "host:a:80"),
        ("/eureka/v2/apps/a/host%3Aa%3A80/", "a", "host:a:80"),
        ("/v1//apps/a/x%2Fy/status", "a", "x/y"),
        ("/eureka/apps/%C5%BC/x+y%20z", "ż", "x+y z"),
        ("/eureka/apps/a;b=1/x;v=1/", "a", "x"),
        ("/eureka/apps/a/x%3Bv", "a", "x;v"),
        ("/eureka/apps/;v=1/%2541", "", "%41"),
        ("/%65ureka/apps/a/i", "a", "i"),
        ("/eureka/instances/i", "i", ""),
        ("/api/instances/a/x;v%2F", "a", "x;v/"),
        ("/api/cluster/members/4/promote", "4", ""),
    ] {
        assert_eq!(two_names(path), [app, id], "{path}");
    }
}

#[test]
fn application_is_extracted_from_path() {
    for path in ["/eureka/apps/A", "/eureka/v2/apps/A/i/status", "/v1/apps//A;v=1/i", "/v2/apps/A/i/nothing"]
    {
        assert_eq!(normalize(path).application(), Some("A"), "{path}");
    }
    for path in ["/eureka/apps", "/eureka/apps/delta", "/eureka/vips/A", "/apps/A", "/a/b/c/d/e/f/g"] {
        assert_eq!(normalize(path).application(), None, "{path}");
    }
}

#[test]
fn options_are_recognized_only_after_the_prefix() {
    for (path, names) in [
        ("/eureka/hold-900ms/apps/A/i", ["A", "i"]),
        ("/eureka/v2/hold-900ms/only-A+B/apps/A/i/status", ["A", "i"]),
        ("/v2//only-A%20B/hold-900ms;x=1//apps/A/x%2Fy/", ["A", "x/y"]),
        ("/eureka/hold-900ms/instances/i", ["i", ""]),
    ] {
        let target = normalize(path);
        assert_eq!(target.options.hold, Some(Duration::from_millis(900)), "{path}");
        assert_eq!(two_names(path), names, "{path}");
    }
    for path in ["/eureka/apps/hold-900ms", "/eureka/apps/delta", "/hold-900ms/eureka/apps", "/hold-1s/livez"]
    {
        assert_eq!(normalize(path).options, BaseOptions::default(), "{path}");
    }
    for (path, error) in [
        ("/eureka/hold-900/apps/delta", BaseOptionError::Hold),
        ("/v1/hold-1s/only-/apps", BaseOptionError::Only),
        ("/eureka/only-%ff/apps", BaseOptionError::Only),
        ("/eureka/hold-1s/hold-1s/apps", BaseOptionError::Duplicate),
    ] {
        assert_eq!(normalize(path).error, Some(PathError::BadOption(error)), "{path}");
    }
}

#[test]
fn only_option_is_parsed_from_path() {
    let path = "/eureka/v2/only-b+A%2F/hold-1s/apps";
    let applications = normalize(path).options.applications.expect("only- is set");
    assert_eq!(applications.iter().map(AppName::as_str).collect::<Vec<_>>(), ["A/", "B"]);
}

#[test]
fn is_prefix_requires_no_further_segments() {
    for path in ["/eureka", "/eureka/v2/", "/v1", "/eureka/hold-1s", "/v2/hold-1s/only-A/", "/eureka/hold-1"]
    {
        assert!(is_prefix(path), "{path}");
    }
    for path in ["/", "/eureka/apps", "/eureka/nothing-1s", "/eureka/hold-1s/apps", "/hold-1s"] {
        assert!(!is_prefix(path), "{path}");
    }
}

#[test]
fn eureka_paths_are_recognized_by_first_segment() {
    for path in ["/eureka", "/eureka/apps", "//eureka//v2/apps", "/v2/apps", "/v1"] {
        assert!(is_eureka(path), "{path}");
    }
    for path in ["/", "/apps", "/eurekas/apps", "/v3/apps", "/api/eureka", "/%65ureka/apps"] {
        assert!(!is_eureka(path), "{path}");
    }
}
