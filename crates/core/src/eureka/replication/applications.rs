//! Decodes another server's response to `GET apps` or `GET apps/delta`, one instance at a time. An invalid
//! instance does not affect the others.

use crate::eureka::body_text;
use crate::eureka::decode::DecodeError;
use crate::eureka::document::InstanceDocument;
use crate::eureka::json::decode;
use crate::eureka::json::value::{self, Value, integer};
use crate::registry::Action;

/// Maximum size of a registry response.
pub const MAX_APPLICATIONS_BYTES: usize = 256 * 1024 * 1024;

/// Maximum number of instances in a response, valid or not. Lowered in tests to keep debug builds fast.
pub const MAX_LISTED_INSTANCES: usize = if cfg!(test) { 1_000 } else { 1_000_000 };

/// Names in error and log messages are truncated to this many characters.
const MAX_LOGGED_NAME_CHARS: usize = 100;

/// An instance in another server's registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedInstance {
    pub document: InstanceDocument,
    /// The type of change in a delta. `None` if missing or unrecognized.
    pub action: Option<Action>,
    /// Last renewal time in epoch milliseconds on the remote server's clock; 0 if missing.
    pub renewed_ms: i64,
    /// The time of the last visible change, on the same clock; 0 if missing.
    pub updated_ms: i64,
}

/// An instance that failed to decode.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{name}: {reason}")]
pub struct InvalidInstance {
    /// Best-effort application name and instance ID.
    pub name: String,
    pub reason: DecodeError,
}

/// Decodes `{"applications":{…}}`, calls `visit` on each instance in order, and returns `apps__hashcode` if
/// present. A bare object is accepted as a single-element list, because some Eureka codecs write it that way.
/// Fails if the body is not a registry or exceeds a limit. `visit` may already have been called by then.
pub fn decode_applications(
    body: &[u8],
    mut visit: impl FnMut(Result<ListedInstance, InvalidInstance>),
) -> Result<Option<Box<str>>, DecodeError> {
    let text = body_text::utf8(body, MAX_APPLICATIONS_BYTES)?;
    let mut applications = None;
    value::root(text)?.for_each_field("response", |name, value| {
        if name == "applications" {
            applications = Some(value);
        }
        Ok(())
    })?;
    let applications = applications.ok_or(DecodeError::Applications("missing applications field"))?;
    let (mut hashcode, mut list) = (None, None);
    applications.for_each_field("applications", |name, value| {
        match &*name {
            "apps__hashcode" => hashcode = value.text(&name)?.map(Box::from),
            "application" => list = Some(value),
            _ => {}
        }
        Ok(())
    })?;
    let Some(list) = list else {
        // Eureka's oldest codecs omit the list when the registry, and so the hash code, is empty. Reject any
        // other body without a list: treating it as empty would look as if every instance had deregistered.
        let is_empty = hashcode.as_deref() == Some("");
        return is_empty.then_some(hashcode).ok_or(DecodeError::Applications("missing application list"));
    };
    let mut count = 0;
    let mut visit_with_limit = |instance: Result<ListedInstance, InvalidInstance>| {
        if count == MAX_LISTED_INSTANCES {
            return Err(DecodeError::TooManyInstances { limit: MAX_LISTED_INSTANCES });
        }
        count += 1;
        visit(instance);
        Ok(())
    };
    for_each_item("application", list, |value| application(value, &mut visit_with_limit))?;
    Ok(hashcode)
}

/// Decodes `{"instance":{…}}`, the response for a single instance.
pub fn decode_listed_instance(body: &[u8]) -> Result<ListedInstance, DecodeError> {
    let mut listed = None;
    value::root(body_text::utf8(body, MAX_APPLICATIONS_BYTES)?)?.for_each_field(
        "response",
        |name, value| {
            if name == "instance" {
                listed = Some(instance(value)?);
            }
            Ok(())
        },
    )?;
    listed.ok_or(DecodeError::Applications("missing instance field"))
}

fn application(
    value: Value<'_>,
    visit: &mut impl FnMut(Result<ListedInstance, InvalidInstance>) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    if !value.is_object() {
        let reason = DecodeError::wrong_type("application", "an object");
        return visit(Err(InvalidInstance { name: "an application".to_owned(), reason }));
    }
    let (mut app, mut list) = (None, None);
    value.for_each_field("application", |name, value| {
        match &*name {
            "name" => app = value.text(&name).ok().flatten().as_deref().map(printable_name),
            "instance" => list = Some(value),
            _ => {}
        }
        Ok(())
    })?;
    let app = app.unwrap_or_else(|| "an unnamed application".to_owned());
    let Some(list) = list else { return Ok(()) };
    for_each_item("instance", list, |value| {
        let invalid = |reason| InvalidInstance { name: format!("{app}({})", id_or_host(value)), reason };
        visit(instance(value).map_err(invalid))
    })
}

fn instance(value: Value<'_>) -> Result<ListedInstance, DecodeError> {
    let document = decode::instance(value)?;
    let mut action = None;
    let mut renewed_ms = 0;
    let mut updated_ms = 0;
    value.for_each_field("instance", |name, value| {
        match &*name {
            "actionType" => action = value.text(&name)?.as_deref().and_then(parse_action),
            "lastUpdatedTimestamp" => {
                updated_ms = value.text(&name).ok().flatten().map_or(0, |text| integer(&text))
            }
            "leaseInfo" if value.is_object() => renewed_ms = last_renewal_ms(value)?,
            _ => {}
        }
        Ok(())
    })?;
    Ok(ListedInstance { document, action, renewed_ms, updated_ms })
}

fn last_renewal_ms(lease: Value<'_>) -> Result<i64, DecodeError> {
    const FIELD_NAME: &str = "lastRenewalTimestamp";
    let mut ms = 0;
    lease.for_each_field("leaseInfo", |name, value| {
        if name == FIELD_NAME {
            ms = value.text(FIELD_NAME)?.map_or(0, |text| integer(&text));
        }
        Ok(())
    })?;
    Ok(ms)
}

fn parse_action(word: &str) -> Option<Action> {
    Some(match word {
        "ADDED" => Action::Added,
        "MODIFIED" => Action::Modified,
        "DELETED" => Action::Deleted,
        _ => return None,
    })
}

/// Calls `visit` on each list element. A bare object is treated as a single-element list, and null as empty.
fn for_each_item<'a>(
    field: &str,
    list: Value<'a>,
    mut visit: impl FnMut(Value<'a>) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    if list.is_null() {
        return Ok(());
    }
    if list.is_object() { visit(list) } else { list.for_each_element(field, visit) }
}

/// Returns the ID or, failing that, the host name of an invalid instance, for use in error messages.
fn id_or_host(value: Value<'_>) -> String {
    let (mut id, mut host) = (None, None);
    // Ignore errors: the caller already reports the first error for this instance.
    let _ = value.for_each_field("instance", |name, value| {
        match &*name {
            "instanceId" => id = value.text(&name)?.as_deref().map(printable_name),
            "hostName" => host = value.text(&name)?.as_deref().map(printable_name),
            _ => {}
        }
        Ok(())
    });
    id.or(host).unwrap_or_else(|| "?".to_owned())
}

/// Makes an untrusted name safe to log by truncating it and replacing control characters.
pub fn printable_name(name: &str) -> String {
    let sanitized = name.chars().map(|character| if character.is_control() { '?' } else { character });
    sanitized.take(MAX_LOGGED_NAME_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::eureka::decode::MAX_DEPTH;
    use crate::eureka::{WireFormat, arbitrary, envelope, samples};
    use crate::registry::AppName;

    type DecodedRegistry = (Vec<Result<ListedInstance, InvalidInstance>>, Option<Box<str>>);

    fn read(json: &str) -> Result<DecodedRegistry, DecodeError> {
        let mut instances = Vec::new();
        let hashcode = decode_applications(json.as_bytes(), |instance| instances.push(instance))?;
        Ok((instances, hashcode))
    }

    fn ids(json: &str) -> Vec<String> {
        let (instances, _) = read(json).expect(json);
        let id = |instance: Result<ListedInstance, InvalidInstance>| {
            instance.expect("instance should decode").document.effective_id().expect("missing ID").to_owned()
        };
        instances.into_iter().map(id).collect()
    }

    #[test]
    fn decodes_recorded_registry() {
        let (mut instances, hashcode) = read(samples::APPS_JSON).unwrap();
        assert_eq!((instances.len(), hashcode.as_deref()), (1, Some("UP_1_")));
        let ListedInstance { document, action, renewed_ms, .. } = instances.remove(0).unwrap();
        let expected = samples::demo();
        assert_eq!((action, renewed_ms), (Some(Action::Added), expected.lease.renewed_ms));
        assert_eq!(document.into_registration("DEMO").unwrap().instance, expected.instance.decode());
    }

    #[test]
    fn accepts_bare_object_as_single_element_list() {
        const ONE: &str = r#"{"app":"A","instanceId":"a-1"}"#;
        const TWO: &str = r#"{"app":"A","instanceId":"a-2"}"#;
        for (list, expected) in [
            (format!(r#"[{{"name":"A","instance":[{ONE},{TWO}]}}]"#), &["a-1", "a-2"][..]),
            (format!(r#"{{"name":"A","instance":{ONE}}}"#), &["a-1"]),
            (format!(r#"[{{"instance":{ONE}}},{{"name":"A","instance":{TWO}}}]"#), &["a-1", "a-2"]),
            (r#"[{"name":"A","instance":null},{"name":"A"},{"name":"A","instance":[]}]"#.to_owned(), &[]),
            ("[]".to_owned(), &[]),
            ("null".to_owned(), &[]),
        ] {
            let json =
                format!(r#"{{"x":1,"applications":{{"versions__delta":1,"application":{list}}}}} tail"#);
            assert_eq!(ids(&json), expected, "{json}");
        }
        assert_eq!(ids(r#"{"applications":{"apps__hashcode":"","versions__delta":1}}"#), [""; 0]);
    }

    #[test]
    fn decodes_action_type_and_last_renewal() {
        let one = |fields: &str| {
            let instance = format!(r#"{{"app":"A","hostName":"h",{fields}}}"#);
            let json = format!(r#"{{"applications":{{"application":{{"instance":{instance}}}}}}}"#);
            let instance = read(&json).expect(&json).0.remove(0).expect(&json);
            (instance.action, instance.renewed_ms)
        };
        assert_eq!(one(r#""actionType":"DELETED""#), (Some(Action::Deleted), 0));
        assert_eq!(
            one(r#""actionType":"MODIFIED","leaseInfo":{"lastRenewalTimestamp":"17"}"#),
            (Some(Action::Modified), 17)
        );
        assert_eq!(one(r#""actionType":"deleted","leaseInfo":{"lastRenewalTimestamp":null}"#), (None, 0));
        assert_eq!(one(r#""actionType":null,"leaseInfo":null"#), (None, 0));
    }

    #[test]
    fn invalid_instance_is_named_and_does_not_affect_others() {
        let json = r#"{"applications":{"application":[5,{"name":"A\nB","instance":[
            {"app":"A","instanceId":"a-1","port":[1]},
            {"hostName":"h-1"},
            7,
            {"app":"A","instanceId":"a-2"}]}]}}"#;
        let (instances, _) = read(json).unwrap();
        let read: Vec<String> = instances
            .into_iter()
            .map(|instance| match instance {
                Ok(listed) => listed.document.effective_id().unwrap().to_owned(),
                Err(invalid) => invalid.to_string(),
            })
            .collect();
        assert_eq!(
            read,
            [
                "an application: field \"application\" is not an object",
                "A?B(a-1): field \"port\" is not a port",
                "A?B(h-1): instance has no app field; set it to the application name",
                "A?B(?): field \"instance\" is not an object",
                "a-2",
            ]
        );
    }

    #[test]
    fn invalid_body_is_not_treated_as_empty_registry() {
        for json in [
            "",
            "{}",
            "[]",
            "null",
            "<applications/>",
            "<html>busy</html>",
            r#"{"applications":null}"#,
            r#"{"applications":[]}"#,
            r#"{"applications":{}}"#,
            r#"{"applications":{"apps__hashcode":"UP_1_"}}"#,
            r#"{"applications":{"apps__hashcode":"","application":5}}"#,
            r#"{"applications":{"apps__hashcode":{},"application":[]}}"#,
            r#"{"application":[]}"#,
            r#"{"applications":{"application":[{"name":"A","instance":[{"app":"A"}"#,
            r#"{"applications":{"application":[{"name":"A","instance":7}]}}"#,
        ] {
            assert!(read(json).is_err(), "{json}");
        }
    }

    #[test]
    fn depth_and_count_are_bounded() {
        let deep = format!("{}1", r#"{"applications":"#.repeat(MAX_DEPTH + 1));
        assert_eq!(read(&deep), Err(DecodeError::TooDeep));
        let list = |count: usize| {
            let nulls = vec!["0"; count].join(",");
            format!(r#"{{"applications":{{"application":{{"instance":[{nulls}]}}}}}}"#)
        };
        let mut count = 0;
        assert!(decode_applications(list(MAX_LISTED_INSTANCES).as_bytes(), |_| count += 1).is_ok());
        assert_eq!(count, MAX_LISTED_INSTANCES);
        let result = decode_applications(list(MAX_LISTED_INSTANCES + 1).as_bytes(), |_| {});
        assert_eq!(result, Err(DecodeError::TooManyInstances { limit: MAX_LISTED_INSTANCES }));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(256))]

        #[test]
        fn listed_instances_round_trip(registrations in proptest::collection::vec(arbitrary::registration(), 0..4)) {
            let mut json = envelope::applications_header(WireFormat::Json, "1", "UP_1_");
            for (index, registration) in registrations.iter().enumerate() {
                if index > 0 {
                    json.push(b',');
                }
                let name = AppName::parse("APP").unwrap();
                envelope::application_fragment(WireFormat::Json, &name, [registration].into_iter(), &mut json);
            }
            json.extend(envelope::applications_trailer(WireFormat::Json, "1", "UP_1_"));
            let (instances, hashcode) = read(std::str::from_utf8(&json).unwrap()).unwrap();
            prop_assert_eq!(hashcode.as_deref(), Some("UP_1_"));
            prop_assert_eq!(instances.len(), registrations.len());
            for (instance, registration) in instances.into_iter().zip(&registrations) {
                let instance = instance.unwrap();
                prop_assert_eq!(instance.action, Some(registration.action));
                prop_assert_eq!(instance.renewed_ms, registration.lease.renewed_ms);
                prop_assert_eq!(instance.document.last_dirty_ms, Some(registration.last_dirty_ms));
                prop_assert_eq!(instance.document.overridden_status, Some(registration.overridden_status()));
            }
        }
    }
}
