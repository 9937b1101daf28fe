//! Normalizes request paths for the route table by removing the base path, empty segments and trailing
//! slashes. Eureka paths keep their slashes, so that they are matched the way Eureka matches them.

use std::borrow::Cow;

use axum::http::uri::PathAndQuery;
use hyper::service::Service;
use hyper::{Method, Request, Uri};

use crate::config::BasePath;
use crate::http::routing::{LeadsTo, Target, is_eureka};

/// Per-connection service that rewrites request paths.
pub struct PlainPaths<S> {
    service: S,
    base: BasePath,
}

impl<S> PlainPaths<S> {
    pub fn new(service: S, base: BasePath) -> Self {
        Self { service, base }
    }
}

impl<S: Service<Request<B>>, B> Service<Request<B>> for PlainPaths<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn call(&self, mut request: Request<B>) -> S::Future {
        let path = plain(request.method(), request.uri().path(), &self.base);
        if let Some(changed) = path.and_then(|path| with_path(request.uri(), &path)) {
            *request.uri_mut() = changed;
        }
        self.service.call(request)
    }
}

/// Returns `None` if the path is already normalized.
fn plain<'a>(method: &Method, path: &'a str, base: &str) -> Option<Cow<'a, str>> {
    let below = if base.is_empty() { path } else { below(method, path, base) };
    let plain = match below {
        // The asterisk form addresses the whole server (RFC 9110, 9.3.7).
        "*" => "/".into(),
        of_eureka if is_eureka(of_eureka) => of_eureka.into(),
        other => without_empty_segments(other),
    };
    (plain != path).then_some(plain)
}

/// Strips the base path, if present.
fn below<'a>(method: &Method, path: &'a str, base: &str) -> &'a str {
    let doubled = path.bytes().take_while(|byte| *byte == b'/').count().saturating_sub(1);
    let path = &path[doubled..];
    match path.strip_prefix(base) {
        // Other methods are redirected to the path with a trailing slash, so that relative links resolve.
        Some("") if method == Method::OPTIONS => "/",
        Some(rest) if rest.starts_with('/') && !is_route_of_eureka(method, path) => rest,
        _ => path,
    }
}

/// With `/eureka` as the base path, Eureka routes are served both with and without that extra prefix.
fn is_route_of_eureka(method: &Method, path: &str) -> bool {
    is_eureka(path) && Target::new(method, path).leads_to != LeadsTo::Nothing
}

fn without_empty_segments(path: &str) -> Cow<'_, str> {
    let is_tidy = path.len() <= 1 || !(path.ends_with('/') || path.contains("//"));
    if is_tidy {
        return path.into();
    }
    let segments = path.split('/').filter(|segment| !segment.is_empty());
    let tidy = segments.fold(String::with_capacity(path.len()), |tidy, segment| tidy + "/" + segment);
    if tidy.is_empty() { "/".into() } else { tidy.into() }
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
    fn assert_plain(base: &str, path: &str, wanted: &str) {
        let uri: Uri = path.parse().expect("valid path");
        let changed = plain(&Method::GET, uri.path(), base).and_then(|path| with_path(&uri, &path));
        assert_eq!(changed.unwrap_or(uri), *wanted, "{path} with base path {base:?}");
    }

    #[test]
    fn slashes_too_many_are_left_out() {
        for (path, wanted) in [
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
            assert_plain("", path, wanted);
        }
    }

    #[test]
    fn everything_is_also_below_the_base_path() {
        for (path, wanted) in [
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
            assert_plain("/registry", path, wanted);
        }
    }

    #[test]
    fn a_base_path_of_eurekas_name_hides_nothing() {
        for (path, wanted) in [
            ("/eureka/apps/A", "/eureka/apps/A"),
            ("/eureka/eureka/apps/A", "/eureka/apps/A"),
            ("/eureka/v2/apps", "/eureka/v2/apps"),
            ("/eureka/dashboard/page.js", "/dashboard/page.js"),
            ("/eureka/", "/"),
        ] {
            assert_plain("/eureka", path, wanted);
        }
    }
}
