use std::collections::BTreeSet;
use std::time::Duration;

use rs_registry_core::registry::AppName;

use super::super::route_table::{EUREKA_ROUTES, NODE_ROUTES, NodeAction, RouteAccess, Verb};
use super::*;
use crate::config::BasePath;

/// One line per path: its `Allow` header, then the role, metrics label and handler for each method, with `-`
/// for an unsupported method.
const ROUTES: &str = include_str!("expected_routes.txt");

const METHODS: [Method; 7] =
    [Method::GET, Method::HEAD, Method::OPTIONS, Method::POST, Method::PUT, Method::DELETE, Method::PATCH];

/// Renders the `expected_routes.txt` line for a path.
fn line(path: &str) -> String {
    let mut groups: Vec<(String, Vec<String>)> = Vec::new();
    let mut allow = String::new();
    for method in METHODS {
        let target = RouteMatch::new(&method, path);
        let destination = match target.destination {
            Destination::Eureka(action) => format!("{action:?}"),
            Destination::Node(page) => format!("{page:?}"),
            Destination::MethodNotAllowed(methods) => {
                allow = format!(" ({})", methods.allow().to_str().unwrap());
                "-".to_owned()
            }
            Destination::NotFound => "404".to_owned(),
            Destination::NotUtf8 | Destination::BadOption(_) => "400".to_owned(),
        };
        let role = target.role().map_or("open", Role::as_str);
        let description = format!("{role} {} {destination}", target.label.as_str());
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

#[test]
fn fixture_covers_every_route() {
    let eureka = EUREKA_ROUTES.iter().map(|path| ("/eureka", path.segments));
    let pages = NODE_ROUTES.iter().map(|path| ("", path.segments));
    let known: BTreeSet<&str> = ROUTES.lines().map(path_of).collect();
    for (prefix, segments) in eureka.chain(pages) {
        let segments = segments.iter().map(|segment| match *segment {
            "{directory}" => "shared",
            "{file}" if segments.contains(&"{directory}") => "api.js",
            "{file}" => "page.js",
            "{app}" => "A",
            segment if segment.starts_with('{') => "i",
            segment => segment,
        });
        let path = format!("{prefix}/{}", segments.collect::<Vec<_>>().join("/"));
        assert!(known.contains(path.as_str()), "add to expected_routes.txt: {}", line(&path));
    }
}

#[test]
fn openapi_document_has_every_route_with_its_role() {
    let mut expected = BTreeSet::new();
    let mut add = |prefix: &str, segments: &[&str], access: RouteAccess, verb: Verb| {
        let role = access.role(verb).map_or("none", Role::as_str);
        expected.insert(format!("{verb:?} {prefix}/{} {role}", segments.join("/")).to_lowercase());
    };
    for path in EUREKA_ROUTES {
        path.verbs().for_each(|verb| add("/eureka", path.segments, path.access, verb));
    }
    for path in NODE_ROUTES.iter().filter(|path| path.methods[0].action != NodeAction::Dashboard) {
        path.verbs().for_each(|verb| add("", path.segments, path.access, verb));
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
    let is_reserved = |segment: &&&str| !segment.contains('.') && !ALIAS_PREFIXES.contains(segment);
    for first in NODE_ROUTES.iter().filter_map(|path| path.segments.first()).filter(is_reserved) {
        assert!(first.parse::<BasePath>().is_err(), "config/base_path.rs allows /{first}");
    }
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
        ("/%65ureka/apps/a/i", "a", "i"),
        ("/eureka/instances/i", "i", ""),
        ("/api/instances/a/x;v%2F", "a", "x;v/"),
        ("/api/cluster/members/4/promote", "4", "promote"),
    ] {
        let target = RouteMatch::new(&Method::PUT, path);
        assert_eq!(target.names(path), Ok([app.into(), id.into()]), "{path}");
    }
}

#[test]
fn application_is_extracted_from_path() {
    let application = |path| RouteMatch::new(&Method::GET, path).application(path);
    for path in ["/eureka/apps/A", "/eureka/v2/apps/A/i/status", "/v1/apps//A;v=1/i", "/v2/apps/A/i/nothing"]
    {
        assert_eq!(application(path), Some("A"), "{path}");
    }
    for path in ["/eureka/apps", "/eureka/apps/delta", "/eureka/vips/A", "/apps/A", "/a/b/c/d/e/f/g"] {
        assert_eq!(application(path), None, "{path}");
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
        let target = RouteMatch::new(&Method::GET, path);
        assert_eq!(target.options.hold, Some(Duration::from_millis(900)), "{path}");
        assert_eq!(target.names(path), Ok(names.map(Into::into)), "{path}");
    }
    for path in ["/eureka/apps/hold-900ms", "/eureka/apps/delta", "/hold-900ms/eureka/apps", "/hold-1s/livez"]
    {
        assert_eq!(RouteMatch::new(&Method::GET, path).options, BaseOptions::default(), "{path}");
    }
    for (path, error) in [
        ("/eureka/hold-900/apps/delta", BaseOptionError::Hold),
        ("/v1/hold-1s/only-/apps", BaseOptionError::Only),
        ("/eureka/only-%ff/apps", BaseOptionError::Only),
        ("/eureka/hold-1s/hold-1s/apps", BaseOptionError::Duplicate),
    ] {
        assert_eq!(RouteMatch::new(&Method::PUT, path).destination, Destination::BadOption(error), "{path}");
    }
}

#[test]
fn only_option_is_parsed_from_path() {
    let path = "/eureka/v2/only-b+A%2F/hold-1s/apps";
    let applications = RouteMatch::new(&Method::GET, path).options.applications(path).expect("only- is set");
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
