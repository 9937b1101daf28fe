//! Reduces a registered health check URL to a request that is useless for reaching anything else.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use hyper::Uri;
use rs_registry_core::registry::EncodedInstance;

const MAX_PATH_BYTES: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthUrl {
    pub is_https: bool,
    pub address: SocketAddr,
    pub path: Box<str>,
}

/// The messages do not quote the URL, which may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum HealthUrlError {
    #[error("its ipAddr is not an IP address")]
    NoAddress,
    #[error("it has registered no healthCheckUrl")]
    Missing,
    #[error("its healthCheckUrl is not an http:// or https:// URL with a valid port")]
    Invalid,
    #[error(
        "the path of its healthCheckUrl must end in health, health/NAME, healthz or readyz, and have at most \
         {MAX_PATH_BYTES} letters, digits, slashes and the characters -._~"
    )]
    Path,
}

impl HealthUrl {
    /// The usable URLs, the secure one first. Spring registers both, even if only one works.
    pub(super) fn of(instance: &EncodedInstance) -> Result<Vec<Self>, HealthUrlError> {
        let ip_addr = instance.probe_ip().ok_or(HealthUrlError::NoAddress)?;
        let mut urls = Vec::new();
        let mut last_error = HealthUrlError::Missing;
        for text in instance.health_check_urls() {
            match Self::parse(text, ip_addr) {
                Ok(url) => urls.push(url),
                Err(error) => last_error = error,
            }
        }
        if urls.is_empty() { Err(last_error) } else { Ok(urls) }
    }

    /// Takes only the scheme, the port and the path from `text`.
    fn parse(text: &str, ip_addr: IpAddr) -> Result<Self, HealthUrlError> {
        let uri: Uri = text.parse().map_err(|_| HealthUrlError::Invalid)?;
        let (is_https, default_port) = match uri.scheme_str() {
            Some("http") => (false, 80),
            Some("https") => (true, 443),
            _ => return Err(HealthUrlError::Invalid),
        };
        let authority = uri.authority().ok_or(HealthUrlError::Invalid)?;
        // `Uri` reports a port that is out of range as missing.
        let port = match authority.port_u16() {
            Some(port @ 1..) => port,
            None if authority.as_str().ends_with(authority.host()) => default_port,
            _ => return Err(HealthUrlError::Invalid),
        };
        if !is_health_path(uri.path()) {
            return Err(HealthUrlError::Path);
        }
        Ok(Self { is_https, address: SocketAddr::new(ip_addr, port), path: uri.path().into() })
    }

    /// The URL without its path.
    pub(crate) fn origin(&self) -> String {
        format!("{}://{}", if self.is_https { "https" } else { "http" }, self.address)
    }
}

impl fmt::Display for HealthUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.origin(), self.path)
    }
}

/// Servers resolve dot segments, escapes and parameters, so a path with any of them could end anywhere.
fn is_health_path(path: &str) -> bool {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    path.len() <= MAX_PATH_BYTES
        && segments.iter().all(|segment| is_plain_segment(segment))
        && matches!(segments[..], [.., "health" | "healthz" | "readyz"] | [.., "health", _])
}

fn is_plain_segment(segment: &str) -> bool {
    !matches!(segment, "" | "." | "..")
        && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::HealthUrlError::{Invalid, Path};
    use super::*;

    #[test]
    fn only_the_scheme_the_port_and_a_health_path_are_used() {
        let long = format!("http://a/{}/health", "a".repeat(MAX_PATH_BYTES));
        for (text, expected) in [
            ("http://orders:8080/actuator/health", Ok("http://10.0.0.1:8080/actuator/health")),
            ("HTTPS://10.9.9.9/q/health/ready", Ok("https://10.0.0.1:443/q/health/ready")),
            ("http://user:secret@[fd00::1]/healthz?token=1#top", Ok("http://10.0.0.1:80/healthz")),
            ("http://a:81/my-app/v1.0/readyz", Ok("http://10.0.0.1:81/my-app/v1.0/readyz")),
            ("http://a/actuator/shutdown", Err(Path)),
            ("http://a/admin?x=/health", Err(Path)),
            ("http://a/admin#/health", Err(Path)),
            ("http://a/admin;/health", Err(Path)),
            ("http://a/admin%3F/health", Err(Path)),
            ("http://a/admin/health/..", Err(Path)),
            ("http://a/health/%2e%2e", Err(Path)),
            ("http://a/health/a/b", Err(Path)),
            ("http://a//other/health", Err(Path)),
            ("http://a/unhealth", Err(Path)),
            ("http://a", Err(Path)),
            (&long, Err(Path)),
            ("/actuator/health", Err(Invalid)),
            ("ftp://a/health", Err(Invalid)),
            ("http://a:0/health", Err(Invalid)),
            ("http://a:65616/health", Err(Invalid)),
            ("http://a/health\r\nHost: b", Err(Invalid)),
        ] {
            let url = HealthUrl::parse(text, "10.0.0.1".parse().unwrap()).map(|url| url.to_string());
            assert_eq!(url, expected.map(str::to_owned), "{text}");
        }
    }
}
