//! Generates valid and invalid instance documents in JSON and XML, as clients send them.

use proptest::prelude::*;

use super::data_center::{DataCenter, data_centers};
use super::member::{Member, members};
use super::target::{Spelling, Target, spellings};
use super::text::quoted;

/// An instance to register. Its identifying fields come from the target.
#[derive(Debug, Clone)]
pub struct Document {
    spoilt: Option<Spoilt>,
    app: Spelling,
    data_center: DataCenter,
    members: Vec<Member>,
    /// Number of optional fields that precede the identifying fields.
    before: usize,
}

/// A defect in one of the required fields.
#[derive(Debug, Clone)]
enum Spoilt {
    Without(&'static str),
    Empty(&'static str),
    Null(&'static str),
    OtherApp,
}

/// A document's fields as pairs of name and JSON or XML text.
type Rendered = Vec<(String, String)>;

impl Document {
    /// Renders the instance as a JSON object, without the `{"instance":…}` envelope.
    pub fn json(&self, target: Target) -> String {
        let names = self.names(target).into_iter().map(|(name, value)| {
            let value = value.map_or_else(|| "null".to_owned(), |value| quoted(&value));
            (name.to_owned(), value)
        });
        let mut rendered: Rendered = names.collect();
        rendered.push(("dataCenterInfo".to_owned(), self.data_center.json(target)));
        let more = self.kept(target).map(|member| (member.name().to_owned(), member.json(target)));
        let mut more: Rendered = more.collect();
        if target.id_in_metadata().is_some() {
            more.push(("metadata".to_owned(), Member::Metadata(None).json(target)));
        }
        let members: Vec<String> = self
            .ordered(rendered, more)
            .into_iter()
            .map(|(name, value)| format!("{}:{value}", quoted(&name)))
            .collect();
        format!("{{{}}}", members.join(","))
    }

    /// Renders the instance as an XML root element.
    pub fn xml(&self, target: Target) -> String {
        let mut rendered = Rendered::new();
        for (name, value) in self.names(target) {
            if let Some(value) = value {
                rendered.push((
                    name.to_owned(),
                    format!("<{name}>{}</{name}>", quick_xml::escape::escape(value)),
                ));
            }
        }
        rendered.push(("dataCenterInfo".to_owned(), self.data_center.xml(target)));
        let more = self.kept(target).map(|member| (member.name().to_owned(), member.xml()));
        let elements: String =
            self.ordered(rendered, more.collect()).into_iter().map(|(_, element)| element).collect();
        format!("<instance>{elements}</instance>")
    }

    /// Whether only a lenient parser accepts this document.
    pub fn needs_lenience(&self) -> bool {
        self.data_center.needs_lenience() || self.members.iter().any(Member::needs_lenience)
    }

    pub fn names_a_port(&self) -> bool {
        self.members.iter().any(Member::names_a_port)
    }

    /// Whether the document registers under its target's ID.
    pub fn names_its_target(&self, target: Target, in_xml: bool) -> bool {
        let spoilt = match self.spoilt {
            Some(Spoilt::Without(name) | Spoilt::Empty(name) | Spoilt::Null(name)) => name == "instanceId",
            _ => false,
        };
        let unheard = in_xml && target.id_in_metadata().is_some();
        !spoilt && !unheard
    }

    /// Whether the JSON parses as an instance, even an invalid one.
    pub fn is_readable(&self) -> bool {
        self.data_center.is_readable()
            && !matches!(self.spoilt, Some(Spoilt::Without("app") | Spoilt::Null("app")))
    }

    /// Whether a Eureka server that parses this as JSON drops one of its fields.
    pub fn derails(&self, target: Target) -> bool {
        self.data_center.derails(target)
    }

    /// Returns `lastDirtyTimestamp`, or `None` if absent, which servers treat as the current time.
    pub fn dirty_ms(&self) -> Option<i64> {
        self.members.iter().find_map(Member::dirty_ms)
    }

    /// Returns the status as written, defaulting to `UP`.
    pub fn status(&self) -> String {
        self.members.iter().find_map(|member| member.word("status")).unwrap_or_else(|| "UP".to_owned())
    }

    /// Returns the overridden status as written, defaulting to `UNKNOWN`.
    pub fn overridden_status(&self, target: Target) -> String {
        let word = self.kept(target).find_map(|member| member.word("overriddenStatus"));
        word.unwrap_or_else(|| "UNKNOWN".to_owned())
    }

    /// Sets `lastDirtyTimestamp` to the latest generated value.
    pub fn latest(mut self) -> Self {
        self.members.iter_mut().for_each(Member::date_latest);
        self
    }

    /// Removes all defects except those that a lenient parser accepts.
    pub fn sound(mut self) -> Self {
        self.spoilt = None;
        if !self.data_center.needs_lenience() {
            self.data_center = DataCenter::sound();
        }
        self
    }

    /// Removes the fields that only a lenient parser accepts.
    pub fn strict(mut self) -> Self {
        self.members.retain(|member| !member.needs_lenience());
        if self.data_center.needs_lenience() {
            self.data_center = DataCenter::sound();
        }
        self
    }

    fn names(&self, target: Target) -> Vec<(&'static str, Option<String>)> {
        let app = match self.spoilt {
            Some(Spoilt::OtherApp) => "OTHER".to_owned(),
            _ => self.app.of(target.app()),
        };
        let mut names = vec![
            ("hostName", Some(target.host_name())),
            ("app", Some(app)),
            ("ipAddr", Some("10.2.2.2".to_owned())),
        ];
        names.extend(target.instance_id().map(|id| ("instanceId", Some(id))));
        match self.spoilt {
            Some(Spoilt::Without(spoilt)) => names.retain(|(name, _)| *name != spoilt),
            Some(Spoilt::Empty(spoilt)) => {
                names
                    .iter_mut()
                    .filter(|(name, _)| *name == spoilt)
                    .for_each(|(_, v)| *v = Some(String::new()));
            }
            Some(Spoilt::Null(spoilt)) => {
                names.iter_mut().filter(|(name, _)| *name == spoilt).for_each(|(_, v)| *v = None);
            }
            Some(Spoilt::OtherApp) | None => {}
        }
        names
    }

    /// Returns the optional fields, omitting overrides if the target must not have one.
    fn kept(&self, target: Target) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(move |member| target.may_be_overridden() || !member.overrides())
    }

    /// Places the optional fields around the required ones and drops duplicate names.
    fn ordered(&self, names: Rendered, mut more: Rendered) -> Rendered {
        let after = more.split_off(self.before.min(more.len()));
        let mut ordered = Rendered::new();
        for (name, value) in more.into_iter().chain(names).chain(after) {
            if !ordered.iter().any(|(known, _)| *known == name) {
                ordered.push((name, value));
            }
        }
        ordered
    }
}

pub fn documents() -> impl Strategy<Value = Document> {
    let needed = || proptest::sample::select(vec!["hostName", "app", "ipAddr", "instanceId"]);
    let spoilt = prop_oneof![
        needed().prop_map(Spoilt::Without),
        needed().prop_map(Spoilt::Empty),
        needed().prop_map(Spoilt::Null),
        Just(Spoilt::OtherApp),
    ];
    let spoilt = proptest::option::weighted(0.06, spoilt);
    (spoilt, spellings(), data_centers(), members(), 0..8usize).prop_map(
        |(spoilt, app, data_center, members, before)| {
            let document = Document { spoilt, app, data_center, members, before };
            // Remove other defects, which the servers would report instead.
            if document.needs_lenience() { document.sound() } else { document }
        },
    )
}
