//! The cookie that identifies a reader across nodes: `rs-registry=<id>.<version>; Path=/`. The version is
//! that of the response that set the cookie. After a provisional response, `~<provisional version>` follows it, and
//! `~0` while the client owes a full fetch.
//!
//! Spring clients and Netflix's 1.x return it. It proves what they were sent, which can shorten their delta or reveal a
//! gap.
//!
//! Some proxies keep cookies, and add them to other clients' requests. So the ID also says who the cookie is for, and
//! which response set it. From the highest bits: 8 for the node, 8 for that node's serial number, 16 for the client's
//! [`CookieOwner`], and 32 that are random.
//!
//! Monotonic reads across nodes. A client that has read a newer version from another node waits briefly for
//! this node to apply it. If this node is still catching up after that, a 503 makes the client fail over.
//!
//! An isolated node responds immediately with its own state, which may be the newest that survives.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, header};
use tokio::time::{Instant, sleep};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::http::error::HttpError;
use crate::http::response::etag_index;
use crate::http::state::AppState;
use crate::http::watch::reading::IDENTITY;
use crate::provisional::ProvisionalView;
use crate::readers::ReaderId;

const NAME: &str = "rs-registry";
const OWNER_SHIFT: u32 = 32;
const ISSUER_SHIFT: u32 = 48;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReaderCookie {
    pub reader: ReaderId,
    /// The version that the client has, assuming that it processed the response.
    pub version: RegistryVersion,
    pub cache: CacheState,
    pub issuer: CookieIssuer,
}

/// The response that set a cookie.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CookieIssuer {
    /// The low bits of the node ID.
    pub node: u8,
    /// See [`crate::readers::InFlightRead::serial`].
    pub serial: u8,
}

/// A digest of the headers that tell a proxy's clients apart. The address of the connection is not part of it: it is
/// the same for all of them, and can change for one client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CookieOwner(u16);

impl CookieOwner {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let mut digest = 0;
        for name in [header::USER_AGENT, IDENTITY] {
            digest = xxh3_64_with_seed(headers.get(name).map_or(&[], HeaderValue::as_bytes), digest);
        }
        Self(xxh3_64_with_seed(forwarded_client(headers).unwrap_or_default().as_bytes(), digest) as u16)
    }

    /// This client's variant of a random ID.
    pub(crate) fn claim(self, random: ReaderId) -> ReaderId {
        ReaderId::from_u64(u64::from(self.0) << OWNER_SHIFT | u64::from(random.to_u64() as u32))
    }
}

/// The client that a proxy names, without its port.
fn forwarded_client(headers: &HeaderMap) -> Option<&str> {
    let first_hop = |name: &str| headers.get(name)?.to_str().ok()?.split(',').next();
    let client = first_hop("x-forwarded-for").or_else(|| first_hop("x-real-ip")).or_else(|| {
        let mut pairs = first_hop("forwarded")?.split(';').filter_map(|pair| pair.split_once('='));
        pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case("for")).map(|(_, value)| value)
    })?;
    let client = client.trim().trim_matches('"');
    match client.rsplit_once(':') {
        Some((address, _)) if client.parse::<SocketAddr>().is_ok() => Some(address),
        _ => Some(client),
    }
}

/// What the client's cache holds besides the committed registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CacheState {
    Committed,
    /// The uncommitted changes of this version.
    Provisional(u64),
    /// It may have a gap, or any node's uncommitted changes.
    Unverified,
}

impl CacheState {
    pub(crate) fn of(provisional: Option<&ProvisionalView>) -> Self {
        provisional.and_then(ProvisionalView::cached_version).map_or(Self::Committed, Self::Provisional)
    }
}

impl ReaderCookie {
    #[cfg(test)]
    pub(crate) fn new(reader: ReaderId, version: RegistryVersion) -> Self {
        Self { reader, version, cache: CacheState::Committed, issuer: CookieIssuer::default() }
    }

    /// Extracts the first cookie from a request, whichever client it was set for. A malformed cookie is ignored.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Option<Self> {
        Self::all(headers).next()
    }

    /// The cookie that was set for this client. If there are several, a proxy has added one, and neither proves anything.
    pub(crate) fn own(headers: &HeaderMap) -> Option<Self> {
        let mut own = Self::all(headers)
            .filter(|cookie| CookieOwner::of(headers).claim(cookie.reader) == cookie.reader);
        let first = own.next()?;
        own.next().is_none().then_some(first)
    }

    fn all(headers: &HeaderMap) -> impl Iterator<Item = Self> {
        let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
        let pairs = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|pair| pair.split_once('='));
        pairs.filter(|(name, _)| name.trim() == NAME).filter_map(|(_, value)| Self::parse(value))
    }

    fn parse(value: &str) -> Option<Self> {
        let (id, version) = value.trim().trim_matches('"').split_once('.')?;
        let id = u64::from_str_radix(id, 16).ok()?;
        let [node, serial, ..] = id.to_be_bytes();
        let reader = ReaderId::from_u64(id % (1 << ISSUER_SHIFT));
        let (version, cache) = match version.split_once('~') {
            Some((version, "0")) => (version, CacheState::Unverified),
            Some((version, provisional)) => (version, CacheState::Provisional(provisional.parse().ok()?)),
            None => (version, CacheState::Committed),
        };
        Some(Self {
            reader,
            version: RegistryVersion::parse(version)?,
            cache,
            issuer: CookieIssuer { node, serial },
        })
    }

    /// The value of a `Set-Cookie` header.
    pub(crate) fn header(self) -> Option<HeaderValue> {
        let Self { reader, version, cache, issuer } = self;
        let id =
            u64::from(u16::from_be_bytes([issuer.node, issuer.serial])) << ISSUER_SHIFT | reader.to_u64();
        let suffix = match cache {
            CacheState::Committed => String::new(),
            CacheState::Provisional(version) => format!("~{version}"),
            CacheState::Unverified => "~0".to_owned(),
        };
        HeaderValue::try_from(format!("{NAME}={id:x}.{version}{suffix}; Path=/")).ok()
    }
}

/// A log index qualified by its cluster, formatted as `17.9f3c21ab`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RegistryVersion {
    pub index: u64,
    /// Distinguishes clusters that have used the same address; 0 if the cluster ID is unknown.
    pub cluster: u32,
}

impl RegistryVersion {
    /// Whether the clusters match or either is unknown. A cluster gets its ID a few seconds after bootstrap.
    pub(crate) fn may_belong_to(self, cluster: u32) -> bool {
        self.cluster == cluster || self.cluster == 0 || cluster == 0
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (index, cluster) = text.split_once('.')?;
        Some(Self { index: index.parse().ok()?, cluster: u32::from_str_radix(cluster, 16).ok()? })
    }
}

impl fmt::Display for RegistryVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:x}", self.index, self.cluster)
    }
}

/// Maximum catch-up wait. A healthy node lags by only milliseconds.
const MAX_WAIT: Duration = Duration::from_millis(500);
const INITIAL_BACKOFF: Duration = Duration::from_millis(1);

/// Returns the log index that the client has read, if this node has not applied it yet.
pub(crate) fn unapplied_index(state: &AppState, headers: &HeaderMap) -> Option<u64> {
    let from_etag = etag_index(headers, &header::IF_NONE_MATCH);
    from_etag
        .or_else(|| cookie_index(state, headers))
        .filter(|index| *index > state.state_machine.last_applied())
}

/// Returns the log index in the client's cookie. Cookies from another cluster are ignored, because indexes
/// restart when a cluster is bootstrapped again.
fn cookie_index(state: &AppState, headers: &HeaderMap) -> Option<u64> {
    let version = ReaderCookie::from_headers(headers)?.version;
    (version.cluster == state.state_machine.cluster_tag()).then_some(version.index)
}

/// Waits up to `max_wait` for this node to apply `index`. Returns whether it did.
pub(crate) async fn wait(state: &AppState, index: u64, max_wait: Duration) -> bool {
    let deadline = Instant::now() + max_wait.min(MAX_WAIT);
    let mut backoff = INITIAL_BACKOFF;
    // Poll with backoff instead of watching the index: after a node failure thousands of clients can wait
    // here, and every entry would wake all of them.
    while state.state_machine.last_applied() < index {
        let now = Instant::now();
        if now >= deadline || !state.consensus.knows_leader() {
            return false;
        }
        sleep(backoff.min(deadline - now)).await;
        backoff *= 2;
    }
    true
}

/// Rejects the read if the client's cookie is ahead of this node and this node is lagging.
///
/// ETags are ignored because they do not identify the cluster. The lag check is needed because a cookie can
/// be ahead of the whole cluster after a recovery that lost entries.
pub(crate) fn check(state: &AppState, headers: &HeaderMap) -> Result<(), HttpError> {
    let is_behind =
        cookie_index(state, headers).is_some_and(|index| index > state.state_machine.last_applied());
    if is_behind && state.consensus.is_lagging() { Err(HttpError::BehindClient) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_headers(cookies: &[&'static str]) -> Option<ReaderCookie> {
        let cookies = cookies.iter().map(|value| (header::COOKIE, HeaderValue::from_static(value)));
        ReaderCookie::from_headers(&cookies.collect())
    }

    #[test]
    fn cookie_round_trips() {
        let version = RegistryVersion { index: 17, cluster: 0x9f };
        let cookie = ReaderCookie::new(ReaderId::from_u64(0xabc), version);
        assert_eq!(cookie.header().unwrap(), "rs-registry=abc.17.9f; Path=/");
        assert_eq!(from_headers(&["rs-registry=abc.17.9f"]), Some(cookie));
        assert_eq!(from_headers(&["JSESSIONID=1", "a=b; rs-registry=\"abc.17.9f\"; c"]), Some(cookie));
        for (cache, text) in [
            (CacheState::Provisional(5), "rs-registry=abc.17.9f~5; Path=/"),
            (CacheState::Unverified, "rs-registry=abc.17.9f~0; Path=/"),
        ] {
            let marked = ReaderCookie { cache, ..cookie };
            assert_eq!(marked.header().unwrap(), text);
            assert_eq!(from_headers(&[text]), Some(marked));
        }
        assert_eq!(from_headers(&["rs-registry=abc.+17.9f"]), Some(cookie), "0.7.0 marks a full fetch");
    }

    #[test]
    fn cookie_counts_only_for_the_client_that_it_was_set_for() {
        type Headers = &'static [(&'static str, &'static str)];
        fn header_map(pairs: Headers) -> HeaderMap {
            pairs
                .iter()
                .map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_static(value)))
                .collect()
        }
        let cases: [(Headers, Headers, bool); 9] = [
            (&[], &[], true),
            (&[("user-agent", "Java")], &[("user-agent", "Python")], false),
            (&[("discoveryidentity-id", "10.0.0.1")], &[("discoveryidentity-id", "10.0.0.2")], false),
            (&[("x-real-ip", "10.0.0.1")], &[("x-real-ip", "10.0.0.2")], false),
            (&[("x-forwarded-for", "fd00::1")], &[("x-forwarded-for", "fd00::2")], false),
            (
                &[("x-forwarded-for", "10.0.0.1, 10.1.0.1")],
                &[("x-forwarded-for", "10.0.0.1, 10.1.0.2")],
                true,
            ),
            (&[("x-forwarded-for", "10.0.0.1:5000")], &[("x-forwarded-for", "10.0.0.1:5001")], true),
            (
                &[("forwarded", "proto=http;for=\"[fd00::1]:1\"")],
                &[("forwarded", "proto=http;for=\"[fd00::1]:2\"")],
                true,
            ),
            (&[("forwarded", "proto=http;For=10.0.0.1")], &[("forwarded", "proto=http;For=10.0.0.2")], false),
        ];
        for (first, second, is_same_client) in cases {
            let reader = CookieOwner::of(&header_map(first)).claim(ReaderId::from_u64(u64::MAX));
            let issuer = CookieIssuer { node: 3, serial: 200 };
            let cookie = ReaderCookie { issuer, ..ReaderCookie::new(reader, RegistryVersion::default()) };
            let mut headers = header_map(second);
            headers.append(header::COOKIE, cookie.header().unwrap());
            assert_eq!(ReaderCookie::own(&headers), is_same_client.then_some(cookie), "{first:?} {second:?}");
            headers.append(header::COOKIE, cookie.header().unwrap());
            assert_eq!(ReaderCookie::own(&headers), None);
        }
    }

    #[test]
    fn malformed_cookie_is_ignored() {
        for value in [
            "",
            "rs-registry",
            "rs-registry=",
            "rs-registry=1",
            "rs-registry=x.1.1",
            "rs-registry=1.-1.1",
            "rs-registry=1.1",
            "b=1.1.1",
        ] {
            assert_eq!(from_headers(&[value]), None, "{value}");
        }
        assert_eq!(from_headers(&[]), None);
    }

    #[test]
    fn version_round_trips() {
        for version in [RegistryVersion::default(), RegistryVersion { index: u64::MAX, cluster: 0x9f3c_21ab }]
        {
            assert_eq!(RegistryVersion::parse(&version.to_string()), Some(version));
        }
        for text in ["", "17", "17.", ".1", "-1.1", "17.x", "17.1.1", "17.123456789"] {
            assert_eq!(RegistryVersion::parse(text), None, "{text}");
        }
    }
}
