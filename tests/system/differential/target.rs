//! Generates the instances that requests operate on. The set is small so that requests interact.

use proptest::collection::vec;
use proptest::prelude::*;

use super::text::encode;

/// Application names as they appear in documents. Paths also use other letter cases.
pub const APPS: [&str; 3] = ["ORDERS", "mixed-ż", "A_b $1"];

/// An instance and the source of its ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Target {
    app: usize,
    id_source: IdSource,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IdSource {
    /// A simple `instanceId`.
    Plain,
    Usual,
    Odd,
    Blanks,
    /// An `instanceId` that Tomcat rejects in paths.
    Slash,
    /// The same `instanceId` in every application.
    Shared,
    /// No `instanceId`, so the ID is the `hostName`.
    Host,
    /// An empty `instanceId`, so the ID is the `hostName`.
    EmptyId,
    /// Amazon's `instance-id`.
    Amazon,
    /// An `instanceId` in the metadata, as early Spring clients send it. JSON only.
    Metadata,
}

impl Target {
    pub fn app(self) -> &'static str {
        APPS[self.app]
    }

    /// Returns the top-level `instanceId` field, if any.
    pub fn instance_id(self) -> Option<String> {
        let app = self.app;
        Some(match self.id_source {
            IdSource::Plain => format!("i-{app}"),
            IdSource::Usual => format!("10.2.2.2:app-{app}:8080"),
            IdSource::Odd => format!("test#{app}.[3.?]!%2F;v=1+é𝄞"),
            IdSource::Blanks => format!(" {app} & <b> \"c\" "),
            IdSource::Slash => format!("a/{app}\\b"),
            IdSource::Shared => "shared".to_owned(),
            IdSource::EmptyId => String::new(),
            IdSource::Host | IdSource::Amazon | IdSource::Metadata => return None,
        })
    }

    /// Returns the `instanceId` metadata entry, if any.
    pub fn id_in_metadata(self) -> Option<&'static str> {
        (self.id_source == IdSource::Metadata).then_some("angel")
    }

    /// Returns the `instance-id` in the Amazon metadata, if any.
    pub fn amazon_id(self) -> Option<String> {
        (self.id_source == IdSource::Amazon).then(|| format!("i-0{}", self.app))
    }

    /// Returns the host name, which is unique per instance because it may serve as the ID.
    pub fn host_name(self) -> String {
        format!("{:?}-{}.local", self.id_source, self.app).to_lowercase()
    }

    /// Returns the ID under which the instance is registered.
    pub fn id(self) -> String {
        let from_metadata = || self.id_in_metadata().map(|id| format!("{}:{id}", self.host_name()));
        let explicit_id = self.instance_id().filter(|id| !id.is_empty());
        explicit_id.or_else(|| self.amazon_id()).or_else(from_metadata).unwrap_or_else(|| self.host_name())
    }

    /// Whether the ID can appear in a path. Tomcat returns 400 for any path containing `%2F` or `%5C`.
    pub fn is_path_safe(self) -> bool {
        self.id_source != IdSource::Slash
    }

    /// Whether an override would affect only this instance. Eureka keys overrides by ID alone, so an instance
    /// with the same ID in another application would also get it.
    pub fn may_be_overridden(self) -> bool {
        self.id_source != IdSource::Shared
    }

    /// Returns the `{app}/{id}` path segments, with the application name in the given letter case.
    pub fn segments(self, spelling: LetterCase) -> String {
        format!("{}/{}", spelling.segment(self.app()), encode(&self.id()))
    }
}

/// The letter case of an application name in a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LetterCase {
    AsIs,
    Upper,
    Lower,
}

impl LetterCase {
    pub fn of(self, app: &str) -> String {
        match self {
            LetterCase::AsIs => app.to_owned(),
            LetterCase::Upper => app.to_uppercase(),
            LetterCase::Lower => app.to_lowercase(),
        }
    }

    pub fn segment(self, app: &str) -> String {
        encode(&self.of(app))
    }
}

/// Generates the instances for one sequence. Occasionally two share an ID.
pub fn targets() -> impl Strategy<Value = Vec<Target>> {
    let shared = |app| Target { app, id_source: IdSource::Shared };
    let with_shared = vec(target(), 0..3).prop_map(move |mut targets| {
        targets.extend([shared(0), shared(2)]);
        targets
    });
    prop_oneof![12 => vec(target(), 1..5), 1 => with_shared]
}

fn target() -> impl Strategy<Value = Target> {
    let id_source = prop_oneof![
        12 => Just(IdSource::Plain),
        6 => Just(IdSource::Usual),
        2 => Just(IdSource::Odd),
        1 => Just(IdSource::Blanks),
        1 => Just(IdSource::Slash),
        2 => Just(IdSource::Shared),
        1 => Just(IdSource::Host),
        1 => Just(IdSource::EmptyId),
        2 => Just(IdSource::Amazon),
        1 => Just(IdSource::Metadata),
    ];
    let app = prop_oneof![3 => Just(0), 2 => Just(1), 1 => Just(2)];
    (app, id_source).prop_map(|(app, id_source)| Target { app, id_source })
}

pub fn letter_cases() -> impl Strategy<Value = LetterCase> {
    prop_oneof![6 => Just(LetterCase::AsIs), 1 => Just(LetterCase::Upper), 1 => Just(LetterCase::Lower)]
}
