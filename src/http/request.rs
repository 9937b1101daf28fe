//! Parses path names, query parameters and headers.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::http::{HeaderMap, HeaderName, header};
use rs_registry_api::InstanceRef;
use rs_registry_api::readers::MAX_DRAIN_INSTANCES;
use rs_registry_core::eureka::{WireFormat, check_dirty_time, response_format};
use rs_registry_core::registry::{AppName, InstanceId, InstanceKey, MAX_REASON_BYTES, Origin, Status};

use crate::auth::ClientCertificate;
use crate::http::error::HttpError;
use crate::leases::probes::ConnectionHeartbeats;
use crate::propose::ClientConnection;

const REPLICATION: HeaderName = HeaderName::from_static("x-netflix-discovery-replication");
const EUREKA_ACCEPT: HeaderName = HeaderName::from_static("x-eureka-accept");
static PROXY_HEADERS: [HeaderName; 4] = [
    header::VIA,
    header::FORWARDED,
    HeaderName::from_static("x-forwarded-for"),
    HeaderName::from_static("x-real-ip"),
];

/// A client's address and connection.
#[derive(Debug, Clone)]
pub struct ConnectedClient {
    pub from: SocketAddr,
    pub connection: ClientConnection,
    pub certificate: Option<Arc<ClientCertificate>>,
    /// `None` without probes.
    pub heartbeats: Option<Arc<ConnectionHeartbeats>>,
}

impl ConnectedClient {
    /// The address that a request comes from, unless a proxy has forwarded it.
    pub(crate) fn direct_source(&self, headers: &HeaderMap) -> Option<IpAddr> {
        (!is_proxied(headers)).then(|| self.from.ip())
    }
}

pub(crate) fn is_proxied(headers: &HeaderMap) -> bool {
    PROXY_HEADERS.iter().any(|name| headers.contains_key(name))
}

/// Marks a request that follows an idle period on its connection. The first request is never marked, because
/// some clients open a new connection for every request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AfterIdle;

/// Marks the first request on a connection that the client intends to keep.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FirstRequest;

/// Form-decoded query parameters. The first value of a repeated name wins; unnamed values are ignored.
pub struct QueryParameters<'a>(&'a str);

impl<'a> QueryParameters<'a> {
    pub fn new(query: Option<&'a str>) -> Self {
        Self(query.unwrap_or_default())
    }

    pub fn first(&self, name: &str) -> Option<Cow<'a, str>> {
        self.borrowed_pairs().find(|(key, _)| key == name).map(|(_, value)| value)
    }

    pub fn pairs(&self) -> impl Iterator<Item = (String, String)> {
        self.borrowed_pairs().map(|(name, value)| (name.into(), value.into()))
    }

    fn borrowed_pairs(&self) -> impl Iterator<Item = (Cow<'a, str>, Cow<'a, str>)> {
        form_urlencoded::parse(self.0.as_bytes()).filter(|(name, _)| !name.is_empty())
    }

    /// Parses `lastDirtyTimestamp`, in epoch milliseconds.
    pub fn last_dirty_ms(&self) -> Result<Option<i64>, HttpError> {
        const NAME: &str = "lastDirtyTimestamp";
        let Some(value) = self.first(NAME) else {
            return Ok(None);
        };
        let time = value.parse().ok().and_then(|ms| check_dirty_time(ms).ok());
        time.map(Some).ok_or(HttpError::BadParameter(NAME))
    }

    /// Parses `reason`, the operator's explanation for a change.
    pub fn reason(&self) -> Result<Option<Arc<str>>, HttpError> {
        reason(self.first("reason").as_deref())
    }

    /// Parses a status parameter, case-sensitively.
    pub fn status(&self, name: &'static str) -> Result<Option<Status>, HttpError> {
        let Some(value) = self.first(name) else {
            return Ok(None);
        };
        Status::from_exact(&value).map(Some).ok_or(HttpError::BadParameter(name))
    }

    /// A parameter that is `yes` or, by default, `no`.
    pub fn flag(&self, name: &'static str) -> Result<bool, HttpError> {
        match self.first(name).as_deref() {
            None | Some("no") => Ok(false),
            Some("yes") => Ok(true),
            Some(_) => Err(HttpError::BadParameter(name)),
        }
    }
}

/// Trims a reason and checks its length. A blank reason is `None`.
pub(crate) fn reason(raw: Option<&str>) -> Result<Option<Arc<str>>, HttpError> {
    let reason = raw.map(str::trim).filter(|reason| !reason.is_empty());
    if reason.is_some_and(|reason| reason.len() > MAX_REASON_BYTES) {
        return Err(HttpError::BadParameter("reason"));
    }
    Ok(reason.map(Arc::from))
}

pub(crate) fn key(app: &str, id: &str) -> Result<InstanceKey, HttpError> {
    Ok(InstanceKey::new(AppName::parse(app)?, InstanceId::parse(id)?))
}

/// The distinct instances in a request body, sorted.
pub(crate) fn instance_keys(instances: &[InstanceRef]) -> Result<Vec<InstanceKey>, HttpError> {
    if instances.len() > MAX_DRAIN_INSTANCES {
        return Err(HttpError::TooLarge);
    }
    let keys = instances.iter().map(|instance| key(&instance.app, &instance.id));
    let mut keys = keys.collect::<Result<Vec<InstanceKey>, _>>()?;
    keys.sort_unstable();
    keys.dedup();
    Ok(keys)
}

/// Whether the request comes from a client or is replicated by a Eureka peer.
pub(crate) fn origin(headers: &HeaderMap) -> Origin {
    let is_replicated = headers.get(REPLICATION).is_some_and(|value| value.as_bytes() == b"true");
    if is_replicated { Origin::Replication } else { Origin::Client }
}

/// Negotiates the response format.
pub(crate) fn format(headers: &HeaderMap) -> Result<WireFormat, HttpError> {
    let accept = joined_header(headers, &header::ACCEPT);
    let compact = joined_header(headers, &EUREKA_ACCEPT);
    response_format(accept.as_deref(), compact.as_deref()).map_err(|_| HttpError::NotAcceptable)
}

/// Joins all values of a header with commas.
pub(crate) fn joined_header<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Option<Cow<'h, str>> {
    let mut values = headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    let first = values.next()?;
    Some(values.fold(first, |joined, value| joined + "," + value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unnamed_parameters_are_ignored() {
        let pairs = |query| QueryParameters::new(Some(query)).pairs().collect::<Vec<_>>();
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert_eq!(pairs("a=1&=2&=&&b&a=3"), [pair("a", "1"), pair("b", ""), pair("a", "3")]);
        assert_eq!(pairs("%C5%BC+x=%3D+"), [pair("ż x", "= ")]);
        assert_eq!(QueryParameters::new(None).pairs().count(), 0);
    }

    #[test]
    fn reason_is_trimmed_and_length_limited() {
        let reason = |query: &str| QueryParameters::new(Some(query)).reason();
        assert_eq!(reason("reason=+ticket+4711+").unwrap().as_deref(), Some("ticket 4711"));
        assert_eq!(reason("reason=+").unwrap(), None);
        assert!(reason(&format!("reason={}", "x".repeat(MAX_REASON_BYTES))).is_ok());
        assert!(reason(&format!("reason={}", "x".repeat(MAX_REASON_BYTES + 1))).is_err());
    }
}
