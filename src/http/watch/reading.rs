//! Identifies requests that read the registry, and the clients that send them.

use std::borrow::Cow;
use std::net::IpAddr;

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method, header};
use percent_encoding::percent_decode_str;
use rs_registry_core::registry::AppName;
use rs_registry_core::view::{FetchKind, LaneSelection, Resource};
use tokio::time::Instant;

use crate::config::IgnoredClient;
use crate::http::base_options::BaseOptions;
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
    pub(crate) fn of(headers: &HeaderMap, from: IpAddr) -> Option<Self> {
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
pub(crate) fn begin(
    readers: &ReaderTracker,
    ignored: &[IgnoredClient],
    resource: &Resource<'_>,
    options: &BaseOptions,
    head: &Parts,
    from: IpAddr,
    cookie: Option<ReaderId>,
) -> Option<InFlightRead> {
    let headers = &head.headers;
    if head.method != Method::GET || is_cli(headers) {
        return None;
    }
    let interest = interest(resource, options)?;
    let requester = ReadRequester { address: from, agent: agent(headers), cookie };
    let is_ignored = ignored.iter().any(|client| client.matches(requester.agent, from));
    let behavior =
        if is_ignored { CacheBehavior::NoCache } else { cache_behavior(resource, options, headers) };
    Some(readers.begin(requester, interest, behavior, Instant::now()))
}

/// The interest of a client that reads lanes covers every lane-qualified name of an application, so that
/// drains in a lane wait for this client.
fn interest<'r>(resource: &'r Resource<'_>, options: &'r BaseOptions) -> Option<Interest<'r>> {
    let joined = |names: Vec<AppName>| names.iter().map(AppName::as_str).collect::<Vec<_>>().join("+").into();
    let names = match (resource, options.lanes()) {
        (Resource::Bulk { .. }, None) => {
            options.raw_applications.as_deref().map(|names| percent_decode_str(names).decode_utf8_lossy())
        }
        (Resource::Bulk { .. }, Some(_)) => options.registered_names().map(joined),
        (Resource::Application { app }, Some(LaneSelection::Layered(layers))) => {
            Some(joined(layers.names_of(&[AppName::parse(app).ok()?])))
        }
        (Resource::Application { app }, _) => Some(Cow::Borrowed(&**app)),
        (Resource::Vip { name } | Resource::SecureVip { name }, _) => {
            return Some(Interest::Vip(Cow::Borrowed(name)));
        }
        (Resource::Instance { .. } | Resource::InstanceById { .. }, _) => return None,
    };
    Some(names.map_or(Interest::Everything, Interest::Applications))
}

fn cache_behavior(resource: &Resource<'_>, options: &BaseOptions, headers: &HeaderMap) -> CacheBehavior {
    let is_delta = matches!(resource, Resource::Bulk { kind: FetchKind::Delta, .. });
    let user_agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    let has_cache = is_delta || headers.contains_key(header::IF_NONE_MATCH);
    if headers.contains_key(IDENTITY) {
        // Only Eureka clients send this header.
        if has_cache { CacheBehavior::HasCache } else { CacheBehavior::FillsCache }
    } else if user_agent.is_some_and(is_tool) {
        // A tool that long polls is waiting for changes, so it may be caching the registry.
        if options.hold.is_some() { CacheBehavior::Unknown } else { CacheBehavior::NoCache }
    } else if has_cache {
        CacheBehavior::HasCache
    } else {
        CacheBehavior::Unknown
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::Arc;

    use axum::http::{HeaderValue, Request};
    use rs_registry_core::view::View;

    use super::*;

    const FULL: Resource = Resource::Bulk { kind: FetchKind::Full, only: None };
    const DELTA: Resource = Resource::Bulk { kind: FetchKind::Delta, only: None };

    #[test]
    fn cli_is_not_tracked_as_reader() {
        let readers = ReaderTracker::new(|| Arc::new(View::default()), false);
        let options = BaseOptions::default();
        let is_reader = |agent: &str| {
            let request = Request::get("/eureka/apps").header(header::USER_AGENT, agent).body(()).unwrap();
            begin(&readers, &[], &FULL, &options, &request.into_parts().0, Ipv4Addr::LOCALHOST.into(), None)
                .is_some()
        };
        assert!(is_reader("Apache-HttpClient/5.4") && is_reader("rs-registry-watcher"));
        assert!(!is_reader("rs-registry/0.1.0"));
    }

    #[test]
    fn caching_is_inferred_from_request() {
        let plain = BaseOptions::default();
        let held = BaseOptions::default().with("hold-4s").unwrap();
        let orders = Resource::Application { app: "ORDERS".into() };
        let cache_behavior =
            |resource, options, agent: &'static str, extra_headers: &[(HeaderName, &'static str)]| {
                let mut headers: HeaderMap = extra_headers
                    .iter()
                    .map(|(name, value)| (name.clone(), HeaderValue::from_static(value)))
                    .collect();
                headers.insert(header::USER_AGENT, HeaderValue::from_static(agent));
                super::cache_behavior(&resource, options, &headers)
            };
        let (curl, python) = ("curl/8.5.0", "python-httpx/0.28.1");
        let tag = [(header::IF_NONE_MATCH, "W/\"7-1\"")];
        assert_eq!(cache_behavior(FULL, &plain, python, &[]), CacheBehavior::Unknown);
        assert_eq!(cache_behavior(DELTA, &plain, python, &[]), CacheBehavior::HasCache);
        assert_eq!(cache_behavior(orders, &plain, python, &tag), CacheBehavior::HasCache);
        assert_eq!(cache_behavior(DELTA, &plain, curl, &tag), CacheBehavior::NoCache);
        assert_eq!(cache_behavior(DELTA, &held, curl, &[]), CacheBehavior::Unknown);
        let identity = [(IDENTITY, "10.0.0.7")];
        assert_eq!(cache_behavior(FULL, &plain, curl, &identity), CacheBehavior::FillsCache);
        assert_eq!(cache_behavior(DELTA, &plain, curl, &identity), CacheBehavior::HasCache);
    }
}
