//! Generates valid and invalid optional fields of an instance document.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::sample::select;

use super::target::Target;
use super::text::{Scalar, element_name, quoted, status_values, text, texts};

/// Base value for generated `lastDirtyTimestamp` fields, in epoch milliseconds.
pub const DIRTY_MS: i64 = 1_700_000_000_000;
const MAX_DIRTY_OFFSET_MS: i64 = 5;

#[derive(Debug, Clone)]
pub enum DocumentField {
    Scalar(&'static str, Scalar),
    Port(&'static str, Port),
    /// `None` renders as null.
    Lease(Option<BTreeMap<&'static str, Scalar>>),
    /// `None` renders as null.
    Metadata(Option<BTreeMap<String, Scalar>>),
    /// A field that neither server recognizes, with its JSON value. XML uses a fixed value.
    Unknown(&'static str),
}

/// A port number and its enabled flag. Either may be missing.
#[derive(Debug, Clone)]
pub struct Port {
    number: Option<Scalar>,
    enabled: Option<Scalar>,
    form: PortForm,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PortForm {
    Standard,
    EnabledFirst,
    Null,
    /// A bare number instead of an object.
    Bare,
    /// The keys `port` and `enabled` instead of `$` and `@enabled`.
    AlternateKeys,
}

impl DocumentField {
    pub fn name(&self) -> &'static str {
        match self {
            DocumentField::Scalar(name, _) | DocumentField::Port(name, _) => name,
            DocumentField::Lease(_) => "leaseInfo",
            DocumentField::Metadata(_) => "metadata",
            DocumentField::Unknown(_) => "newMember",
        }
    }

    pub fn is_non_null_port(&self) -> bool {
        matches!(self, DocumentField::Port(_, port) if port.json() != "null")
    }

    /// Returns the value if this is `lastDirtyTimestamp`. Both servers treat non-numeric text as 0.
    pub fn dirty_ms(&self) -> Option<i64> {
        let DocumentField::Scalar("lastDirtyTimestamp", value) = self else { return None };
        value.xml().map(|text| text.parse().unwrap_or(0))
    }

    /// Returns the text of this field if it is the scalar called `name`, ignoring case. Null counts as absent.
    pub fn scalar_text(&self, name: &str) -> Option<String> {
        let DocumentField::Scalar(field_name, value) = self else { return None };
        if field_name.eq_ignore_ascii_case(name) { value.xml() } else { None }
    }

    pub fn set_latest_timestamp(&mut self) {
        if let DocumentField::Scalar("lastDirtyTimestamp", value) = self {
            *value = text(&(DIRTY_MS + MAX_DIRTY_OFFSET_MS).to_string());
        }
    }

    pub fn is_override(&self) -> bool {
        self.name().eq_ignore_ascii_case("overriddenStatus")
    }

    /// Whether a Eureka server rejects this field in JSON.
    pub fn needs_lenient_parser(&self) -> bool {
        match self {
            DocumentField::Port(_, port) => matches!(port.form, PortForm::Bare | PortForm::AlternateKeys),
            DocumentField::Unknown(_) => true,
            _ => false,
        }
    }

    /// Renders the value as JSON.
    pub fn json(&self, target: Target) -> String {
        match self {
            DocumentField::Scalar(_, value) => value.json(),
            DocumentField::Port(_, port) => port.json(),
            DocumentField::Lease(Some(times)) => object(times.iter().map(|(name, value)| (*name, value))),
            DocumentField::Metadata(pairs) => metadata_json(pairs.as_ref(), target),
            DocumentField::Lease(None) => "null".to_owned(),
            DocumentField::Unknown(value) => (*value).to_owned(),
        }
    }

    /// Renders the XML element, or an empty string if the field is omitted.
    pub fn xml(&self) -> String {
        let name = self.name();
        match self {
            DocumentField::Scalar(_, value) => element(name, "", value.xml()),
            DocumentField::Port(_, port) => port.xml(name),
            DocumentField::Lease(Some(times)) => {
                let times: String =
                    times.iter().map(|(name, value)| element(name, "", value.xml())).collect();
                element(name, "", Some(times))
            }
            DocumentField::Metadata(Some(pairs)) => {
                let named = pairs.iter().filter(|(key, _)| !key.is_empty());
                let pairs = named.map(|(key, value)| element(&element_name(key), "", value.xml()));
                element(name, "", Some(pairs.collect()))
            }
            DocumentField::Lease(None) | DocumentField::Metadata(None) => String::new(),
            DocumentField::Unknown(_) => element(name, "", Some("<a><b>1</b></a>".to_owned())),
        }
    }
}

impl Port {
    fn json(&self) -> String {
        let (number_name, enabled_name) = match self.form {
            PortForm::Null => return "null".to_owned(),
            PortForm::Bare => return self.number.as_ref().map_or_else(|| "80".to_owned(), Scalar::json),
            PortForm::AlternateKeys => ("port", "enabled"),
            PortForm::Standard | PortForm::EnabledFirst => ("$", "@enabled"),
        };
        let number = self.number.as_ref().map(|number| (number_name, number));
        let enabled = self.enabled.as_ref().map(|enabled| (enabled_name, enabled));
        match self.form {
            PortForm::EnabledFirst => object(enabled.into_iter().chain(number)),
            _ => object(number.into_iter().chain(enabled)),
        }
    }

    fn xml(&self, name: &str) -> String {
        let enabled = self.enabled.as_ref().and_then(Scalar::xml);
        let attributes = enabled.map_or_else(String::new, |enabled| format!(" enabled=\"{enabled}\""));
        element(name, &attributes, self.number.as_ref().and_then(Scalar::xml))
    }
}

fn metadata_json(pairs: Option<&BTreeMap<String, Scalar>>, target: Target) -> String {
    let id = target.id_in_metadata().map(text);
    match pairs {
        None if id.is_none() => "null".to_owned(),
        pairs => {
            let pairs = pairs.into_iter().flatten().map(|(key, value)| (key.as_str(), value));
            object(pairs.chain(id.as_ref().map(|id| ("instanceId", id))))
        }
    }
}

fn object<'a>(members: impl Iterator<Item = (&'a str, &'a Scalar)>) -> String {
    let members: Vec<String> =
        members.map(|(name, value)| format!("{}:{}", quoted(name), value.json())).collect();
    format!("{{{}}}", members.join(","))
}

fn element(name: &str, attributes: &str, content: Option<String>) -> String {
    content.map_or_else(String::new, |content| format!("<{name}{attributes}>{content}</{name}>"))
}

/// Generates fields with distinct names, so that none is dropped as a duplicate.
pub fn members() -> impl Strategy<Value = Vec<DocumentField>> {
    let dirty = dirty_times().prop_map(|time| DocumentField::Scalar("lastDirtyTimestamp", time));
    let members = (proptest::option::weighted(0.8, dirty), proptest::collection::vec(member(), 0..8));
    members.prop_map(|(dirty, members)| {
        let mut named = BTreeSet::new();
        dirty.into_iter().chain(members).filter(|member| named.insert(member.name())).collect()
    })
}

fn member() -> impl Strategy<Value = DocumentField> {
    let status = prop_oneof![15 => status_values().prop_map(text), 1 => Just(Scalar::Literal("null"))];
    let status = (select(vec!["status"; 1]), status);
    let overridden = prop_oneof![12 => status_values().prop_map(text), 1 => Just(Scalar::Literal("null"))];
    let overridden = (select(vec!["overriddenStatus", "overriddenstatus"]), overridden);
    let scalar =
        |name_and_value: (&'static str, Scalar)| DocumentField::Scalar(name_and_value.0, name_and_value.1);
    prop_oneof![
        60 => status.prop_map(scalar),
        20 => overridden.prop_map(scalar),
        40 => metadata().prop_map(DocumentField::Metadata),
        30 => (select(vec!["port", "securePort"]), ports()).prop_map(|(name, port)| DocumentField::Port(name, port)),
        20 => leases().prop_map(DocumentField::Lease),
        40 => addresses().prop_map(scalar),
        30 => misc_fields().prop_map(scalar),
        1 => select(vec!["{\"a\":1}", "[1]", "{\"a\":{\"b\":[{}]}}"]).prop_map(DocumentField::Unknown),
    ]
}

/// Draws from a small set of timestamps so that older, equal and newer values all occur. Most are newer than
/// those in documents.
pub fn dirty_numbers() -> impl Strategy<Value = i64> {
    prop_oneof![16 => (0..=MAX_DIRTY_OFFSET_MS).prop_map(|offset| DIRTY_MS + offset), 1 => select(vec![0, -1])]
}

fn dirty_times() -> impl Strategy<Value = Scalar> {
    let number = prop_oneof![16 => (0..4i64).prop_map(|offset| DIRTY_MS + offset), 1 => Just(0)];
    prop_oneof![
        16 => number.prop_map(|number| text(&number.to_string())),
        4 => select(vec!["1700000000000", "1700000000001", "1700000000002"]).prop_map(Scalar::Literal),
        1 => Just(text("soon")),
        1 => Just(Scalar::Literal("null")),
    ]
}

fn ports() -> impl Strategy<Value = Port> {
    let number = prop_oneof![
        4 => select(vec!["8080", "0", "-1", "443"]).prop_map(Scalar::Literal),
        2 => select(vec!["8080", "0", "7001"]).prop_map(text),
        1 => select(vec!["x", ""]).prop_map(text),
        1 => Just(Scalar::Literal("null")),
    ];
    let enabled = prop_oneof![
        4 => select(vec!["true", "false"]).prop_map(text),
        3 => select(vec!["true", "false", "1", "0", "null"]).prop_map(Scalar::Literal),
        1 => select(vec!["TRUE", "yes", "", "1"]).prop_map(text),
    ];
    let form = prop_oneof![
        20 => Just(PortForm::Standard),
        6 => Just(PortForm::EnabledFirst),
        2 => Just(PortForm::Null),
        1 => select(vec![PortForm::Bare, PortForm::AlternateKeys]),
    ];
    (proptest::option::weighted(0.9, number), proptest::option::weighted(0.8, enabled), form)
        .prop_map(|(number, enabled, form)| Port { number, enabled, form })
}

/// Generates leases that neither expire during a sequence nor overflow 32 bits in milliseconds.
fn leases() -> impl Strategy<Value = Option<BTreeMap<&'static str, Scalar>>> {
    let name = select(vec![
        "renewalIntervalInSecs",
        "durationInSecs",
        "registrationTimestamp",
        "lastRenewalTimestamp",
        "renewalTimestamp",
        "evictionTimestamp",
        "serviceUpTimestamp",
        "evictionDurationInSecs",
    ]);
    let value = prop_oneof![
        5 => select(vec!["90", "60", "0", "-5", "2147483", "1700000000"]).prop_map(Scalar::Literal),
        2 => select(vec!["90", "300"]).prop_map(text),
    ];
    let bounded = |name: &&'static str, value: Scalar| match (*name, value) {
        ("durationInSecs", Scalar::Literal("1700000000")) => Scalar::Literal("100"),
        (_, value) => value,
    };
    let times = proptest::collection::btree_map(name, value, 0..5).prop_map(move |times| {
        times.into_iter().map(|(name, value)| (name, bounded(&name, value))).collect()
    });
    proptest::option::weighted(0.9, times)
}

fn metadata() -> impl Strategy<Value = Option<BTreeMap<String, Scalar>>> {
    let value = prop_oneof![8 => texts(), 1 => Just(Scalar::Literal("null"))];
    let pairs = proptest::collection::btree_map(metadata_keys(), value, 0..5);
    proptest::option::weighted(0.95, pairs)
}

/// Generates keys without colons: XML with an undeclared namespace prefix cannot be normalized.
pub fn metadata_keys() -> impl Strategy<Value = String> {
    let usual = select(vec!["k", "zone", "management.port", "a_b"]);
    let odd = vec!["$x", "a b", "9lives", "żółw", "a/b<c>", "__", "_-", "😀", "-", "name"];
    let special = select(vec!["@class", ""]);
    prop_oneof![12 => usual, 3 => select(odd), 2 => special].prop_map(str::to_owned)
}

/// Generates the VIP fields used to look up instances.
fn addresses() -> impl Strategy<Value = (&'static str, Scalar)> {
    (select(vec!["vipAddress", "secureVipAddress"]), vip_lists().prop_map(text))
}

fn vip_lists() -> impl Strategy<Value = &'static str> {
    prop_oneof![
        4 => select(vec!["v1", "v2", "v1,v2"]),
        1 => select(vec!["V1", " v1 , v2", "ż ó,v1", ",", "v2,,v1,", ""]),
    ]
}

/// Generates VIP names to query, mostly ones that [`addresses`] produces.
pub fn vip_names() -> impl Strategy<Value = &'static str> {
    prop_oneof![4 => select(vec!["v1", "v2"]), 1 => select(vec!["V1", " v2", "ż ó", "v1,v2", "none"])]
}

fn misc_fields() -> impl Strategy<Value = (&'static str, Scalar)> {
    let name = select(vec![
        "appGroupName",
        "homePageUrl",
        "statusPageUrl",
        "healthCheckUrl",
        "secureHealthCheckUrl",
        "asgName",
        "sid",
        "newField",
    ]);
    let country = select(vec!["1", "44", "0", "-1"]).prop_map(Scalar::Literal);
    let country = prop_oneof![4 => country, 1 => select(vec!["7", "x", ""]).prop_map(text)];
    let boolean = prop_oneof![select(vec!["true", "false"]).prop_map(Scalar::Literal), Just(text("true"))];
    let action = select(vec!["ADDED", "DELETED", "MODIFIED", "FOO"]).prop_map(text);
    prop_oneof![
        10 => (name, prop_oneof![12 => texts(), 1 => Just(Scalar::Literal("null"))]),
        3 => country.prop_map(|value| ("countryId", value)),
        1 => boolean.prop_map(|value| ("isCoordinatingDiscoveryServer", value)),
        1 => action.prop_map(|value| ("actionType", value)),
        1 => Just(("lastUpdatedTimestamp", Scalar::Literal("5"))),
    ]
}
