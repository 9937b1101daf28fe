//! Infers the log index that a long-polling client has already received.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, header};

use crate::http::routing::Target;
use crate::http::tag::tagged_index;
use crate::http::watch::reader_cookie::ReaderCookie;

/// Headers that indicate a proxy, which may share one connection among several clients.
const SENT_BY_PROXIES: [HeaderName; 3] =
    [header::VIA, header::FORWARDED, HeaderName::from_static("x-forwarded-for")];

/// The log index of the last response on a connection, or 0 if there was none.
#[derive(Debug, Clone, Default)]
pub struct LastSent(Arc<AtomicU64>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Client {
    /// The client has received everything up to this log index.
    Has(u64),
    /// The client has read from this node before, but its index is unknown.
    Returning,
    Unknown,
}

/// What a long poll waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Awaited {
    /// A change after this log index.
    ChangeAfter(u64),
    /// Respond immediately.
    Nothing,
}

impl Client {
    /// `is_recent_reader` is whether this node recently served a reader with the same cookie or, without a
    /// cookie, the same address. Cookies from another cluster are ignored.
    pub fn new(headers: &HeaderMap, connection: &LastSent, is_known: bool, cluster: u32) -> Self {
        if let Some(index) = tagged_index(headers, &header::IF_NONE_MATCH) {
            return Self::Has(index);
        }
        if let Some(ReaderCookie { version, .. }) = ReaderCookie::sent(headers) {
            // A client that fails over from another node may have little of its timeout left.
            let is_held = is_known && version.may_be_of(cluster);
            return if is_held { Self::Has(version.index) } else { Self::Unknown };
        }
        let is_proxied = SENT_BY_PROXIES.iter().any(|name| headers.contains_key(name));
        match connection.index() {
            Some(index) if !is_proxied => Self::Has(index),
            Some(_) => Self::Returning,
            None if is_known => Self::Returning,
            None => Self::Unknown,
        }
    }

    /// `quiet` is the time since the `newest` change. Clients sleep between fetches for about as long as
    /// their hold time, so a recent change may have been missed and must be returned immediately.
    pub fn awaits(self, newest: u64, quiet: Duration, longest: Duration) -> Awaited {
        match self {
            Self::Has(index) => Awaited::ChangeAfter(index),
            Self::Returning if quiet > longest * 3 / 2 => Awaited::ChangeAfter(newest),
            Self::Returning => Awaited::Nothing,
            Self::Unknown => Awaited::Nothing,
        }
    }
}

impl LastSent {
    pub fn index(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|index| *index > 0)
    }

    /// Records the response's index if it covers everything that the client reads.
    pub fn note(&self, target: &Target, answer: &HeaderMap) {
        if let Some(index) = tagged_index(answer, &header::ETAG).filter(|_| target.reads_all()) {
            self.0.store(index, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderValue, Method};

    use super::*;

    const HOLD: Duration = Duration::from_millis(900);
    const CLUSTER: u32 = 0x9f;

    fn headers(sent: &[(&'static str, &'static str)]) -> HeaderMap {
        let headers = sent.iter();
        headers
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)))
            .collect()
    }

    #[test]
    fn a_client_has_what_its_tag_its_cookie_or_its_connection_says() {
        let (new, used) = (LastSent::default(), LastSent::default());
        used.note(&Target::new(&Method::GET, "/eureka/apps"), &headers(&[("etag", "W/\"7-json-gzip\"")]));
        let (tag, cookie) = (("if-none-match", "W/\"5-json\""), ("cookie", "rs-registry=abc.6.9f"));
        let proxied = ("x-forwarded-for", "10.0.0.7");
        for (sent, connection, is_known, client) in [
            (&[][..], &new, false, Client::Unknown),
            (&[], &new, true, Client::Returning),
            (&[], &used, false, Client::Has(7)),
            (&[tag, cookie], &used, true, Client::Has(5)),
            (&[cookie], &used, true, Client::Has(6)),
            (&[cookie], &used, false, Client::Unknown),
            (&[("if-none-match", "W/\"5-json\", W/\"9-xml-gzip\"")], &new, false, Client::Has(9)),
            // The cookie is from a previous cluster at this address.
            (&[("cookie", "rs-registry=abc.6.a0")], &used, true, Client::Unknown),
            (&[("if-none-match", "*")], &new, false, Client::Unknown),
            (&[("if-none-match", "\"5-json\"")], &new, false, Client::Unknown),
            (&[("if-none-match", "W/\"5\"")], &used, false, Client::Has(7)),
            // A proxy may reuse the connection for another client.
            (&[("via", "1.1 proxy")], &used, false, Client::Returning),
            (&[proxied], &used, false, Client::Returning),
            (&[proxied], &new, false, Client::Unknown),
            (&[proxied, cookie], &used, true, Client::Has(6)),
        ] {
            assert_eq!(
                Client::new(&headers(sent), connection, is_known, CLUSTER),
                client,
                "{sent:?} {is_known}"
            );
        }
    }

    #[test]
    fn a_connection_is_sent_everything_only_by_reads_of_everything() {
        let connection = LastSent::default();
        let tag = headers(&[("etag", "W/\"7-json\"")]);
        for path in ["/eureka/apps/A", "/eureka/apps/A/i", "/eureka/vips/v"] {
            connection.note(&Target::new(&Method::GET, path), &tag);
            assert_eq!(connection.index(), None, "{path}");
        }
        connection.note(&Target::new(&Method::GET, "/eureka/hold-1s/apps/delta"), &tag);
        assert_eq!(connection.index(), Some(7));
        connection.note(&Target::new(&Method::GET, "/eureka/apps/delta"), &headers(&[]));
        assert_eq!(connection.index(), Some(7), "error responses have no ETag");
    }

    #[test]
    fn only_clients_that_have_read_here_wait_for_a_change() {
        let (short, long) = (HOLD, HOLD * 2);
        for (client, quiet, awaited) in [
            (Client::Has(5), short, Awaited::ChangeAfter(5)),
            (Client::Returning, long, Awaited::ChangeAfter(7)),
            // The change may have happened between two fetches.
            (Client::Returning, short, Awaited::Nothing),
            (Client::Unknown, long, Awaited::Nothing),
        ] {
            assert_eq!(client.awaits(7, quiet, HOLD), awaited, "{client:?} {quiet:?} after the last change");
        }
    }
}
