//! CORS for the origins in `cors_origins`. Grants read access only; `access_control` rejects their writes.

use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};

use crate::config::{CommaList, CorsOrigin};
use crate::http::response::{HttpResponse, empty, with_header};

const READ_METHODS: HeaderValue = HeaderValue::from_static("GET, HEAD");
const EXPOSED_HEADERS: HeaderValue = HeaderValue::from_static(
    "ETag, Retry-After, X-Registry-Index, X-Registry-Known-Leader, X-Registry-Last-Contact, X-Registry-Provisional",
);
/// How long a browser may cache a preflight response, in seconds.
const MAX_AGE: HeaderValue = HeaderValue::from_static("3600");

pub(crate) struct Cors {
    origins: CommaList<CorsOrigin>,
}

/// An origin that is allowed to read the response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AllowedOrigin {
    origin: HeaderValue,
    /// Whether the browser may send cached credentials.
    with_credentials: bool,
}

impl Cors {
    pub(crate) fn new(origins: CommaList<CorsOrigin>) -> Self {
        Self { origins }
    }

    /// Returns the request's origin if it is allowed.
    pub(crate) fn allowed_origin(&self, headers: &HeaderMap) -> Option<AllowedOrigin> {
        if self.origins.is_empty() {
            return None;
        }
        let origin = headers.get(header::ORIGIN)?;
        let matches_origin = |configured: &CorsOrigin| matches!(configured, CorsOrigin::Exact(name) if name.as_bytes() == origin.as_bytes());
        if self.origins.iter().any(matches_origin) {
            return Some(AllowedOrigin { origin: origin.clone(), with_credentials: true });
        }
        let any = AllowedOrigin { origin: HeaderValue::from_static("*"), with_credentials: false };
        self.origins.contains(&CorsOrigin::Any).then_some(any)
    }

    /// Responds to a preflight request. Browsers send these without credentials.
    pub(crate) fn preflight<B>(&self, request: &Request<B>) -> Option<HttpResponse> {
        let headers = request.headers();
        let is_preflight = request.method() == Method::OPTIONS
            && headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
        let allowed_origin = if is_preflight { self.allowed_origin(headers)? } else { return None };
        let response =
            with_header(empty(StatusCode::NO_CONTENT), header::ACCESS_CONTROL_ALLOW_METHODS, READ_METHODS);
        let response = with_header(response, header::ACCESS_CONTROL_MAX_AGE, MAX_AGE);
        let response = match headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
            Some(requested) => with_header(response, header::ACCESS_CONTROL_ALLOW_HEADERS, requested.clone()),
            None => response,
        };
        Some(self.add_headers(response, Some(allowed_origin)))
    }

    /// Adds the CORS response headers.
    pub(crate) fn add_headers(
        &self,
        mut response: HttpResponse,
        allowed_origin: Option<AllowedOrigin>,
    ) -> HttpResponse {
        let headers = response.headers_mut();
        if self.origins.iter().any(|origin| *origin != CorsOrigin::Any) {
            headers.append(header::VARY, HeaderValue::from_static("Origin"));
        }
        if let Some(AllowedOrigin { origin, with_credentials }) = allowed_origin {
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED_HEADERS);
            if with_credentials {
                headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
            }
        }
        response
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

    fn value<'a>(response: &'a HttpResponse, name: &str) -> Option<&'a str> {
        response.headers().get(name).map(|value| value.to_str().unwrap())
    }

    #[test]
    fn only_listed_origins_may_send_credentials() {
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
            let response = cors.add_headers(empty(StatusCode::OK), cors.allowed_origin(request.headers()));
            let actual = ["access-control-allow-origin", "access-control-allow-credentials", "vary"];
            let actual = actual.map(|name| value(&response, name));
            assert_eq!(actual, [allowed, with_credentials, vary], "{from} with cors_origins {origins:?}");
        }
    }

    #[test]
    fn preflight_allows_read_methods() {
        let preflight_headers = [
            ("origin", PORTAL),
            ("access-control-request-method", "GET"),
            ("access-control-request-headers", "authorization,x-eureka-accept"),
        ];
        let response =
            cors(PORTAL).preflight(&request(Method::OPTIONS, &preflight_headers)).expect("preflight");
        assert_eq!(value(&response, "access-control-allow-origin"), Some(PORTAL));
        assert_eq!(value(&response, "access-control-allow-methods"), Some("GET, HEAD"));
        assert_eq!(value(&response, "access-control-allow-headers"), Some("authorization,x-eureka-accept"));
        for (origins, method, headers) in [
            ("", Method::OPTIONS, &preflight_headers[..]),
            ("https://other.example", Method::OPTIONS, &preflight_headers[..]),
            (PORTAL, Method::GET, &preflight_headers[..]),
            (PORTAL, Method::OPTIONS, &preflight_headers[..1]),
            (PORTAL, Method::OPTIONS, &preflight_headers[1..]),
        ] {
            let request = request(method, headers);
            assert!(cors(origins).preflight(&request).is_none(), "{request:?}, cors_origins {origins:?}");
        }
    }
}
