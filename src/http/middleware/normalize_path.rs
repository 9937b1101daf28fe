//! Normalizes request paths for the route table by removing the base path, empty segments and trailing
//! slashes. Eureka paths keep their slashes, so that they are matched the way Eureka matches them.

use std::borrow::Cow;

use axum::http::uri::PathAndQuery;
use hyper::service::Service;
use hyper::{Method, Request, Uri};

use crate::config::BasePath;
use crate::http::routing::{Destination, RouteMatch, is_eureka};

/// Per-connection service that rewrites request paths.
pub(crate) struct NormalizePath<S> {
    service: S,
    base: BasePath,
}

impl<S> NormalizePath<S> {
    pub(crate) fn new(service: S, base: BasePath) -> Self {
        Self { service, base }
    }
}

impl<S: Service<Request<B>>, B> Service<Request<B>> for NormalizePath<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn call(&self, mut request: Request<B>) -> S::Future {
        let path = normalize(request.method(), request.uri().path(), &self.base);
        if let Some(changed) = path.and_then(|path| with_path(request.uri(), &path)) {
            *request.uri_mut() = changed;
        }
        self.service.call(request)
    }
}

/// Returns `None` if the path is already normalized.
fn normalize<'a>(method: &Method, path: &'a str, base: &str) -> Option<Cow<'a, str>> {
    let stripped = if base.is_empty() { path } else { strip_base(method, path, base) };
    let normalized = match stripped {
        // The asterisk form addresses the whole server (RFC 9110, 9.3.7).
        "*" => "/".into(),
        eureka_path if is_eureka(eureka_path) => eureka_path.into(),
        other => without_empty_segments(other),
    };
    (normalized != path).then_some(normalized)
}

/// Strips the base path, if present.
fn strip_base<'a>(method: &Method, path: &'a str, base: &str) -> &'a str {
    let extra_slashes = path.bytes().take_while(|byte| *byte == b'/').count().saturating_sub(1);
    let path = &path[extra_slashes..];
    match path.strip_prefix(base) {
        // Other methods are redirected to the path with a trailing slash, so that relative links resolve.
        Some("") if method == Method::OPTIONS => "/",
        Some(rest) if rest.starts_with('/') && !is_eureka_route(method, path) => rest,
        _ => path,
    }
}

/// With `/eureka` as the base path, Eureka routes are served both with and without that extra prefix.
fn is_eureka_route(method: &Method, path: &str) -> bool {
    is_eureka(path) && RouteMatch::new(method, path).destination != Destination::NotFound
}

fn without_empty_segments(path: &str) -> Cow<'_, str> {
    let is_clean = path.len() <= 1 || !(path.ends_with('/') || path.contains("//"));
    if is_clean {
        return path.into();
    }
    let segments = path.split('/').filter(|segment| !segment.is_empty());
    let clean = segments.fold(String::with_capacity(path.len()), |clean, segment| clean + "/" + segment);
    if clean.is_empty() { "/".into() } else { clean.into() }
}

fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let mut parts = uri.clone().into_parts();
    let text = match uri.query() {
        Some(query) => [path, "?", query].concat(),
        None => path.to_owned(),
    };
    parts.path_and_query = Some(PathAndQuery::try_from(text).ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_normalized(base: &str, path: &str, expected: &str) {
        let uri: Uri = path.parse().expect("valid path");
        let changed = normalize(&Method::GET, uri.path(), base).and_then(|path| with_path(&uri, &path));
        assert_eq!(changed.unwrap_or(uri), *expected, "{path} with base path {base:?}");
    }

    #[test]
    fn extra_slashes_are_removed() {
        for (path, expected) in [
            ("/", "/"),
            ("/readyz", "/readyz"),
            ("/readyz/", "/readyz"),
            ("//readyz", "/readyz"),
            ("//", "/"),
            ("/actuator//health/?a=/", "/actuator/health?a=/"),
            ("*", "/"),
            ("/eureka/apps/", "/eureka/apps/"),
            ("/eureka/apps//A/i%2F/", "/eureka/apps//A/i%2F/"),
        ] {
            assert_normalized("", path, expected);
        }
    }

    #[test]
    fn base_path_is_optional() {
        for (path, expected) in [
            ("/registry/", "/"),
            ("/registry", "/registry"),
            ("/registry/readyz/", "/readyz"),
            ("//registry/eureka/apps/A/i%2F?x=%20", "/eureka/apps/A/i%2F?x=%20"),
            ("/eureka/apps", "/eureka/apps"),
            ("/readyz", "/readyz"),
            ("/registrys/readyz", "/registrys/readyz"),
            ("/eureka/", "/eureka/"),
            ("/registry/eureka/", "/eureka/"),
            ("/registry//", "/"),
            ("/registry/registry/readyz", "/registry/readyz"),
        ] {
            assert_normalized("/registry", path, expected);
        }
    }

    #[test]
    fn eureka_base_path_does_not_shadow_eureka_routes() {
        for (path, expected) in [
            ("/eureka/apps/A", "/eureka/apps/A"),
            ("/eureka/eureka/apps/A", "/eureka/apps/A"),
            ("/eureka/v2/apps", "/eureka/v2/apps"),
            ("/eureka/dashboard/page.js", "/dashboard/page.js"),
            ("/eureka/", "/"),
        ] {
            assert_normalized("/eureka", path, expected);
        }
    }
}
