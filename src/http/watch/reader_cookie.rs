//! The cookie that identifies a reader across nodes: `rs-registry=<id>.<version>; Path=/`. The version is
//! that of the response that set the cookie.
//!
//! Netflix and Spring clients return it. It never affects the content of a response.

use axum::http::{HeaderMap, HeaderValue, header};

use crate::http::watch::version::RegistryVersion;
use crate::readers::ReaderId;

const NAME: &str = "rs-registry";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReaderCookie {
    pub reader: ReaderId,
    /// The version that the client has, assuming that it processed the response.
    pub version: RegistryVersion,
}

impl ReaderCookie {
    /// Extracts the cookie from a request. A malformed cookie is ignored.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
        let pairs = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|pair| pair.split_once('='));
        pairs.filter(|(name, _)| name.trim() == NAME).find_map(|(_, value)| Self::parse(value))
    }

    fn parse(value: &str) -> Option<Self> {
        let (reader, version) = value.trim().trim_matches('"').split_once('.')?;
        let reader = ReaderId::from_u64(u64::from_str_radix(reader, 16).ok()?);
        Some(Self { reader, version: RegistryVersion::parse(version)? })
    }

    /// The value of a `Set-Cookie` header.
    pub(crate) fn header(self) -> Option<HeaderValue> {
        let Self { reader, version } = self;
        HeaderValue::try_from(format!("{NAME}={:x}.{version}; Path=/", reader.to_u64())).ok()
    }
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
        let cookie = ReaderCookie { reader: ReaderId::from_u64(0xabc), version };
        assert_eq!(cookie.header().unwrap(), "rs-registry=abc.17.9f; Path=/");
        assert_eq!(from_headers(&["rs-registry=abc.17.9f"]), Some(cookie));
        assert_eq!(from_headers(&["JSESSIONID=1", "a=b; rs-registry=\"abc.17.9f\"; c"]), Some(cookie));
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
}
