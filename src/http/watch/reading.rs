//! Identifies requests that read the registry, and the clients that send them.

use std::net::IpAddr;

use axum::http::{HeaderMap, HeaderName, Method, Request, header};
use percent_encoding::percent_decode_str;
use rs_registry_core::registry::AppName;
use rs_registry_core::view::LaneSelection;
use tokio::time::Instant;

use crate::http::route_table::EurekaAction;
use crate::http::routing::{Destination, RouteMatch};
use crate::readers::{
    CacheBehavior, InFlightRead, Interest, ReadRequester, ReaderId, ReaderTracker, is_tool,
};

/// The Netflix client sends its own address in this header, which identifies it behind a proxy.
pub(super) const IDENTITY: HeaderName = HeaderName::from_static("discoveryidentity-id");
/// `User-Agent` prefix of the rs-registry CLI. The CLI never calls instances, so it is not a reader;
/// otherwise a script that drains instances in sequence would wait for itself.
const CLI_AGENT_PREFIX: &str = "rs-registry/";
const IMPORT_AGENT_PREFIX: &str = "rs-registry-import/";

/// The sender of a long-lived request.
#[derive(Debug, Clone)]
pub(crate) struct ReaderIdentity {
    address: IpAddr,
    agent: Box<str>,
}

impl ReaderIdentity {
    /// Returns `None` for the rs-registry CLI.
    pub(crate) fn of<B>(request: &Request<B>, from: IpAddr) -> Option<Self> {
        let headers = request.headers();
        (!is_cli(headers)).then(|| Self { address: from, agent: agent(headers).into() })
    }

    pub(crate) fn requester(&self) -> ReadRequester<'_> {
        ReadRequester { address: self.address, agent: &self.agent, cookie: None }
    }
}

fn is_cli(headers: &HeaderMap) -> bool {
    has_agent_prefix(headers, CLI_AGENT_PREFIX)
}

/// Whether the request comes from one of this binary's commands, which may write what they read to a log.
pub(crate) fn needs_committed_data(headers: &HeaderMap) -> bool {
    is_cli(headers) || has_agent_prefix(headers, IMPORT_AGENT_PREFIX)
}

fn has_agent_prefix(headers: &HeaderMap, prefix: &str) -> bool {
    headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(prefix.as_bytes()))
}

fn agent(headers: &HeaderMap) -> &str {
    let agent = headers.get(IDENTITY).or_else(|| headers.get(header::USER_AGENT));
    agent.and_then(|agent| agent.to_str().ok()).unwrap_or_default()
}

/// Records that a client is reading one or more applications. Single-instance lookups are not tracked,
/// because clients do not cache them for routing.
pub(crate) fn begin<B>(
    readers: &ReaderTracker,
    target: &RouteMatch,
    request: &Request<B>,
    from: IpAddr,
    cookie: Option<ReaderId>,
) -> Option<InFlightRead> {
    let Destination::Eureka(action) = target.destination else {
        return None;
    };
    if request.method() != Method::GET {
        return None;
    }
    let path = request.uri().path();
    let name = || target.names(path).ok().map(|[name, _]| name);
    let interest = if let Some(lanes) = target.options.lanes(path) {
        interest_in_lanes(target, action, path, &lanes)?
    } else {
        match action {
            EurekaAction::Applications | EurekaAction::Delta => match target.options.names(path) {
                None => Interest::Everything,
                Some(names) => Interest::Applications(percent_decode_str(names).decode_utf8_lossy()),
            },
            EurekaAction::Application => Interest::Applications(name()?),
            EurekaAction::Vip | EurekaAction::SecureVip => Interest::Vip(name()?),
            _ => return None,
        }
    };
    let headers = request.headers();
    if is_cli(headers) {
        return None;
    }
    let requester = ReadRequester { address: from, agent: agent(headers), cookie };
    Some(readers.begin(requester, interest, cache_behavior(target, action, headers), Instant::now()))
}

/// The interest of a client that reads lanes. It covers every lane-qualified name of an application, so that
/// drains in a lane wait for this client.
fn interest_in_lanes<'p>(
    target: &RouteMatch,
    action: EurekaAction,
    path: &'p str,
    lanes: &LaneSelection,
) -> Option<Interest<'p>> {
    let [name, _] = target.names(path).ok()?;
    let names = match (action, lanes) {
        (EurekaAction::Applications | EurekaAction::Delta, _) => target.options.registered_names(path),
        (EurekaAction::Application, LaneSelection::Layered(layers)) => {
            Some(layers.names_of(&[AppName::parse(&name).ok()?]))
        }
        (EurekaAction::Application, LaneSelection::All) => return Some(Interest::Applications(name)),
        (EurekaAction::Vip | EurekaAction::SecureVip, _) => return Some(Interest::Vip(name)),
        _ => return None,
    };
    let joined = |names: Vec<AppName>| names.iter().map(AppName::as_str).collect::<Vec<_>>().join("+");
    Some(names.map_or(Interest::Everything, |names| Interest::Applications(joined(names).into())))
}

fn cache_behavior(target: &RouteMatch, action: EurekaAction, headers: &HeaderMap) -> CacheBehavior {
    let user_agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    if headers.contains_key(IDENTITY) {
        // Only Eureka clients send this header.
        CacheBehavior::Caches
    } else if user_agent.is_some_and(is_tool) {
        // A tool that long polls is waiting for changes, so it may be caching the registry.
        if target.options.hold.is_some() { CacheBehavior::Unknown } else { CacheBehavior::NoCache }
    } else if action == EurekaAction::Delta || headers.contains_key(header::IF_NONE_MATCH) {
        CacheBehavior::Caches
    } else {
        CacheBehavior::Unknown
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::Arc;

    use axum::http::HeaderValue;
    use rs_registry_core::view::View;

    use super::*;

    #[test]
    fn cli_is_not_tracked_as_reader() {
        let readers = ReaderTracker::new(|| Arc::new(View::default()), false);
        let target = RouteMatch::new(&Method::GET, "/eureka/apps");
        let is_reader = |agent: &str| {
            let request = Request::get("/eureka/apps").header(header::USER_AGENT, agent).body(()).unwrap();
            begin(&readers, &target, &request, Ipv4Addr::LOCALHOST.into(), None).is_some()
        };
        assert!(is_reader("Apache-HttpClient/5.4") && is_reader("rs-registry-watcher"));
        assert!(!is_reader("rs-registry/0.1.0"));
    }

    #[test]
    fn caching_is_inferred_from_request() {
        let cache_behavior =
            |path: &str, agent: &'static str, extra_headers: &[(HeaderName, &'static str)]| {
                let target = RouteMatch::new(&Method::GET, path);
                let Destination::Eureka(action) = target.destination else { panic!("{path}") };
                let mut headers: HeaderMap = extra_headers
                    .iter()
                    .map(|(name, value)| (name.clone(), HeaderValue::from_static(value)))
                    .collect();
                headers.insert(header::USER_AGENT, HeaderValue::from_static(agent));
                super::cache_behavior(&target, action, &headers)
            };
        let (curl, python) = ("curl/8.5.0", "python-httpx/0.28.1");
        let tag = [(header::IF_NONE_MATCH, "W/\"7-1\"")];
        assert_eq!(cache_behavior("/eureka/apps", python, &[]), CacheBehavior::Unknown);
        assert_eq!(cache_behavior("/eureka/apps/delta", python, &[]), CacheBehavior::Caches);
        assert_eq!(cache_behavior("/eureka/apps/ORDERS", python, &tag), CacheBehavior::Caches);
        assert_eq!(cache_behavior("/eureka/apps/delta", curl, &tag), CacheBehavior::NoCache);
        assert_eq!(cache_behavior("/eureka/hold-4s/apps/delta", curl, &[]), CacheBehavior::Unknown);
        assert_eq!(cache_behavior("/eureka/apps", curl, &[(IDENTITY, "10.0.0.7")]), CacheBehavior::Caches);
    }
}
