//! Parses Eureka service URL lists and discards their passwords.

use std::net::{IpAddr, Ipv6Addr};

use percent_encoding::percent_decode_str;
use rs_registry_support::http_client::ServerUrl;

use super::key_reader::parse_name;

const SCHEMES: [&str; 2] = ["http://", "https://"];
const MAX_HOST_BYTES: usize = 253;

#[derive(Debug, Clone)]
pub(crate) struct ServiceUrl {
    /// Without credentials.
    pub url: ServerUrl,
    pub has_credentials: bool,
    /// `None` if there are no credentials, or the user name is unknown.
    pub user: Option<String>,
}

impl ServiceUrl {
    /// In lowercase, and in brackets if it is an IPv6 address.
    pub(crate) fn host(&self) -> String {
        let host = self.url.host_and_port().0.to_ascii_lowercase();
        if host.contains(':') { format!("[{host}]") } else { host }
    }

    pub(crate) fn explicit_port(&self) -> Option<u16> {
        let port = self.url.host_and_port().1;
        self.url.authority().ends_with(&format!(":{port}")).then_some(port)
    }
}

/// Parses a comma-separated list. A URL starts only at a scheme, because an unescaped password may contain commas.
pub(crate) fn parse_list(text: &str) -> Result<Vec<ServiceUrl>, &'static str> {
    let is_separator = |c: char| c == ',' || c.is_whitespace();
    let starts_url = |at: &usize| SCHEMES.iter().any(|scheme| text[*at..].starts_with(scheme));
    let after_separators = text.match_indices(is_separator).map(|(at, separator)| at + separator.len());
    let bounds: Vec<usize> =
        [0].into_iter().chain(after_separators.filter(starts_url)).chain([text.len()]).collect();
    let items = bounds.windows(2).map(|pair| text[pair[0]..pair[1]].trim_matches(is_separator));
    let urls: Option<Vec<ServiceUrl>> = items.filter(|item| !item.is_empty()).map(parse).collect();
    urls.ok_or("expected comma-separated URLs such as http://HOST:8761/eureka/")
}

pub(crate) fn parse(text: &str) -> Option<ServiceUrl> {
    let (scheme, rest) = SCHEMES.iter().find_map(|scheme| Some((scheme, text.strip_prefix(scheme)?)))?;
    // Split at the last `@`: an unescaped password may contain `@`, `/` or `#`.
    let (credentials, location) =
        rest.rsplit_once('@').map_or((None, rest), |(left, right)| (Some(left), right));
    if rest.contains("://")
        || !location.bytes().all(|b| b.is_ascii_alphanumeric() || b"._~-:/[]%+".contains(&b))
    {
        return None;
    }
    // Credentials without a colon may be a token, so they are not treated as a user name.
    let user = credentials.and_then(|credentials| credentials.split_once(':'));
    let user = user.and_then(|(user, _)| parse_name(&percent_decode_str(user).decode_utf8_lossy()).ok());
    let url = ServiceUrl {
        url: format!("{scheme}{location}").parse().ok()?,
        has_credentials: credentials.is_some(),
        user: user.filter(|user| !user.is_empty()),
    };
    parse_host(&url.host()).is_ok().then_some(url)
}

/// Normalizes a host name or IP address like [`ServiceUrl::host`].
pub(crate) fn parse_host(text: &str) -> Result<String, &'static str> {
    if let Ok(ip) = text.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        return Ok(format!("[{ip}]"));
    }
    let is_host = (1..=MAX_HOST_BYTES).contains(&text.len())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
    is_host.then(|| text.to_ascii_lowercase()).ok_or("expected a host name or an IP address")
}

pub(crate) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_an_unescaped_password_survives() {
        for password in ["1234,5678", "p@ss", "12/34", "p#s?s", "a b", "a:b", "\u{fffd}"] {
            let urls =
                parse_list(&format!("http://u:{password}@a:1/eureka/ ,\nhttps://u:{password}@[::1]/eureka,"))
                    .unwrap();
            let urls: Vec<_> = urls.iter().map(|url| (url.url.to_string(), url.user.as_deref())).collect();
            let expected =
                ["http://a:1/eureka", "https://[::1]/eureka"].map(|url| (url.to_owned(), Some("u")));
            assert_eq!(urls, expected, "{password}");
        }
        assert_eq!(parse("http://token@a").unwrap().user, None);
    }

    #[test]
    fn a_malformed_entry_rejects_the_whole_list() {
        for list in [
            "a:8761/eureka",
            "http://a/eureka,b/eureka",
            "http://a;http://u:p@b",
            "http://\u{fffd}:1",
            "http://a?password=x",
        ] {
            assert!(parse_list(list).is_err(), "{list}");
        }
    }
}
