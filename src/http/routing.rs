//! Request routing: splits the path once and looks it up in the [route table](super::route_table).
//!
//! Eureka paths are parsed the way Eureka parses them: each segment is percent-decoded separately (an ID may
//! contain `%2F`), `;matrix=parameters` are dropped, and empty segments and a trailing slash are ignored.
//! [Options](super::base_options) may follow the prefix.

use std::borrow::Cow;
use std::ops::Range;

use axum::http::{HeaderValue, Method};
use percent_encoding::percent_decode_str;
use rs_registry_core::eureka::negotiate::is_option;
use rs_registry_support::metrics::RouteLabel;

use crate::auth::Role;
use crate::http::base_options::{BaseOptionError, BaseOptions};
use crate::http::route_table::{
    EUREKA_ROUTES, EurekaAction, MAX_SEGMENTS, NODE_ROUTES, NodeAction, RouteAccess, RoutePath, Verb,
    fallback_access,
};

/// The result of routing a request, available before any handler runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RouteMatch {
    pub destination: Destination,
    /// The route label in metrics.
    pub label: RouteLabel,
    /// The options in the client's base URL.
    pub options: BaseOptions,
    access: RouteAccess,
    verb: Verb,
    /// Path offset of the first parameter, such as `{app}` or `{id}`.
    names_at: usize,
    has_application: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Destination {
    Eureka(EurekaAction),
    Node(NodeAction),
    /// The path exists but does not support this method. Also used to respond to `OPTIONS`.
    MethodNotAllowed(AllowedMethods),
    NotFound,
    /// A path segment is not valid UTF-8 after percent-decoding.
    NotUtf8,
    /// An option in the base URL is malformed.
    BadOption(BaseOptionError),
}

/// The methods that a path supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AllowedMethods {
    Eureka(&'static RoutePath<EurekaAction>),
    Node(&'static RoutePath<NodeAction>),
}

/// A path parameter is not valid UTF-8 after percent-decoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotUtf8;

/// The segments of a path, excluding base URL options.
struct PathSegments<'p> {
    segments: [&'p str; MAX_SEGMENTS],
    /// Byte offset of each segment in the path.
    starts: [usize; MAX_SEGMENTS],
    /// Can exceed [`MAX_SEGMENTS`], in which case no route matches.
    count: usize,
    options: Result<BaseOptions, BaseOptionError>,
    /// Byte range of the options in the path.
    options_at: Range<usize>,
}

impl RouteMatch {
    pub fn new(method: &Method, path: &str) -> Self {
        let verb = Verb::of(method);
        let target = PathSegments::new(path, without_matrix).target(verb);
        if !path.bytes().any(|byte| matches!(byte, b'%' | b';')) {
            return target;
        }
        // Metrics and traces use the raw path, so a percent-encoded literal segment is counted as `other`.
        let Self { label, has_application, .. } = target;
        Self { label, has_application, ..Self::decoded(verb, path) }
    }

    fn decoded(verb: Verb, path: &str) -> Self {
        let raw = PathSegments::new(path, |segment| segment);
        let target = raw.target(verb);
        if matches!(
            target.destination,
            Destination::Node(_) | Destination::MethodNotAllowed(AllowedMethods::Node(_))
        ) {
            return target;
        }
        let mut decoded: [Cow<'_, str>; MAX_SEGMENTS] = Default::default();
        let is_option = |start| raw.options_at.contains(&start);
        let segments = segments_of(path).filter(|(start, _)| !is_option(*start));
        for (index, (_, segment)) in segments.enumerate() {
            let Ok(segment) = decode(without_matrix(segment)) else {
                return Self { destination: Destination::NotUtf8, ..target };
            };
            if let Some(decoded) = decoded.get_mut(index) {
                *decoded = segment;
            }
        }
        let segments = PathSegments { segments: decoded.each_ref().map(Cow::as_ref), ..raw };
        if strip_eureka_prefix(segments.stored()).is_some() { segments.target(verb) } else { target }
    }

    /// Whether this is a full or delta read, which covers everything that the client caches.
    pub fn reads_all(&self) -> bool {
        matches!(self.destination, Destination::Eureka(EurekaAction::Applications | EurekaAction::Delta))
    }

    /// Whether this is a watch, which can stay open indefinitely.
    pub fn is_watch(&self) -> bool {
        self.destination == Destination::Node(NodeAction::Watch)
    }

    /// Whether the response continues for long enough that its credentials must be checked again.
    pub fn is_stream(&self) -> bool {
        matches!(self.destination, Destination::Node(NodeAction::Watch | NodeAction::DashboardEvents))
    }

    /// Whether the handler receives the auth file's single sign-on settings.
    pub fn needs_sign_in_options(&self) -> bool {
        use NodeAction::{DashboardEvents, SignIn, SignInCallback, SignOut};
        matches!(self.destination, Destination::Node(SignIn | SignInCallback | SignOut | DashboardEvents))
    }

    /// The role that the request requires, or `None` if it is public.
    pub fn role(&self) -> Option<Role> {
        self.access.role(self.verb)
    }

    /// Whether the handler receives the requester. Registry reads are the hot path and do not need it.
    pub fn needs_requester(&self) -> bool {
        self.access == RouteAccess::Operations || self.role() > Some(Role::Read)
    }

    /// Decodes the two segments starting at the first path parameter, such as an application and an
    /// instance ID. Missing segments are empty.
    pub fn names<'p>(&self, path: &'p str) -> Result<[Cow<'p, str>; 2], NotUtf8> {
        let is_eureka = matches!(self.destination, Destination::Eureka(_));
        let read = |name| decode(if is_eureka { without_matrix(name) } else { name });
        let mut names = self.raw_names(path);
        Ok([read(names.next().unwrap_or_default())?, read(names.next().unwrap_or_default())?])
    }

    /// The raw application name in the path, if the route has one.
    pub fn application<'p>(&self, path: &'p str) -> Option<&'p str> {
        self.raw_names(path).next().map(without_matrix).filter(|_| self.has_application)
    }

    fn raw_names<'p>(&self, path: &'p str) -> impl Iterator<Item = &'p str> {
        path.get(self.names_at..).unwrap_or_default().split('/').filter(|name| !name.is_empty())
    }
}

impl<'p> PathSegments<'p> {
    fn new(path: &'p str, read: impl Fn(&'p str) -> &'p str) -> Self {
        let mut parsed = Self {
            segments: [""; MAX_SEGMENTS],
            starts: [usize::MAX; MAX_SEGMENTS],
            count: 0,
            options: Ok(BaseOptions::default()),
            options_at: 0..0,
        };
        for (start, segment) in segments_of(path) {
            if is_option(segment) && parsed.is_prefix() {
                parsed.add_option(start, segment);
                continue;
            }
            if let (Some(slot), Some(offset)) =
                (parsed.segments.get_mut(parsed.count), parsed.starts.get_mut(parsed.count))
            {
                *slot = read(segment);
                *offset = start;
            }
            parsed.count += 1;
        }
        parsed
    }

    /// Whether the segments are exactly a Eureka prefix.
    fn is_prefix(&self) -> bool {
        let segments = self.segments.map(without_matrix);
        segments.get(..self.count).and_then(strip_eureka_prefix).is_some_and(<[&str]>::is_empty)
    }

    fn add_option(&mut self, start: usize, segment: &str) {
        self.options = self.options.and_then(|options| options.with(without_matrix(segment), start));
        let offset = if self.options_at.is_empty() { start } else { self.options_at.start };
        self.options_at = offset..start + segment.len();
    }

    fn stored(&self) -> &[&'p str] {
        &self.segments[..self.count.min(MAX_SEGMENTS)]
    }

    /// Looks up the segments as they are, without decoding.
    fn target(&self, verb: Verb) -> RouteMatch {
        let segments = self.stored();
        let (access, label) = fallback_access(segments);
        let not_found = RouteMatch {
            destination: Destination::NotFound,
            label,
            options: self.options.unwrap_or_default(),
            access,
            verb,
            names_at: usize::MAX,
            has_application: false,
        };
        if self.count > MAX_SEGMENTS {
            return RouteMatch { label: RouteLabel::Other, ..not_found };
        }
        match (self.options, strip_eureka_prefix(segments)) {
            (Err(error), _) => RouteMatch { destination: Destination::BadOption(error), ..not_found },
            (Ok(_), Some(rest)) => self.eureka_target(rest, not_found),
            (Ok(_), None) => self.node_target(not_found),
        }
    }

    fn eureka_target(&self, rest: &[&str], not_found: RouteMatch) -> RouteMatch {
        // Every Eureka route starts with exactly one literal segment.
        let names_at = self.start(self.count - rest.len() + 1);
        let has_application = matches!(rest, ["apps", app, ..] if *app != "delta");
        let not_found = RouteMatch { names_at, has_application, ..not_found };
        let Some(path) = EUREKA_ROUTES.iter().find(|path| path.matches(rest)) else {
            return not_found;
        };
        match path.endpoint(not_found.verb) {
            Some(endpoint) => RouteMatch {
                destination: Destination::Eureka(endpoint.action),
                label: endpoint.label,
                ..not_found
            },
            None => RouteMatch {
                destination: Destination::MethodNotAllowed(AllowedMethods::Eureka(path)),
                ..not_found
            },
        }
    }

    fn node_target(&self, not_found: RouteMatch) -> RouteMatch {
        let Some(path) = NODE_ROUTES.iter().find(|path| path.matches(self.stored())) else {
            return not_found;
        };
        let first_name = path.segments.iter().position(|segment| segment.starts_with('{'));
        let destination = match path.endpoint(not_found.verb) {
            Some(endpoint) => Destination::Node(endpoint.action),
            None => Destination::MethodNotAllowed(AllowedMethods::Node(path)),
        };
        RouteMatch {
            destination,
            // All methods of a path share one label, including unsupported ones.
            label: path.methods.first().map_or(not_found.label, |endpoint| endpoint.label),
            access: path.access,
            names_at: first_name.map_or(usize::MAX, |index| self.start(index)),
            ..not_found
        }
    }

    fn start(&self, index: usize) -> usize {
        self.starts.get(index).copied().unwrap_or(usize::MAX)
    }
}

impl AllowedMethods {
    /// Builds the `Allow` header: sorted alphabetically for Eureka paths, and with `OPTIONS` last otherwise.
    pub fn allow(self) -> HeaderValue {
        let verbs = match self {
            Self::Eureka(path) => {
                let mut verbs: Vec<Verb> = path.verbs().chain([Verb::Options]).collect();
                verbs.sort_unstable();
                verbs
            }
            Self::Node(path) => path.verbs().chain([Verb::Options]).collect(),
        };
        let names: Vec<&str> = verbs.into_iter().map(Verb::as_str).collect();
        HeaderValue::try_from(names.join(", ")).unwrap_or(HeaderValue::from_static("OPTIONS"))
    }
}

/// Whether the raw path starts with a Eureka prefix.
pub(crate) fn is_eureka(path: &str) -> bool {
    let first = path.split('/').find(|segment| !segment.is_empty());
    first.is_some_and(|first| first == "eureka" || is_version(first))
}

/// Iterates over the non-empty segments of a path, with their byte offsets.
fn segments_of(path: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut next = 0;
    let with_start = path.split('/').map(move |segment| {
        let start = next;
        next += segment.len() + 1;
        (start, segment)
    });
    with_start.filter(|(_, segment)| !segment.is_empty())
}

/// Whether the path is exactly a Eureka prefix, optionally followed by options.
pub(crate) fn is_prefix(path: &str) -> bool {
    PathSegments::new(path, |segment| segment).is_prefix()
}

fn strip_eureka_prefix<'a, 'p>(segments: &'a [&'p str]) -> Option<&'a [&'p str]> {
    match segments {
        ["eureka", version, rest @ ..] if is_version(version) => Some(rest),
        ["eureka", rest @ ..] => Some(rest),
        [version, rest @ ..] if is_version(version) => Some(rest),
        _ => None,
    }
}

fn is_version(segment: &str) -> bool {
    segment == "v2" || segment == "v1"
}

fn without_matrix(segment: &str) -> &str {
    segment.split(';').next().unwrap_or_default()
}

fn decode(segment: &str) -> Result<Cow<'_, str>, NotUtf8> {
    percent_decode_str(segment).decode_utf8().map_err(|_| NotUtf8)
}

#[cfg(test)]
mod tests;
