//! Identifies requests that read the registry, and the clients that send them.

use std::net::IpAddr;

use axum::http::{HeaderMap, HeaderName, Method, Request, header};
use percent_encoding::percent_decode_str;
use rs_registry_core::registry::AppName;
use rs_registry_core::view::Lanes;
use tokio::time::Instant;

use crate::http::route_table::EurekaAction;
use crate::http::routing::{LeadsTo, Target};
use crate::http::watch::reader_cookie::ReaderCookie;
use crate::readers::{Interest, Keeps, Readers, Reading, Requester, is_tool};

/// The Netflix client sends its own address in this header, which identifies it behind a proxy.
const IDENTITY: HeaderName = HeaderName::from_static("discoveryidentity-id");
/// `User-Agent` prefix of the rs-registry CLI. The CLI never calls instances, so it is not a reader;
/// otherwise a script that drains instances in sequence would wait for itself.
const COMMANDS: &str = "rs-registry/";

/// The sender of a long-lived request.
#[derive(Debug, Clone)]
pub struct ReaderIdentity {
    address: IpAddr,
    agent: Box<str>,
}

impl ReaderIdentity {
    /// Returns `None` for the rs-registry CLI.
    pub fn of<B>(request: &Request<B>, from: IpAddr) -> Option<Self> {
        let headers = request.headers();
        (!is_command(headers)).then(|| Self { address: from, agent: agent(headers).into() })
    }

    pub fn requester(&self) -> Requester<'_> {
        Requester { address: self.address, agent: &self.agent, cookie: None }
    }
}

fn is_command(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT);
    agent.is_some_and(|agent| agent.as_bytes().starts_with(COMMANDS.as_bytes()))
}

fn agent(headers: &HeaderMap) -> &str {
    let agent = headers.get(IDENTITY).or_else(|| headers.get(header::USER_AGENT));
    agent.and_then(|agent| agent.to_str().ok()).unwrap_or_default()
}

/// Records that a client is reading one or more applications. Single-instance lookups are not tracked,
/// because clients do not cache them for routing.
pub fn begin<B>(readers: &Readers, target: &Target, request: &Request<B>, from: IpAddr) -> Option<Reading> {
    let LeadsTo::Eureka(action) = target.leads_to else {
        return None;
    };
    if request.method() != Method::GET {
        return None;
    }
    let path = request.uri().path();
    let name = || target.names(path).ok().map(|[name, _]| name);
    let interest = match action {
        _ if let Some(lanes) = target.options.lanes(path) => interest_in_lanes(target, action, path, &lanes)?,
        EurekaAction::Applications | EurekaAction::Delta => match target.options.names(path) {
            None => Interest::Everything,
            Some(names) => Interest::Applications(percent_decode_str(names).decode_utf8_lossy()),
        },
        EurekaAction::Application => Interest::Applications(name()?),
        EurekaAction::Vip | EurekaAction::SecureVip => Interest::Vip(name()?),
        _ => return None,
    };
    let headers = request.headers();
    if is_command(headers) {
        return None;
    }
    let who = Requester {
        address: from,
        agent: agent(headers),
        cookie: ReaderCookie::sent(headers).map(|cookie| cookie.reader),
    };
    Some(readers.begin(who, interest, keeps(target, action, headers), Instant::now()))
}

/// The interest of a client that reads lanes. It covers every lane-qualified name of an application, so that
/// drains in a lane wait for this client.
fn interest_in_lanes<'p>(
    target: &Target,
    action: EurekaAction,
    path: &'p str,
    lanes: &Lanes,
) -> Option<Interest<'p>> {
    let [name, _] = target.names(path).ok()?;
    let names = match (action, lanes) {
        (EurekaAction::Applications | EurekaAction::Delta, _) => target.options.registered_names(path),
        (EurekaAction::Application, Lanes::Layered(layers)) => {
            Some(layers.names_of(&[AppName::parse(&name).ok()?]))
        }
        (EurekaAction::Application, Lanes::Listed) => return Some(Interest::Applications(name)),
        (EurekaAction::Vip | EurekaAction::SecureVip, _) => return Some(Interest::Vip(name)),
        _ => return None,
    };
    let joined = |names: Vec<AppName>| names.iter().map(AppName::as_str).collect::<Vec<_>>().join("+");
    Some(names.map_or(Interest::Everything, |names| Interest::Applications(joined(names).into())))
}

fn keeps(target: &Target, action: EurekaAction, headers: &HeaderMap) -> Keeps {
    let user_agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    if headers.contains_key(IDENTITY) {
        // Only Eureka clients send this header.
        Keeps::List
    } else if user_agent.is_some_and(is_tool) {
        // A tool that long polls is waiting for changes, so it may be caching the registry.
        if target.options.hold.is_some() { Keeps::Unknown } else { Keeps::Nothing }
    } else if action == EurekaAction::Delta || headers.contains_key(header::IF_NONE_MATCH) {
        Keeps::List
    } else {
        Keeps::Unknown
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
    fn commands_of_this_program_are_no_readers() {
        let readers = Readers::new(|| Arc::new(View::default()), false);
        let target = Target::new(&Method::GET, "/eureka/apps");
        let is_reader = |agent: &str| {
            let request = Request::get("/eureka/apps").header(header::USER_AGENT, agent).body(()).unwrap();
            begin(&readers, &target, &request, Ipv4Addr::LOCALHOST.into()).is_some()
        };
        assert!(is_reader("Apache-HttpClient/5.4") && is_reader("rs-registry-watcher"));
        assert!(!is_reader("rs-registry/0.1.0"));
    }

    #[test]
    fn a_request_shows_whether_its_client_keeps_a_list() {
        let keeps = |path: &str, agent: &'static str, more: &[(HeaderName, &'static str)]| {
            let target = Target::new(&Method::GET, path);
            let LeadsTo::Eureka(action) = target.leads_to else { panic!("{path}") };
            let mut headers: HeaderMap =
                more.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value))).collect();
            headers.insert(header::USER_AGENT, HeaderValue::from_static(agent));
            super::keeps(&target, action, &headers)
        };
        let (curl, python) = ("curl/8.5.0", "python-httpx/0.28.1");
        let tag = [(header::IF_NONE_MATCH, "W/\"7-1\"")];
        assert_eq!(keeps("/eureka/apps", python, &[]), Keeps::Unknown);
        assert_eq!(keeps("/eureka/apps/delta", python, &[]), Keeps::List);
        assert_eq!(keeps("/eureka/apps/ORDERS", python, &tag), Keeps::List);
        assert_eq!(keeps("/eureka/apps/delta", curl, &tag), Keeps::Nothing);
        assert_eq!(keeps("/eureka/hold-4s/apps/delta", curl, &[]), Keeps::Unknown);
        assert_eq!(keeps("/eureka/apps", curl, &[(IDENTITY, "10.0.0.7")]), Keeps::List);
    }
}
