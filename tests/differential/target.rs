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
    naming: Naming,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Naming {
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
        Some(match self.naming {
            Naming::Plain => format!("i-{app}"),
            Naming::Usual => format!("10.2.2.2:app-{app}:8080"),
            Naming::Odd => format!("test#{app}.[3.?]!%2F;v=1+é𝄞"),
            Naming::Blanks => format!(" {app} & <b> \"c\" "),
            Naming::Slash => format!("a/{app}\\b"),
            Naming::Shared => "shared".to_owned(),
            Naming::EmptyId => String::new(),
            Naming::Host | Naming::Amazon | Naming::Metadata => return None,
        })
    }

    /// Returns the `instanceId` metadata entry, if any.
    pub fn id_in_metadata(self) -> Option<&'static str> {
        (self.naming == Naming::Metadata).then_some("angel")
    }

    /// Returns the `instance-id` in the Amazon metadata, if any.
    pub fn amazon_id(self) -> Option<String> {
        (self.naming == Naming::Amazon).then(|| format!("i-0{}", self.app))
    }

    /// Returns the host name, which is unique per instance because it may serve as the ID.
    pub fn host_name(self) -> String {
        format!("{:?}-{}.local", self.naming, self.app).to_lowercase()
    }

    /// Returns the ID under which the instance is registered.
    pub fn id(self) -> String {
        let from_metadata = || self.id_in_metadata().map(|id| format!("{}:{id}", self.host_name()));
        let own = self.instance_id().filter(|id| !id.is_empty());
        own.or_else(|| self.amazon_id()).or_else(from_metadata).unwrap_or_else(|| self.host_name())
    }

    /// Whether the ID can appear in a path. Tomcat returns 400 for any path containing `%2F` or `%5C`.
    pub fn fits_a_path(self) -> bool {
        self.naming != Naming::Slash
    }

    /// Whether an override would affect only this instance. Eureka keys overrides by ID alone, so an instance
    /// with the same ID in another application would also get it.
    pub fn may_be_overridden(self) -> bool {
        self.naming != Naming::Shared
    }

    /// Returns the `{app}/{id}` path segments, with the application name in the given letter case.
    pub fn segments(self, spelling: Spelling) -> String {
        format!("{}/{}", spelling.segment(self.app()), encode(&self.id()))
    }
}

/// The letter case of an application name in a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spelling {
    AsIs,
    Upper,
    Lower,
}

impl Spelling {
    pub fn of(self, app: &str) -> String {
        match self {
            Spelling::AsIs => app.to_owned(),
            Spelling::Upper => app.to_uppercase(),
            Spelling::Lower => app.to_lowercase(),
        }
    }

    pub fn segment(self, app: &str) -> String {
        encode(&self.of(app))
    }
}

/// Generates the instances for one sequence. Occasionally two share an ID.
pub fn targets() -> impl Strategy<Value = Vec<Target>> {
    let shared = |app| Target { app, naming: Naming::Shared };
    let with_shared = vec(target(), 0..3).prop_map(move |mut targets| {
        targets.extend([shared(0), shared(2)]);
        targets
    });
    prop_oneof![12 => vec(target(), 1..5), 1 => with_shared]
}

fn target() -> impl Strategy<Value = Target> {
    let naming = prop_oneof![
        12 => Just(Naming::Plain),
        6 => Just(Naming::Usual),
        2 => Just(Naming::Odd),
        1 => Just(Naming::Blanks),
        1 => Just(Naming::Slash),
        2 => Just(Naming::Shared),
        1 => Just(Naming::Host),
        1 => Just(Naming::EmptyId),
        2 => Just(Naming::Amazon),
        1 => Just(Naming::Metadata),
    ];
    let app = prop_oneof![3 => Just(0), 2 => Just(1), 1 => Just(2)];
    (app, naming).prop_map(|(app, naming)| Target { app, naming })
}

pub fn spellings() -> impl Strategy<Value = Spelling> {
    prop_oneof![6 => Just(Spelling::AsIs), 1 => Just(Spelling::Upper), 1 => Just(Spelling::Lower)]
}
