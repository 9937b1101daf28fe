//! Request routing: splits the path once and looks it up in the [route table](super::route_table).
//!
//! Eureka paths are parsed the way Eureka parses them: each segment is percent-decoded separately (an ID may
//! contain `%2F`), `;matrix=parameters` are dropped, and empty segments and a trailing slash are ignored.
//! [Options](super::base_options) may follow the prefix.

use std::borrow::Cow;
use std::ops::Range;

use axum::http::{HeaderValue, Method};
use percent_encoding::percent_decode_str;
use rs_registry_core::eureka::option_names::is_option;
use rs_registry_support::metrics::Route;

use crate::auth::Role;
use crate::http::base_options::{BaseOptions, OptionError};
use crate::http::route_table::{Access, EUREKA, EurekaAction, MOST_WORDS, PAGES, Page, Path, Verb, unknown};

/// The result of routing a request, available before any handler runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Target {
    pub leads_to: LeadsTo,
    /// The route label in metrics.
    pub label: Route,
    /// The options in the client's base URL.
    pub options: BaseOptions,
    access: Access,
    verb: Verb,
    /// Path offset of the first parameter, such as `{app}` or `{id}`.
    names_at: usize,
    names_application: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeadsTo {
    Eureka(EurekaAction),
    Page(Page),
    /// The path exists but does not support this method. Also used to respond to `OPTIONS`.
    OtherMethods(Methods),
    Nothing,
    /// A path segment is not valid UTF-8 after percent-decoding.
    NotUtf8,
    /// An option in the base URL is malformed.
    BadOption(OptionError),
}

/// The methods that a path supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Methods {
    OfEureka(&'static Path<EurekaAction>),
    OfPage(&'static Path<Page>),
}

/// A path parameter is not valid UTF-8 after percent-decoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotUtf8;

/// The segments of a path, excluding base URL options.
struct Words<'p> {
    words: [&'p str; MOST_WORDS],
    /// Byte offset of each segment in the path.
    starts: [usize; MOST_WORDS],
    /// Can exceed [`MOST_WORDS`], in which case no route matches.
    count: usize,
    options: Result<BaseOptions, OptionError>,
    /// Byte range of the options in the path.
    options_at: Range<usize>,
}

impl Target {
    pub fn new(method: &Method, path: &str) -> Self {
        let verb = Verb::of(method);
        let target = Words::new(path, without_matrix).target(verb);
        if !path.bytes().any(|byte| matches!(byte, b'%' | b';')) {
            return target;
        }
        // Metrics and traces use the raw path, so a percent-encoded literal segment is counted as `other`.
        let Self { label, names_application, .. } = target;
        Self { label, names_application, ..Self::decoded(verb, path) }
    }

    fn decoded(verb: Verb, path: &str) -> Self {
        let spelled = Words::new(path, |word| word);
        let target = spelled.target(verb);
        if matches!(target.leads_to, LeadsTo::Page(_) | LeadsTo::OtherMethods(Methods::OfPage(_))) {
            return target;
        }
        let mut decoded: [Cow<'_, str>; MOST_WORDS] = Default::default();
        let is_option = |start| spelled.options_at.contains(&start);
        let words = words_of(path).filter(|(start, _)| !is_option(*start));
        for (place, (_, word)) in words.enumerate() {
            let Ok(word) = decode(without_matrix(word)) else {
                return Self { leads_to: LeadsTo::NotUtf8, ..target };
            };
            if let Some(decoded) = decoded.get_mut(place) {
                *decoded = word;
            }
        }
        let words = Words { words: decoded.each_ref().map(Cow::as_ref), ..spelled };
        if below_eureka(words.known()).is_some() { words.target(verb) } else { target }
    }

    /// Whether this is a full or delta read, which covers everything that the client caches.
    pub fn reads_all(&self) -> bool {
        matches!(self.leads_to, LeadsTo::Eureka(EurekaAction::Applications | EurekaAction::Delta))
    }

    /// Whether this is a watch, which can stay open indefinitely.
    pub fn follows(&self) -> bool {
        self.leads_to == LeadsTo::Page(Page::Watch)
    }

    /// The role that the request requires, or `None` if it is public.
    pub fn role(&self) -> Option<Role> {
        self.access.role(self.verb)
    }

    /// Whether the handler receives the requester. Registry reads are the hot path and do not need it.
    pub fn names_requester(&self) -> bool {
        self.access == Access::Operations || self.role() > Some(Role::Read)
    }

    /// Decodes the two segments starting at the first path parameter, such as an application and an
    /// instance ID. Missing segments are empty.
    pub fn names<'p>(&self, path: &'p str) -> Result<[Cow<'p, str>; 2], NotUtf8> {
        let is_eureka = matches!(self.leads_to, LeadsTo::Eureka(_));
        let read = |name| decode(if is_eureka { without_matrix(name) } else { name });
        let mut names = self.spelled_names(path);
        Ok([read(names.next().unwrap_or_default())?, read(names.next().unwrap_or_default())?])
    }

    /// The raw application name in the path, if the route has one.
    pub fn application<'p>(&self, path: &'p str) -> Option<&'p str> {
        self.spelled_names(path).next().map(without_matrix).filter(|_| self.names_application)
    }

    fn spelled_names<'p>(&self, path: &'p str) -> impl Iterator<Item = &'p str> {
        path.get(self.names_at..).unwrap_or_default().split('/').filter(|name| !name.is_empty())
    }
}

impl<'p> Words<'p> {
    fn new(path: &'p str, read: impl Fn(&'p str) -> &'p str) -> Self {
        let mut found = Self {
            words: [""; MOST_WORDS],
            starts: [usize::MAX; MOST_WORDS],
            count: 0,
            options: Ok(BaseOptions::default()),
            options_at: 0..0,
        };
        for (start, word) in words_of(path) {
            if is_option(word) && found.is_prefix() {
                found.add_option(start, word);
                continue;
            }
            if let (Some(place), Some(begin)) =
                (found.words.get_mut(found.count), found.starts.get_mut(found.count))
            {
                *place = read(word);
                *begin = start;
            }
            found.count += 1;
        }
        found
    }

    /// Whether the segments are exactly a Eureka prefix.
    fn is_prefix(&self) -> bool {
        let words = self.words.map(without_matrix);
        words.get(..self.count).and_then(below_eureka).is_some_and(<[&str]>::is_empty)
    }

    fn add_option(&mut self, start: usize, word: &str) {
        self.options = self.options.and_then(|options| options.with(without_matrix(word), start));
        let begin = if self.options_at.is_empty() { start } else { self.options_at.start };
        self.options_at = begin..start + word.len();
    }

    fn known(&self) -> &[&'p str] {
        &self.words[..self.count.min(MOST_WORDS)]
    }

    /// Looks up the segments as they are, without decoding.
    fn target(&self, verb: Verb) -> Target {
        let words = self.known();
        let (access, label) = unknown(words);
        let nothing = Target {
            leads_to: LeadsTo::Nothing,
            label,
            options: self.options.unwrap_or_default(),
            access,
            verb,
            names_at: usize::MAX,
            names_application: false,
        };
        if self.count > MOST_WORDS {
            return Target { label: Route::Other, ..nothing };
        }
        match (self.options, below_eureka(words)) {
            (Err(error), _) => Target { leads_to: LeadsTo::BadOption(error), ..nothing },
            (Ok(_), Some(rest)) => self.eureka_target(rest, nothing),
            (Ok(_), None) => self.page_target(nothing),
        }
    }

    fn eureka_target(&self, rest: &[&str], nothing: Target) -> Target {
        // Every Eureka route starts with exactly one literal segment.
        let names_at = self.start(self.count - rest.len() + 1);
        let names_application = matches!(rest, ["apps", app, ..] if *app != "delta");
        let nothing = Target { names_at, names_application, ..nothing };
        let Some(path) = EUREKA.iter().find(|path| path.matches(rest)) else {
            return nothing;
        };
        match path.endpoint(nothing.verb) {
            Some(endpoint) => {
                Target { leads_to: LeadsTo::Eureka(endpoint.action), label: endpoint.label, ..nothing }
            }
            None => Target { leads_to: LeadsTo::OtherMethods(Methods::OfEureka(path)), ..nothing },
        }
    }

    fn page_target(&self, nothing: Target) -> Target {
        let Some(path) = PAGES.iter().find(|path| path.matches(self.known())) else {
            return nothing;
        };
        let first_name = path.words.iter().position(|word| word.starts_with('{'));
        let leads_to = match path.endpoint(nothing.verb) {
            Some(endpoint) => LeadsTo::Page(endpoint.action),
            None => LeadsTo::OtherMethods(Methods::OfPage(path)),
        };
        Target {
            leads_to,
            // All methods of a path share one label, including unsupported ones.
            label: path.methods.first().map_or(nothing.label, |endpoint| endpoint.label),
            access: path.access,
            names_at: first_name.map_or(usize::MAX, |place| self.start(place)),
            ..nothing
        }
    }

    fn start(&self, place: usize) -> usize {
        self.starts.get(place).copied().unwrap_or(usize::MAX)
    }
}

impl Methods {
    /// Builds the `Allow` header: sorted alphabetically for Eureka paths, and with `OPTIONS` last otherwise.
    pub fn allow(self) -> HeaderValue {
        let verbs = match self {
            Self::OfEureka(path) => {
                let mut verbs: Vec<Verb> = path.verbs().chain([Verb::Options]).collect();
                verbs.sort_unstable();
                verbs
            }
            Self::OfPage(path) => path.verbs().chain([Verb::Options]).collect(),
        };
        let names: Vec<&str> = verbs.into_iter().map(Verb::as_str).collect();
        HeaderValue::try_from(names.join(", ")).unwrap_or(HeaderValue::from_static("OPTIONS"))
    }
}

/// Whether the raw path starts with a Eureka prefix.
pub fn is_eureka(path: &str) -> bool {
    let first = path.split('/').find(|word| !word.is_empty());
    first.is_some_and(|first| first == "eureka" || is_version(first))
}

/// Iterates over the non-empty segments of a path, with their byte offsets.
fn words_of(path: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut next = 0;
    let with_start = path.split('/').map(move |word| {
        let start = next;
        next += word.len() + 1;
        (start, word)
    });
    with_start.filter(|(_, word)| !word.is_empty())
}

/// Whether the path is exactly a Eureka prefix, optionally followed by options.
pub fn is_prefix(path: &str) -> bool {
    Words::new(path, |word| word).is_prefix()
}

fn below_eureka<'a, 'p>(words: &'a [&'p str]) -> Option<&'a [&'p str]> {
    match words {
        ["eureka", version, rest @ ..] if is_version(version) => Some(rest),
        ["eureka", rest @ ..] => Some(rest),
        [version, rest @ ..] if is_version(version) => Some(rest),
        _ => None,
    }
}

fn is_version(word: &str) -> bool {
    word == "v2" || word == "v1"
}

fn without_matrix(word: &str) -> &str {
    word.split(';').next().unwrap_or_default()
}

fn decode(word: &str) -> Result<Cow<'_, str>, NotUtf8> {
    percent_decode_str(word).decode_utf8().map_err(|_| NotUtf8)
}

#[cfg(test)]
mod tests;
