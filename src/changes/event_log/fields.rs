//! Field-level diffs between two instance documents.

use rs_registry_core::registry::{EncodedInstance, Instance, Port, Registration, redact_value};

/// Maximum number of changed fields recorded per event.
const MOST_FIELDS: usize = 8;
const MOST_CHARACTERS: usize = 100;

/// A changed document field or metadata key. A value of `None` means that it was absent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldChange {
    pub name: Box<str>,
    pub is_metadata: bool,
    pub former: Option<Box<str>>,
    pub new: Option<Box<str>>,
}

impl FieldChange {
    pub(super) fn bytes(&self) -> usize {
        let value = |value: &Option<Box<str>>| value.as_ref().map_or(0, |text| text.len());
        size_of::<Self>() + self.name.len() + value(&self.former) + value(&self.new)
    }
}

/// Diffs the documents of two registrations. The declared status is excluded, because readers see the
/// effective status instead.
pub fn differences(former: &Registration, new: &Registration) -> Box<[FieldChange]> {
    changed(&former.instance, &new.instance).into()
}

fn changed(former: &EncodedInstance, new: &EncodedInstance) -> Vec<FieldChange> {
    if former == new {
        return Vec::new();
    }
    let (former, new) = (former.decode(), new.decode());
    let plain = fields(&former).into_iter().zip(fields(&new)).filter(|(former, new)| former.1 != new.1);
    let plain =
        plain.map(|((name, former), (_, new))| change(name, false, former.as_deref(), new.as_deref()));
    let added = new.metadata.iter().filter(|(name, value)| former.metadata.get(name) != Some(*value));
    let added = added.map(|(name, value)| change(name, true, former.metadata.get(name), Some(value)));
    let removed = former.metadata.iter().filter(|(name, _)| new.metadata.get(name).is_none());
    let removed = removed.map(|(name, value)| change(name, true, Some(value), None));
    plain.chain(added).chain(removed).take(MOST_FIELDS).collect()
}

fn change(name: &str, is_metadata: bool, former: Option<&str>, new: Option<&str>) -> FieldChange {
    let shown = |value: &str| shortened(&redact_value(name, value));
    FieldChange { name: shortened(name), is_metadata, former: former.map(shown), new: new.map(shown) }
}

fn shortened(text: &str) -> Box<str> {
    match text.char_indices().nth(MOST_CHARACTERS) {
        Some((end, _)) => format!("{}…", &text[..end]).into(),
        None => text.into(),
    }
}

fn fields(instance: &Instance) -> [(&'static str, Option<String>); 9] {
    let text = |text: &Option<Box<str>>| text.as_deref().map(str::to_owned);
    let port = |port: Port| port.enabled.then(|| port.number.to_string());
    [
        ("host", Some(instance.host_name.to_string())),
        ("address", Some(instance.ip_addr.to_string())),
        ("port", port(instance.port)),
        ("secure port", port(instance.secure_port)),
        ("VIP", text(&instance.vip_address)),
        ("secure VIP", text(&instance.secure_vip_address)),
        ("home page", text(&instance.home_page_url)),
        ("status page", text(&instance.status_page_url)),
        ("health check", text(&instance.health_check_url)),
    ]
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::arbitrary::{key_of, plain_instance};
    use rs_registry_core::registry::{Metadata, Status};

    use super::*;

    #[test]
    fn values_that_differ_are_named_with_both() {
        let plain = plain_instance(&key_of("A", "i"));
        let with = |pairs: &[(&str, &str)]| Instance {
            metadata: Metadata::from_pairs(pairs.iter().copied()),
            ..plain.clone()
        };
        let mut new = with(&[("a", "1"), ("c", "3")]);
        new.port.enabled = false;
        new.status = Status::Down;
        let found = changed(&with(&[("a", "1"), ("b", "2")]).into(), &new.into());
        let found: Vec<_> = found
            .iter()
            .map(|field| (&*field.name, field.is_metadata, field.former.as_deref(), field.new.as_deref()))
            .collect();
        assert_eq!(
            found,
            [("port", false, Some("8080"), None), ("c", true, None, Some("3")), ("b", true, Some("2"), None)]
        );
    }

    #[test]
    fn long_values_and_many_of_them_are_cut() {
        let plain = plain_instance(&key_of("A", "i"));
        let pairs = (0..50).map(|name| (name.to_string(), "ż".repeat(1000)));
        let new = Instance { metadata: Metadata::from_pairs(pairs), ..plain.clone() };
        let found = changed(&plain.into(), &new.into());
        assert_eq!(found.len(), MOST_FIELDS);
        assert_eq!(found[0].new.as_ref().map(|text| text.chars().count()), Some(MOST_CHARACTERS + 1));
    }
}
