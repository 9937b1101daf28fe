//! Generates valid and invalid instance documents in JSON and XML, as clients send them.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::data_center::{DataCenter, data_centers};
use super::fields::{DocumentField, members};
use super::target::{LetterCase, Target, letter_cases};
use super::text::quoted;

/// An instance to register. Its identifying fields come from the target.
#[derive(Debug, Clone)]
pub struct Document {
    defect: Option<Defect>,
    app: LetterCase,
    data_center: DataCenter,
    members: Vec<DocumentField>,
    /// Number of optional fields that precede the identifying fields.
    leading_fields: usize,
}

/// A defect in one of the required fields.
#[derive(Debug, Clone)]
enum Defect {
    Missing(&'static str),
    Empty(&'static str),
    Null(&'static str),
    OtherApp,
}

/// A document's fields as pairs of name and JSON or XML text.
type RenderedFields = Vec<(String, String)>;

impl Document {
    /// Renders the instance as a JSON object, without the `{"instance":…}` envelope.
    pub fn json(&self, target: Target) -> String {
        let identity_fields = self.identity_fields(target).into_iter().map(|(name, value)| {
            let value = value.map_or_else(|| "null".to_owned(), |value| quoted(&value));
            (name.to_owned(), value)
        });
        let mut rendered: RenderedFields = identity_fields.collect();
        rendered.push(("dataCenterInfo".to_owned(), self.data_center.json(target)));
        let optional =
            self.optional_fields(target).map(|member| (member.name().to_owned(), member.json(target)));
        let mut optional: RenderedFields = optional.collect();
        if target.id_in_metadata().is_some() {
            optional.push(("metadata".to_owned(), DocumentField::Metadata(None).json(target)));
        }
        let members: Vec<String> = self
            .ordered(rendered, optional)
            .into_iter()
            .map(|(name, value)| format!("{}:{value}", quoted(&name)))
            .collect();
        format!("{{{}}}", members.join(","))
    }

    /// Renders the instance as an XML root element.
    pub fn xml(&self, target: Target) -> String {
        let mut rendered = RenderedFields::new();
        for (name, value) in self.identity_fields(target) {
            if let Some(value) = value {
                rendered.push((
                    name.to_owned(),
                    format!("<{name}>{}</{name}>", quick_xml::escape::escape(value)),
                ));
            }
        }
        rendered.push(("dataCenterInfo".to_owned(), self.data_center.xml(target)));
        let optional = self.optional_fields(target).map(|member| (member.name().to_owned(), member.xml()));
        let elements: String =
            self.ordered(rendered, optional.collect()).into_iter().map(|(_, element)| element).collect();
        format!("<instance>{elements}</instance>")
    }

    /// Whether only a lenient parser accepts this document.
    pub fn needs_lenient_parser(&self) -> bool {
        self.data_center.needs_lenient_parser()
            || self.members.iter().any(DocumentField::needs_lenient_parser)
    }

    pub fn has_port(&self) -> bool {
        self.members.iter().any(DocumentField::is_non_null_port)
    }

    /// Whether the document registers under its target's ID.
    pub fn registers_as_target(&self, target: Target, in_xml: bool) -> bool {
        let defect = match self.defect {
            Some(Defect::Missing(name) | Defect::Empty(name) | Defect::Null(name)) => name == "instanceId",
            _ => false,
        };
        let id_is_ignored = in_xml && target.id_in_metadata().is_some();
        !defect && !id_is_ignored
    }

    /// Whether the JSON parses as an instance, even an invalid one.
    pub fn is_parsable(&self) -> bool {
        self.data_center.is_valid_json()
            && !matches!(self.defect, Some(Defect::Missing("app") | Defect::Null("app")))
    }

    /// Whether a Eureka server that parses this as JSON drops one of its fields.
    pub fn drops_next_field(&self, target: Target) -> bool {
        self.data_center.drops_next_field(target)
    }

    /// Returns `lastDirtyTimestamp`, or `None` if absent, which servers treat as the current time.
    pub fn dirty_ms(&self) -> Option<i64> {
        self.members.iter().find_map(DocumentField::dirty_ms)
    }

    /// Returns the status as written, defaulting to `UP`.
    pub fn status(&self) -> String {
        self.members.iter().find_map(|member| member.scalar_text("status")).unwrap_or_else(|| "UP".to_owned())
    }

    /// Returns the overridden status as written, defaulting to `UNKNOWN`. Of its two spellings, the later one counts.
    pub fn overridden_status(&self, target: Target) -> String {
        // Only the first field of each name is rendered.
        let mut names = BTreeSet::new();
        let rendered = self.optional_fields(target).filter(|member| names.insert(member.name()));
        let word = rendered.filter_map(|member| member.scalar_text("overriddenStatus")).last();
        word.unwrap_or_else(|| "UNKNOWN".to_owned())
    }

    /// Sets `lastDirtyTimestamp` to the latest generated value.
    pub fn with_latest_timestamp(mut self) -> Self {
        self.members.iter_mut().for_each(DocumentField::set_latest_timestamp);
        self
    }

    /// Removes all defects except those that a lenient parser accepts.
    pub fn without_defects(mut self) -> Self {
        self.defect = None;
        if !self.data_center.needs_lenient_parser() {
            self.data_center = DataCenter::valid();
        }
        self
    }

    /// Removes the fields that only a lenient parser accepts.
    pub fn strict(mut self) -> Self {
        self.members.retain(|member| !member.needs_lenient_parser());
        if self.data_center.needs_lenient_parser() {
            self.data_center = DataCenter::valid();
        }
        self
    }

    fn identity_fields(&self, target: Target) -> Vec<(&'static str, Option<String>)> {
        let app = match self.defect {
            Some(Defect::OtherApp) => "OTHER".to_owned(),
            _ => self.app.of(target.app()),
        };
        let mut identity_fields = vec![
            ("hostName", Some(target.host_name())),
            ("app", Some(app)),
            ("ipAddr", Some("10.2.2.2".to_owned())),
        ];
        identity_fields.extend(target.instance_id().map(|id| ("instanceId", Some(id))));
        match self.defect {
            Some(Defect::Missing(defect)) => identity_fields.retain(|(name, _)| *name != defect),
            Some(Defect::Empty(defect)) => {
                identity_fields
                    .iter_mut()
                    .filter(|(name, _)| *name == defect)
                    .for_each(|(_, v)| *v = Some(String::new()));
            }
            Some(Defect::Null(defect)) => {
                identity_fields.iter_mut().filter(|(name, _)| *name == defect).for_each(|(_, v)| *v = None);
            }
            Some(Defect::OtherApp) | None => {}
        }
        identity_fields
    }

    /// Returns the optional fields, omitting overrides if the target must not have one.
    fn optional_fields(&self, target: Target) -> impl Iterator<Item = &DocumentField> {
        self.members.iter().filter(move |member| target.may_be_overridden() || !member.is_override())
    }

    /// Places the optional fields around the required ones and drops duplicate names.
    fn ordered(&self, identity_fields: RenderedFields, mut optional: RenderedFields) -> RenderedFields {
        let after = optional.split_off(self.leading_fields.min(optional.len()));
        let mut ordered = RenderedFields::new();
        for (name, value) in optional.into_iter().chain(identity_fields).chain(after) {
            if !ordered.iter().any(|(existing, _)| *existing == name) {
                ordered.push((name, value));
            }
        }
        ordered
    }
}

pub fn documents() -> impl Strategy<Value = Document> {
    let required = || proptest::sample::select(vec!["hostName", "app", "ipAddr", "instanceId"]);
    let defect = prop_oneof![
        required().prop_map(Defect::Missing),
        required().prop_map(Defect::Empty),
        required().prop_map(Defect::Null),
        Just(Defect::OtherApp),
    ];
    let defect = proptest::option::weighted(0.06, defect);
    (defect, letter_cases(), data_centers(), members(), 0..8usize).prop_map(
        |(defect, app, data_center, members, leading_fields)| {
            let document = Document { defect, app, data_center, members, leading_fields };
            // Remove other defects, which the servers would report instead.
            if document.needs_lenient_parser() { document.without_defects() } else { document }
        },
    )
}
