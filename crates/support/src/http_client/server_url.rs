//! A server URL with optional credentials.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use hyper::header::HeaderValue;
use percent_encoding::percent_decode_str;

/// A server URL such as `http://user:password@eureka-1:8761/eureka/`. `Display` and `Debug` omit credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct ServerUrl {
    scheme: Scheme,
    authority: String,
    /// Either empty, or has a leading slash and no trailing slash.
    path: String,
    user: Option<String>,
    lacks_password: bool,
    authorization: Option<HeaderValue>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scheme {
    Http,
    Https,
}

/// Why a server URL is invalid. Messages never echo the input, which may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ServerUrlError {
    #[error("is not a valid server URL; use http://HOST:PORT or https://HOST:PORT")]
    Malformed,
    #[error("must not have a query or fragment; remove it")]
    Query,
    #[error(
        "has a user name or password that is not UTF-8 or contains control characters after percent-decoding"
    )]
    Credentials,
    #[error("has no user name for the password; use http://USER@HOST:PORT")]
    NoUser,
    #[error("has an empty token, or one with characters that are invalid in an HTTP header")]
    Token,
}

impl FromStr for ServerUrl {
    type Err = ServerUrlError;

    fn from_str(text: &str) -> Result<Self, ServerUrlError> {
        let text = text.trim();
        if text.contains(['?', '#']) {
            return Err(ServerUrlError::Query);
        }
        let uri: Uri = text.parse().map_err(|_| ServerUrlError::Malformed)?;
        let scheme = match uri.scheme_str() {
            Some("http") => Scheme::Http,
            Some("https") => Scheme::Https,
            _ => return Err(ServerUrlError::Malformed),
        };
        let authority = uri.authority().ok_or(ServerUrlError::Malformed)?;
        let (credentials, host_port) = match authority.as_str().rsplit_once('@') {
            Some((credentials, host_port)) => (Some(credentials), host_port),
            None => (None, authority.as_str()),
        };
        let has_port = host_port.rsplit_once(':').is_some_and(|(_, rest)| !rest.ends_with(']'));
        let is_valid_port = !has_port || authority.port_u16().is_some_and(|port| port > 0);
        if authority.host().is_empty() || !is_valid_port {
            return Err(ServerUrlError::Malformed);
        }
        let path = uri.path().trim_end_matches('/').to_owned();
        let url = Self {
            scheme,
            authority: host_port.to_owned(),
            path,
            user: None,
            lacks_password: false,
            authorization: None,
        };
        match credentials {
            None => Ok(url),
            Some(credentials) => {
                let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
                let lacks_password = password.is_empty();
                let url = Self { user: Some(percent_decoded(user)?), ..url };
                url.with_password(&percent_decoded(password)?).map(|url| Self { lacks_password, ..url })
            }
        }
    }
}

impl ServerUrl {
    /// Sets the password for the URL's user. `password` is taken literally, not percent-decoded.
    pub fn with_password(mut self, password: &str) -> Result<Self, ServerUrlError> {
        let user = self.user.as_deref().ok_or(ServerUrlError::NoUser)?;
        let plain = format!("{user}:{password}");
        if plain.contains(char::is_control) {
            return Err(ServerUrlError::Credentials);
        }
        let header = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(plain)));
        let mut header = header.map_err(|_| ServerUrlError::Credentials)?;
        header.set_sensitive(true);
        self.authorization = Some(header);
        self.lacks_password = false;
        Ok(self)
    }

    /// Replaces the user and password with a bearer token.
    pub fn with_token(self, token: &str) -> Result<Self, ServerUrlError> {
        let header = HeaderValue::try_from(format!("Bearer {token}"));
        let mut header = header.ok().filter(|_| !token.is_empty()).ok_or(ServerUrlError::Token)?;
        header.set_sensitive(true);
        Ok(Self { user: None, authorization: Some(header), ..self })
    }

    /// Removes all credentials.
    #[must_use]
    pub fn without_user(self) -> Self {
        Self { user: None, lacks_password: false, authorization: None, ..self }
    }

    pub fn has_user(&self) -> bool {
        self.user.is_some()
    }

    /// Whether the URL has a user name but no password.
    pub fn lacks_password(&self) -> bool {
        self.lacks_password
    }

    /// Either empty, or has a leading slash and no trailing slash.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Replaces the path. `path` must be empty or start with a slash.
    #[must_use]
    pub fn with_path(self, path: &str) -> Self {
        Self { path: path.trim_end_matches('/').to_owned(), ..self }
    }

    /// Sets the path if the URL has none. `path` must start with a slash.
    #[must_use]
    pub fn or_path(self, path: &str) -> Self {
        if self.path.is_empty() { self.with_path(path) } else { self }
    }

    /// Replaces the host and port.
    #[must_use]
    pub fn with_authority(self, authority: &str) -> Self {
        Self { authority: authority.to_owned(), ..self }
    }

    /// The host and port as originally written.
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// Returns the host, without IPv6 brackets, and the port, which defaults to the scheme's.
    pub fn host_and_port(&self) -> (&str, u16) {
        let default = if self.is_https() { 443 } else { 80 };
        let (host, port) = match self.authority.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, port.parse().unwrap_or(default)),
            _ => (self.authority.as_str(), default),
        };
        (host.trim_matches(['[', ']']), port)
    }

    pub fn is_https(&self) -> bool {
        self.scheme == Scheme::Https
    }

    /// The value of the `Authorization` header.
    pub fn authorization(&self) -> Option<&HeaderValue> {
        self.authorization.as_ref()
    }
}

impl fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.scheme {
            Scheme::Http => "http",
            Scheme::Https => "https",
        };
        write!(f, "{scheme}://{}{}", self.authority, self.path)
    }
}

impl fmt::Debug for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn percent_decoded(text: &str) -> Result<String, ServerUrlError> {
    let plain = percent_decode_str(text).decode_utf8().map_err(|_| ServerUrlError::Credentials)?;
    Ok(plain.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ServerUrl, ServerUrlError> {
        text.parse()
    }

    #[test]
    fn parses_scheme_host_port_and_path() {
        for (text, displayed) in [
            ("http://127.0.0.1:8761", "http://127.0.0.1:8761"),
            ("http://127.0.0.1:8761/", "http://127.0.0.1:8761"),
            ("http://eureka-1:8761/eureka/", "http://eureka-1:8761/eureka"),
            (" https://registry/ctx/eureka/v2 ", "https://registry/ctx/eureka/v2"),
            ("http://[::1]:8761/eureka", "http://[::1]:8761/eureka"),
            ("http://[::1]/eureka", "http://[::1]/eureka"),
        ] {
            assert_eq!(parse(text).expect(text).to_string(), displayed);
        }
        let url = parse("https://registry:8761/eureka").unwrap();
        assert_eq!((url.authority(), url.is_https()), ("registry:8761", true));
        for (text, host, port) in [
            ("http://registry:8761/eureka", "registry", 8761),
            ("http://u:p@registry/eureka", "registry", 80),
            ("https://registry", "registry", 443),
            ("http://[::1]:8761", "::1", 8761),
            ("http://[::1]", "::1", 80),
        ] {
            assert_eq!(parse(text).unwrap().host_and_port(), (host, port), "{text}");
        }
    }

    #[test]
    fn credentials_are_sent_but_not_displayed() {
        let sent = |text: &str| {
            let url = parse(text).expect(text);
            assert_eq!(format!("{url} {url:?}"), "http://registry:8761 http://registry:8761", "{text}");
            url.authorization().map(|header| header.to_str().expect("header should be ASCII").to_owned())
        };
        assert_eq!(sent("http://ad%40min:p%3Aw@registry:8761").as_deref(), Some("Basic YWRAbWluOnA6dw=="));
        assert_eq!(sent("http://user@registry:8761").as_deref(), Some("Basic dXNlcjo="));
        assert_eq!(sent("http://registry:8761"), None);
        for text in ["http://user:a%0Ab@registry", "http://us%00er@registry", "http://user:%ff@registry"] {
            assert_eq!(parse(text), Err(ServerUrlError::Credentials), "{text}");
        }
    }

    #[test]
    fn with_password_uses_user_from_url() {
        let url = parse("http://ad%40min@registry:8761/eureka").unwrap().with_password("p:w").unwrap();
        assert_eq!(url, parse("http://ad%40min:p%3Aw@registry:8761/eureka").unwrap());
        let without_user = parse("http://registry:8761").unwrap().with_password("secret");
        assert_eq!(without_user, Err(ServerUrlError::NoUser));
        let url = parse("http://user@registry:8761").unwrap();
        assert_eq!(url.with_password("a\nb"), Err(ServerUrlError::Credentials));
    }

    #[test]
    fn token_replaces_user_and_password() {
        let url = parse("http://user:secret@registry:8761").unwrap().with_token("ci.SECRET").unwrap();
        let sent = url.authorization().and_then(|header| header.to_str().ok());
        assert_eq!((sent, url.to_string().as_str()), (Some("Bearer ci.SECRET"), "http://registry:8761"));
        for token in ["", "a\nb"] {
            assert_eq!(url.clone().with_token(token), Err(ServerUrlError::Token), "{token:?}");
        }
    }

    #[test]
    fn path_can_be_replaced_or_defaulted() {
        let url = |text: &str| parse(text).unwrap();
        assert_eq!(url("http://u:p@registry/eureka").with_path(""), url("http://u:p@registry"));
        assert_eq!(url("http://u:p@registry").or_path("/eureka/"), url("http://u:p@registry/eureka"));
        assert_eq!(url("http://registry/v2").or_path("/eureka/"), url("http://registry/v2"));
        assert_eq!(url("https://u:p@registry:1/a").with_authority("other:2"), url("https://u:p@other:2/a"));
    }

    #[test]
    fn rejects_invalid_urls() {
        for text in [
            "",
            "registry:8761",
            "ftp://registry",
            "/api",
            "http://",
            "http:///eureka",
            "http://registry:0/",
            "http://registry:/",
            "http://a:b/eureka",
        ] {
            assert_eq!(parse(text), Err(ServerUrlError::Malformed), "{text}");
        }
        for text in ["http://registry/eureka?a=b", "http://registry/#x"] {
            assert_eq!(parse(text), Err(ServerUrlError::Query), "{text}");
        }
    }
}
