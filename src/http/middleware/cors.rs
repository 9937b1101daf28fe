//! CORS for the origins in `cors_origins`. Grants read access only; `access_control` rejects their writes.

use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};

use crate::config::{List, Origin};
use crate::http::answer::{Answer, empty, with};

const READ_METHODS: HeaderValue = HeaderValue::from_static("GET, HEAD");
const EXPOSED_HEADERS: HeaderValue = HeaderValue::from_static(
    "ETag, Retry-After, X-Registry-Index, X-Registry-Known-Leader, X-Registry-Last-Contact",
);
/// How long a browser may cache a preflight response, in seconds.
const MAX_AGE: HeaderValue = HeaderValue::from_static("3600");

pub struct Cors {
    origins: List<Origin>,
}

/// An origin that is allowed to read the response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reader {
    origin: HeaderValue,
    /// Whether the browser may send cached credentials.
    with_credentials: bool,
}

impl Cors {
    pub fn new(origins: List<Origin>) -> Self {
        Self { origins }
    }

    /// Returns the request's origin if it is allowed.
    pub fn reader(&self, headers: &HeaderMap) -> Option<Reader> {
        let origin = headers.get(header::ORIGIN).filter(|_| !self.origins.is_empty())?;
        let is_this =
            |named: &Origin| matches!(named, Origin::Of(name) if name.as_bytes() == origin.as_bytes());
        if self.origins.iter().any(is_this) {
            return Some(Reader { origin: origin.clone(), with_credentials: true });
        }
        let any = Reader { origin: HeaderValue::from_static("*"), with_credentials: false };
        self.origins.contains(&Origin::Any).then_some(any)
    }

    /// Responds to a preflight request. Browsers send these without credentials.
    pub fn preflight<B>(&self, request: &Request<B>) -> Option<Answer> {
        let headers = request.headers();
        let is_preflight = request.method() == Method::OPTIONS
            && headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
        let reader = if is_preflight { self.reader(headers)? } else { return None };
        let answer = with(empty(StatusCode::NO_CONTENT), header::ACCESS_CONTROL_ALLOW_METHODS, READ_METHODS);
        let answer = with(answer, header::ACCESS_CONTROL_MAX_AGE, MAX_AGE);
        let answer = match headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
            Some(wanted) => with(answer, header::ACCESS_CONTROL_ALLOW_HEADERS, wanted.clone()),
            None => answer,
        };
        Some(self.readable(answer, Some(reader)))
    }

    /// Adds the CORS response headers.
    pub fn readable(&self, mut answer: Answer, reader: Option<Reader>) -> Answer {
        let headers = answer.headers_mut();
        if self.origins.iter().any(|origin| *origin != Origin::Any) {
            headers.append(header::VARY, HeaderValue::from_static("Origin"));
        }
        if let Some(Reader { origin, with_credentials }) = reader {
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED_HEADERS);
            if with_credentials {
                headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
            }
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORTAL: &str = "https://portal.example";

    fn cors(origins: &str) -> Cors {
        Cors::new(origins.parse().expect("origins"))
    }

    fn request(method: Method, headers: &[(&str, &str)]) -> Request<()> {
        let request = Request::builder().method(method);
        headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).body(()).unwrap()
    }

    fn value<'a>(answer: &'a Answer, name: &str) -> Option<&'a str> {
        answer.headers().get(name).map(|value| value.to_str().unwrap())
    }

    #[test]
    fn only_named_origins_may_send_passwords() {
        for (origins, from, allowed, with_credentials, vary) in [
            ("", PORTAL, None, None, None),
            (PORTAL, PORTAL, Some(PORTAL), Some("true"), Some("Origin")),
            (PORTAL, "https://other.example", None, None, Some("Origin")),
            (PORTAL, "null", None, None, Some("Origin")),
            ("*", PORTAL, Some("*"), None, None),
            ("*,https://portal.example", PORTAL, Some(PORTAL), Some("true"), Some("Origin")),
            ("https://portal.example,*", "https://other.example", Some("*"), None, Some("Origin")),
        ] {
            let (cors, request) = (cors(origins), request(Method::GET, &[("origin", from)]));
            let answer = cors.readable(empty(StatusCode::OK), cors.reader(request.headers()));
            let seen = ["access-control-allow-origin", "access-control-allow-credentials", "vary"];
            let seen = seen.map(|name| value(&answer, name));
            assert_eq!(seen, [allowed, with_credentials, vary], "{from} with cors_origins {origins:?}");
        }
    }

    #[test]
    fn preflight_requests_allow_reading() {
        let asking = [
            ("origin", PORTAL),
            ("access-control-request-method", "GET"),
            ("access-control-request-headers", "authorization,x-eureka-accept"),
        ];
        let answer = cors(PORTAL).preflight(&request(Method::OPTIONS, &asking)).expect("preflight");
        assert_eq!(value(&answer, "access-control-allow-origin"), Some(PORTAL));
        assert_eq!(value(&answer, "access-control-allow-methods"), Some("GET, HEAD"));
        assert_eq!(value(&answer, "access-control-allow-headers"), Some("authorization,x-eureka-accept"));
        for (origins, method, headers) in [
            ("", Method::OPTIONS, &asking[..]),
            ("https://other.example", Method::OPTIONS, &asking[..]),
            (PORTAL, Method::GET, &asking[..]),
            (PORTAL, Method::OPTIONS, &asking[..1]),
            (PORTAL, Method::OPTIONS, &asking[1..]),
        ] {
            let request = request(method, headers);
            assert!(cors(origins).preflight(&request).is_none(), "{request:?}, cors_origins {origins:?}");
        }
    }
}
