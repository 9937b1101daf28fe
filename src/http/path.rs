//! Normalizes request paths, once, before routing.
//!
//! Every path loses the base path, empty segments and a trailing slash. Eureka paths are also read the way Eureka
//! reads them: any segment may be percent-encoded or have `;matrix=parameters`. All of its prefixes become `/eureka`,
//! and the [options](super::base_options) after them are removed. Names stay encoded, since an ID may contain `%2F`.

use std::borrow::Cow;

use axum::http::uri::PathAndQuery;
use axum::http::{Method, Request, Uri};
use percent_encoding::percent_decode_str;
use rs_registry_core::eureka::negotiate::is_option;
use rs_registry_support::metrics::RouteLabel;

use crate::http::base_options::{BaseOptionError, BaseOptions};
use crate::http::routing::lookup;

/// Segments in the longest route, including the Eureka prefix: `/eureka/v2/apps/{app}/{id}/status`.
pub(crate) const MAX_SEGMENTS: usize = 6;
const EUREKA_PREFIX: &str = "/eureka";

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error("path segment is not valid UTF-8")]
    NotUtf8,
    #[error(transparent)]
    BadOption(BaseOptionError),
}

/// What normalization has removed from a path.
#[derive(Default)]
pub(crate) struct RequestPath {
    sent: Uri,
    pub options: BaseOptions,
    /// Reported instead of a 404. A Eureka path with an error matches no route.
    pub error: Option<PathError>,
    /// Whether the path may have another metrics label than its route.
    is_unusual: bool,
}

impl RequestPath {
    /// Rewrites the request's URI for the router.
    pub(crate) fn normalize<B>(request: &mut Request<B>, base: &str) -> Self {
        let trimmed = trim(request.method(), request.uri().path(), base);
        let sent = trimmed.and_then(|path| with_path(request.uri(), &path));
        let sent = sent.unwrap_or_else(|| request.uri().clone());
        let (canonical, parsed) = Self::parse(sent.path());
        if canonical != request.uri().path()
            && let Some(uri) = with_path(&sent, &canonical)
        {
            *request.uri_mut() = uri;
        }
        Self { sent, ..parsed }
    }

    /// Also returns the path to route.
    fn parse(path: &str) -> (Cow<'_, str>, Self) {
        let is_escaped = path.bytes().any(|byte| matches!(byte, b'%' | b';'));
        // Most requests need no parsing.
        if !is_escaped && path.starts_with("/eureka/apps") {
            return (without_empty_segments(path), Self::default());
        }
        let (segments, options) = split(path);
        let mut parsed = Self { is_unusual: path.contains(';'), ..Self::default() };
        match options {
            Ok(options) => parsed.options = options,
            Err(error) if segments.len() <= MAX_SEGMENTS => parsed.error = Some(PathError::BadOption(error)),
            Err(_) => {}
        }
        let mut decoded = Vec::new();
        for segment in segments {
            let text = percent_decode_str(segment).decode_utf8();
            if text.is_err() {
                parsed.error = Some(PathError::NotUtf8);
            }
            // axum matches literal segments without decoding them, and decodes parameters itself.
            let literal = text.ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_alphanumeric()));
            parsed.is_unusual |= parsed.error.is_some() || matches!(literal, Some(Cow::Owned(_)));
            // Further segments cannot make the path match.
            if decoded.len() <= MAX_SEGMENTS {
                decoded.push(literal.unwrap_or(segment.into()));
            }
        }
        let canonical = match strip_eureka_prefix(&decoded) {
            None => path.into(),
            Some(_) if parsed.error.is_some() => EUREKA_PREFIX.into(),
            Some(rest) => [EUREKA_PREFIX, &rest.join("/")].join("/").into(),
        };
        (canonical, parsed)
    }

    /// The path as the client spelled it, without the base path.
    pub(crate) fn as_sent(&self) -> &str {
        self.sent.path()
    }

    /// The metrics label, given that of the matched route. Metrics ignore matrix parameters and decode nothing, so
    /// `/livez;x` counts as `livez` although it is a 404, and `/eureka/%61pps` as `other` although it is served.
    pub(crate) fn label(&self, method: &Method, matched: RouteLabel) -> RouteLabel {
        if !self.is_unusual {
            return matched;
        }
        let (segments, Ok(_)) = split(self.as_sent()) else { return RouteLabel::Other };
        let path = match strip_eureka_prefix(&segments) {
            Some(rest) => format!("{EUREKA_PREFIX}/{}", rest.join("/")),
            None if segments.contains(&"") => return matched,
            None => format!("/{}", segments.join("/")),
        };
        lookup(method, &path).map_or(matched, |(endpoint, _)| endpoint.label)
    }

    /// The percent-encoded application name in a Eureka path, for logs and traces.
    pub(crate) fn application(&self) -> Option<&str> {
        let (segments, Ok(_)) = split(self.as_sent()) else { return None };
        match strip_eureka_prefix(&segments)? {
            ["apps", app, ..] if *app != "delta" && segments.len() <= MAX_SEGMENTS => Some(app),
            _ => None,
        }
    }
}

/// The path that the router gets, without a base path.
pub(crate) fn canonical_path(path: &str) -> Cow<'_, str> {
    RequestPath::parse(path).0
}

pub(crate) fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|segment| !segment.is_empty())
}

/// Separates the options from the other segments, and drops matrix parameters.
fn split(path: &str) -> (Vec<&str>, Result<BaseOptions, BaseOptionError>) {
    let mut others = Vec::new();
    let mut options = Ok(BaseOptions::default());
    for segment in segments(path) {
        let segment = segment.split(';').next().unwrap_or_default();
        if matches!(strip_eureka_prefix(&others), Some([])) && is_option(segment) {
            options = options.and_then(|options| options.with(segment));
        } else {
            others.push(segment);
        }
    }
    (others, options)
}

fn strip_eureka_prefix<S: AsRef<str>>(segments: &[S]) -> Option<&[S]> {
    // A PHP client's default URL has a space after the version.
    let version = segments.get(1).map(|segment| segment.as_ref().trim_end_matches("%20"));
    match (segments.first()?.as_ref(), version) {
        ("eureka", Some("v1" | "v2")) => Some(&segments[2..]),
        ("eureka" | "v1" | "v2", _) => Some(&segments[1..]),
        _ => None,
    }
}

/// Whether the raw path starts with a Eureka prefix.
pub(crate) fn is_eureka(path: &str) -> bool {
    strip_eureka_prefix(segments(path).next().as_slice()).is_some()
}

/// Whether the path is exactly a Eureka prefix, optionally followed by options.
pub(crate) fn is_prefix(path: &str) -> bool {
    matches!(strip_eureka_prefix(&split(path).0), Some([]))
}

/// Removes the base path, and the extra slashes of a non-Eureka path. Returns `None` if there are none.
fn trim<'a>(method: &Method, path: &'a str, base: &str) -> Option<Cow<'a, str>> {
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
        Some(rest) if rest.starts_with('/') && !(is_eureka(path) && is_eureka_route(method, path)) => rest,
        _ => path,
    }
}

/// With `/eureka` as the base path, Eureka routes are served both with and without that extra prefix.
fn is_eureka_route(method: &Method, path: &str) -> bool {
    let (canonical, parsed) = RequestPath::parse(path);
    parsed.error.is_some() || lookup(method, &canonical).is_some_and(|(endpoint, _)| endpoint.route.is_some())
}

fn without_empty_segments(path: &str) -> Cow<'_, str> {
    let is_clean = path.len() <= 1 || !(path.ends_with('/') || path.contains("//"));
    if is_clean {
        return path.into();
    }
    let clean =
        segments(path).fold(String::with_capacity(path.len()), |clean, segment| clean + "/" + segment);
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
        let changed = trim(&Method::GET, uri.path(), base).and_then(|path| with_path(&uri, &path));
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
    fn space_after_the_version_is_ignored() {
        assert_eq!(canonical_path("/eureka/v2%20/apps/A/i%20"), "/eureka/apps/A/i%20");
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
