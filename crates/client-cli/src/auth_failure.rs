//! Explains why a node did not accept a command's credentials, and what to do about it.
//!
//! Nodes send the reason in [`AUTH_ERROR_HEADER`]. Proxies send a bare 401, so the cause is then
//! derived from what the command sent. No message contains a credential.

use std::fmt;

use hyper::{HeaderMap, StatusCode};
use rs_registry_api::auth::AUTH_ERROR_HEADER;
use rs_registry_support::http_client::ServerUrl;
use rs_registry_support::input::printable;

pub(crate) const TOKEN_FORMAT_HINT: &str =
    "--token-file must contain only NAME.SECRET or a JWT, without \"Bearer\", quotes or JSON";
pub(crate) const UNUSED_CERTIFICATE_HINT: &str =
    "check that the node has tls_client_ca_file, and that no proxy terminates TLS";

/// The credential that a node evaluates. An `Authorization` header takes precedence over a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SentCredential {
    None,
    Certificate,
    EmptyPassword,
    Password,
    /// Still sent, because a proxy in front of the nodes may accept opaque tokens.
    MalformedToken,
    Token,
    Jwt,
}

impl SentCredential {
    fn of(url: &ServerUrl, has_certificate: bool) -> Self {
        let Some(authorization) = url.authorization() else {
            return if has_certificate && url.is_https() { Self::Certificate } else { Self::None };
        };
        let Some(token) = authorization.as_bytes().strip_prefix(b"Bearer ") else {
            return if url.lacks_password() { Self::EmptyPassword } else { Self::Password };
        };
        let is_wrapped = ["Bearer ", "bearer ", "{", "\""].iter().any(|it| token.starts_with(it.as_bytes()));
        match token.iter().filter(|byte| **byte == b'.').count() {
            dots if dots == 0 || is_wrapped => Self::MalformedToken,
            // The base64 encoding of `{"`.
            2 if token.starts_with(b"eyJ") => Self::Jwt,
            _ => Self::Token,
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct AuthFailure {
    pub status: StatusCode,
    sent: SentCredential,
    /// The code and the text of [`AUTH_ERROR_HEADER`].
    reason: Option<(String, String)>,
}

impl AuthFailure {
    /// Returns `None` if the response is not an authentication failure, such as a 403 for an insufficient role.
    pub(crate) fn detect(
        url: &ServerUrl,
        has_certificate: bool,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Option<Self> {
        let reason = headers.get(AUTH_ERROR_HEADER).map(|value| {
            let value = String::from_utf8_lossy(value.as_bytes());
            let (code, text) = value.split_once(';').unwrap_or((&value, ""));
            (code.trim().to_owned(), printable(text.trim()))
        });
        let is_failure = status == StatusCode::UNAUTHORIZED || (reason.is_some() && !status.is_success());
        is_failure.then(|| Self { status, sent: SentCredential::of(url, has_certificate), reason })
    }

    /// A 401 whose headers are unknown.
    pub(crate) fn unexplained(url: &ServerUrl) -> Self {
        Self { status: StatusCode::UNAUTHORIZED, sent: SentCredential::of(url, false), reason: None }
    }

    /// The summary and the advice.
    fn describe(&self) -> (&'static str, &'static str) {
        use SentCredential as Sent;
        match (self.reason.as_ref().map(|(code, _)| code.as_str()), self.sent) {
            (Some("unavailable"), _) => (
                "the node cannot verify the credentials now",
                "try again, and check that the node can reach the identity provider; passwords and NAME.SECRET \
                 tokens do not depend on it",
            ),
            (Some("no_grant"), Sent::Certificate) => (
                "the client certificate is valid but has no permissions",
                "add a matching [[certificate]] to the auth file",
            ),
            (Some("no_grant"), _) => (
                "the token is valid but has no permissions",
                "add a matching [[issuer.grant]] to the auth file",
            ),
            (_, Sent::None) => (
                "no credentials",
                "pass a token with --token-file, a password with --password-file and a URL such as \
                 https://USER@HOST:PORT, or a certificate with --cert-file and an https:// URL",
            ),
            (None | Some("missing"), Sent::Certificate) => {
                ("the node did not use the client certificate", UNUSED_CERTIFICATE_HINT)
            }
            (Some("missing"), _) => (
                "the credentials did not reach the node",
                "check that no proxy removes the Authorization header",
            ),
            (_, Sent::EmptyPassword) => {
                ("the password is empty", "pass --password-file, or use https://USER:PASSWORD@HOST:PORT")
            }
            (_, Sent::MalformedToken) | (Some("malformed"), Sent::Token | Sent::Jwt) => {
                ("the token is malformed", TOKEN_FORMAT_HINT)
            }
            (_, Sent::Password) => (
                "the user or password was rejected",
                "check them against the node's auth file, and percent-encode a password in a URL",
            ),
            (_, Sent::Token) => {
                ("the token was rejected", "check --token-file against the [[token]] in the node's auth file")
            }
            (_, Sent::Jwt) => (
                "the JWT was rejected",
                "put a current token in --token-file, with the issuer and audience of an [[issuer]] in the auth file",
            ),
            (_, Sent::Certificate) => (
                "the client certificate was rejected",
                "--cert-file needs a current certificate from a CA in the node's tls_client_ca_file",
            ),
        }
    }
}

impl fmt::Display for AuthFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (summary, advice) = self.describe();
        match &self.reason {
            // The text for `missing` only repeats the summary.
            Some((code, text)) if code != "missing" && !text.is_empty() => {
                write!(f, "{summary} ({text}); {advice}")
            }
            _ => write!(f, "{summary}; {advice}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JWT: &str = "eyJhunter2.hunter2.hunter2";

    fn url(text: &str) -> ServerUrl {
        text.parse().expect(text)
    }

    fn token(token: &str) -> ServerUrl {
        url("https://a").with_token(token).expect(token)
    }

    /// The client has a certificate. An empty `reason` emulates a proxy.
    fn message(url: &ServerUrl, status: u16, reason: &str) -> Option<String> {
        let mut headers = HeaderMap::new();
        if !reason.is_empty() {
            headers.insert(AUTH_ERROR_HEADER, reason.parse().expect(reason));
        }
        let status = StatusCode::from_u16(status).expect("a status");
        AuthFailure::detect(url, true, status, &headers).map(|failure| failure.to_string())
    }

    #[test]
    fn each_cause_has_its_own_message() {
        for (url, status, reason, expected) in [
            (url("http://a"), 401, "", "no credentials; pass a token"),
            (url("http://a"), 401, "missing; none", "no credentials; pass a token"),
            (url("https://a"), 401, "", "the node did not use the client certificate;"),
            (url("https://a"), 401, "missing; none", "the node did not use the client certificate;"),
            (url("https://a"), 401, "rejected; expired", "the client certificate was rejected (expired);"),
            (url("https://a"), 403, "no_grant; x", "the client certificate is valid but has no permissions"),
            (url("https://u@a"), 401, "", "the password is empty;"),
            (url("https://u:hunter2@a"), 401, "", "the user or password was rejected;"),
            (url("https://u:hunter2@a"), 401, "missing; none", "the credentials did not reach the node;"),
            (token("hunter2"), 401, "", "the token is malformed;"),
            (token("Bearer ci.hunter2"), 401, "rejected", "the token is malformed;"),
            (token(&format!(r#"{{"access_token":"{JWT}"}}"#)), 401, "", "the token is malformed;"),
            (token(JWT), 401, "malformed; a; b", "the token is malformed (a; b);"),
            (token("ci.hunter2"), 401, "", "the token was rejected;"),
            (token("ci.hunter2"), 401, "future; x", "the token was rejected (x);"),
            (token(JWT), 401, "", "the JWT was rejected; put a current token"),
            (token(JWT), 401, "rejected; expired", "the JWT was rejected (expired); put a current token"),
            (token(JWT), 403, "no_grant; x", "the token is valid but has no permissions (x);"),
            (token(JWT), 503, "unavailable; x", "the node cannot verify the credentials now (x);"),
        ] {
            let message = message(&url, status, reason).expect(expected);
            assert!(message.starts_with(expected) && !message.contains("hunter2"), "{expected}: {message}");
        }
    }

    #[test]
    fn other_responses_are_not_authentication_failures() {
        for (status, reason) in [(403, ""), (503, ""), (200, "rejected; expired")] {
            assert_eq!(message(&token(JWT), status, reason), None, "{status}");
        }
    }
}
