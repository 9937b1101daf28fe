//! CORS origins, normalized to the form that browsers send in the `Origin` header.

use std::str::FromStr;

use thiserror::Error;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CorsOrigin {
    Any,
    /// Lowercase `scheme://host[:port]`. The scheme's default port is omitted.
    Exact(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("invalid origin {0:?}: use https://HOST or https://HOST:PORT without a path, or * for any")]
pub struct CorsOriginError(String);

impl FromStr for CorsOrigin {
    type Err = CorsOriginError;

    fn from_str(text: &str) -> Result<Self, CorsOriginError> {
        if text == "*" {
            return Ok(Self::Any);
        }
        let lower = text.to_ascii_lowercase();
        let origin = lower.strip_suffix('/').unwrap_or(&lower);
        let default_port = match origin.split_once("://") {
            Some(("http", host)) if is_host(host) => ":80",
            Some(("https", host)) if is_host(host) => ":443",
            _ => return Err(CorsOriginError(text.to_owned())),
        };
        Ok(Self::Exact(origin.strip_suffix(default_port).unwrap_or(origin).to_owned()))
    }
}

/// Whether `text` is a host with an optional port.
fn is_host(text: &str) -> bool {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
        _ => (text, None),
    };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-[]:".contains(&byte);
    !host.is_empty()
        && host.bytes().all(is_allowed)
        && port.is_none_or(|port| port.parse::<u16>().is_ok_and(|port| port > 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_origins_like_a_browser() {
        for (text, origin) in [
            ("https://portal.example", "https://portal.example"),
            ("HTTPS://Portal.Example:443/", "https://portal.example"),
            ("http://portal.example:80", "http://portal.example"),
            ("http://localhost:3000", "http://localhost:3000"),
            ("http://[::1]:3000", "http://[::1]:3000"),
            ("http://[::1]", "http://[::1]"),
        ] {
            assert_eq!(text.parse(), Ok(CorsOrigin::Exact(origin.to_owned())), "{text}");
        }
        assert_eq!("*".parse(), Ok(CorsOrigin::Any));
    }

    #[test]
    fn rejects_invalid_origins() {
        for text in [
            "portal.example",
            "https://",
            "https://portal.example/page",
            "https://*.example",
            "https://a:b",
            "ftp://a",
            "null",
        ] {
            assert_eq!(text.parse::<CorsOrigin>(), Err(CorsOriginError(text.to_owned())));
        }
    }
}
