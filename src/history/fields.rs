//! Field-level diffs between two instance documents, and the redaction of stored text.

use std::borrow::Cow;

use rs_registry_core::registry::{
    EncodedInstance, Instance, Port, Registration, redact_prefix, redact_text, redact_value,
};

use super::message::{Event, FieldChange};

/// Maximum number of changed fields recorded per event.
const MAX_CHANGED_FIELDS: usize = 8;
const MAX_VALUE_CHARS: usize = 100;

/// Diffs the documents of two registrations. The declared status is excluded, because readers see the
/// effective status instead.
pub(super) fn diff_registrations(old: &Registration, new: &Registration) -> Vec<FieldChange> {
    diff_documents(&old.instance, &new.instance)
}

fn diff_documents(old: &EncodedInstance, new: &EncodedInstance) -> Vec<FieldChange> {
    if old == new {
        return Vec::new();
    }
    let (old, new) = (old.decode(), new.decode());
    let plain = fields(&old).into_iter().zip(fields(&new)).filter(|(old, new)| old.1 != new.1);
    let plain = plain.map(|((name, old), (_, new))| change(name, false, old.as_deref(), new.as_deref()));
    let added = new.metadata.iter().filter(|(name, value)| old.metadata.get(name) != Some(*value));
    let added = added.map(|(name, value)| change(name, true, old.metadata.get(name), Some(value)));
    let removed = old.metadata.iter().filter(|(name, _)| new.metadata.get(name).is_none());
    let removed = removed.map(|(name, value)| change(name, true, Some(value), None));
    plain.chain(added).chain(removed).take(MAX_CHANGED_FIELDS).collect()
}

fn change(name: &str, is_metadata: bool, old: Option<&str>, new: Option<&str>) -> FieldChange {
    let sanitize = |value: &str| truncate(&redact_value(name, value));
    FieldChange { name: truncate(name), is_metadata, old: old.map(sanitize), new: new.map(sanitize) }
}

pub(crate) fn truncate(text: &str) -> String {
    match text.char_indices().nth(MAX_VALUE_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.into(),
    }
}

/// Events outlive the version that stored them, so reads apply the current redaction again.
pub(super) fn redact_stored(mut event: Event) -> Event {
    let fields = event.diff.iter_mut().flat_map(|diff| &mut diff.fields);
    let values = fields.flat_map(|field| [&mut field.old, &mut field.new]).flatten();
    let summary = event.alert.as_mut().map(|alert| &mut alert.summary);
    for text in values.chain(summary).chain([&mut event.reason, &mut event.version, &mut event.zone]) {
        if let Some(prefix) = text.strip_suffix('…') {
            *text = format!("{}…", redact_prefix(prefix));
        } else if let Cow::Owned(redacted) = redact_text(text) {
            *text = redacted;
        }
    }
    event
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
    use rs_registry_core::registry::{Metadata, Status};
    use rs_registry_testkit::arbitrary::{key_of, plain_instance};

    use super::*;

    #[test]
    fn diff_reports_old_and_new_values() {
        let plain = plain_instance(&key_of("A", "i"));
        let with = |pairs: &[(&str, &str)]| Instance {
            metadata: Metadata::from_pairs(pairs.iter().copied()),
            ..plain.clone()
        };
        let mut new = with(&[("a", "1"), ("c", "3")]);
        new.port.enabled = false;
        new.status = Status::Down;
        let changes = diff_documents(&with(&[("a", "1"), ("b", "2")]).into(), &new.into());
        let changes: Vec<_> = changes
            .iter()
            .map(|field| (&*field.name, field.is_metadata, field.old.as_deref(), field.new.as_deref()))
            .collect();
        assert_eq!(
            changes,
            [("port", false, Some("8080"), None), ("c", true, None, Some("3")), ("b", true, Some("2"), None)]
        );
    }

    #[test]
    fn diff_limits_field_count_and_value_length() {
        let plain = plain_instance(&key_of("A", "i"));
        let pairs = (0..50).map(|name| (name.to_string(), "ż".repeat(1000)));
        let new = Instance { metadata: Metadata::from_pairs(pairs), ..plain.clone() };
        let changes = diff_documents(&plain.into(), &new.into());
        assert_eq!(changes.len(), MAX_CHANGED_FIELDS);
        assert_eq!(changes[0].new.as_ref().map(|text| text.chars().count()), Some(MAX_VALUE_CHARS + 1));
    }
}
