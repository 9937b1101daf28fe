//! An instance document in protobuf form. The same bytes are used in the log, in memory, on disk and between
//! nodes. They take a third of the memory of the decoded document and one allocation instead of twenty, and
//! are fully decoded only to render a page.

use std::cmp::Ordering;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use prost::Message;

use super::instance::{Instance, Metadata, Status};
use super::instance_message::{DecodeError, ValidatedFields, pairs_to_message};
use super::name::AppName;
use super::raw_fields::{RawField, payloads, raw_fields, text_fields};
use crate::encoding::message;

// Field numbers of the `Instance` and `Pair` messages.
const APP_FIELD: u32 = 3;
pub(super) const AMAZON_FIELD: u32 = 12;
pub(super) const METADATA_FIELD: u32 = 15;
pub(super) const VIP_FIELDS: [u32; 2] = [21, 22];
const PAIR_FIELDS: [u32; 2] = [1, 2];
/// The strings that are validated in place. prost validates every other field, so this list need not be complete.
const TEXT_FIELDS: [RangeInclusive<u32>; 2] = [1..=5, 16..=23];

pub(super) const VERSION_KEY: &str = "version";

/// The validated bytes of an instance document. Equality is bytewise, and clones share the allocation.
#[derive(Clone, PartialEq, Eq)]
pub struct EncodedInstance(Arc<[u8]>);

/// The status and the lease duration that an instance declares in its document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeclaredStatus {
    pub status: Status,
    /// The override declared in the document; `Unknown` for none.
    pub overridden_status: Status,
    pub renewal_interval_secs: u32,
    pub duration_secs: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VipAddresses<'i> {
    pub vip_address: Option<&'i str>,
    pub secure_vip_address: Option<&'i str>,
}

impl EncodedInstance {
    /// Validates untrusted bytes.
    pub fn from_untrusted(bytes: &[u8]) -> Result<Self, DecodeError> {
        if bytes.is_empty() {
            return Err(DecodeError::Missing("an instance"));
        }
        let mut without_text = message::Instance::default();
        let mut app = None;
        for field in raw_fields(bytes) {
            let field = field?;
            if !is_valid_text(field) {
                without_text.merge(field.bytes)?;
            } else if field.number == APP_FIELD {
                app = field.text();
            }
        }
        AppName::normalize(app.unwrap_or_default())?;
        ValidatedFields::from_message(&without_text)?;
        Ok(Self(bytes.into()))
    }

    /// Wraps stored bytes that were [validated](Self::from_untrusted) earlier. Do not decode them until
    /// [`super::Registry::from_snapshot`] has verified the state hash.
    pub fn from_stored(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Panics if [`Self::from_stored`] wrapped corrupt bytes and the state hash was not verified.
    pub fn decode(&self) -> Instance {
        let decoded = message::Instance::decode(self.bytes()).map_err(DecodeError::from);
        decoded.and_then(Instance::try_from).expect("instance bytes were validated on input")
    }

    /// Returns a copy with the metadata replaced. Unchanged pairs at the same position and all other fields,
    /// including unknown ones, are preserved byte for byte, because nodes of different versions must store
    /// identical documents. Panics under the same conditions as [`Self::decode`].
    #[must_use]
    pub fn with_metadata(&self, metadata: &Metadata) -> Self {
        let fields: Result<Vec<_>, _> = raw_fields(self.bytes()).collect();
        let fields = fields.expect("instance bytes were validated on input");
        let fields_by_order = |order: Ordering| {
            let fields = fields.iter().filter(move |field| field.number.cmp(&METADATA_FIELD) == order);
            fields.map(|field| field.bytes)
        };
        let mut bytes = Vec::with_capacity(self.bytes().len());
        fields_by_order(Ordering::Less).for_each(|field| bytes.extend_from_slice(field));
        let mut old_pairs = fields_by_order(Ordering::Equal);
        for pair in pairs_to_message(metadata) {
            let single_pair = message::Instance { metadata: vec![pair], ..message::Instance::default() };
            match old_pairs.next() {
                Some(field) if message::Instance::decode(field).as_ref() == Ok(&single_pair) => {
                    bytes.extend_from_slice(field);
                }
                _ => bytes.extend_from_slice(&single_pair.encode_to_vec()),
            }
        }
        fields_by_order(Ordering::Greater).for_each(|field| bytes.extend_from_slice(field));
        Self(bytes.into())
    }

    /// Decodes only the fields that the registry's rules use.
    pub fn declared(&self) -> DeclaredStatus {
        let declared = message::InstanceDeclared::decode(self.bytes()).unwrap_or_default();
        let status = |value| super::instance_message::status(value).unwrap_or(Status::Unknown);
        DeclaredStatus {
            status: status(declared.status),
            overridden_status: status(declared.overridden_status),
            renewal_interval_secs: declared.renewal_interval_secs,
            duration_secs: declared.duration_secs,
        }
    }

    /// Decodes only the VIP addresses.
    pub fn vips(&self) -> VipAddresses<'_> {
        let [vip_address, secure_vip_address] = text_fields(self.bytes(), VIP_FIELDS);
        VipAddresses { vip_address, secure_vip_address }
    }

    /// The application version from the `version` metadata. Secrets are not redacted.
    pub fn version(&self) -> Option<&str> {
        pair_value(self.bytes(), METADATA_FIELD, VERSION_KEY)
    }

    /// The metadata entries, without decoding. Secrets are not redacted.
    pub fn metadata(&self) -> impl Iterator<Item = (&str, &str)> {
        pairs(self.bytes(), METADATA_FIELD)
    }
}

/// Whether a field consists only of valid strings, so that decoding it cannot fail.
fn is_valid_text(field: RawField<'_>) -> bool {
    match (field.number, field.payload) {
        (AMAZON_FIELD | METADATA_FIELD, Some(pair)) => {
            raw_fields(pair).all(|part| part.is_ok_and(|part| part.text().is_some()))
        }
        (number, _) => TEXT_FIELDS.iter().any(|range| range.contains(&number)) && field.text().is_some(),
    }
}

/// The entries of the repeated `Pair` field `number` among `fields`.
pub(super) fn pairs(fields: &[u8], number: u32) -> impl Iterator<Item = (&str, &str)> {
    raw_pairs(fields, number).map(|[name, value]| (text(name), text(value)))
}

/// The first value of `name` that is not blank, trimmed.
pub(super) fn pair_value<'f>(fields: &'f [u8], number: u32, name: &str) -> Option<&'f str> {
    let mut matching = raw_pairs(fields, number).filter(|[key, _]| *key == name.as_bytes());
    matching.find_map(|[_, value]| non_blank(value))
}

fn raw_pairs(fields: &[u8], number: u32) -> impl Iterator<Item = [&[u8]; 2]> {
    raw_fields(fields).flatten().filter(move |field| field.number == number).map(raw_pair)
}

/// The name and the value of a `Pair` field.
pub(super) fn raw_pair(field: RawField<'_>) -> [&[u8]; 2] {
    payloads(field.payload.unwrap_or_default(), PAIR_FIELDS).map(Option::unwrap_or_default)
}

/// The trimmed value, unless it is blank.
pub(super) fn non_blank(value: &[u8]) -> Option<&str> {
    Some(text(value).trim()).filter(|value| !value.is_empty())
}

fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap_or_default()
}

impl From<&Instance> for EncodedInstance {
    fn from(instance: &Instance) -> Self {
        instance.clone().into()
    }
}

impl From<Instance> for EncodedInstance {
    fn from(instance: Instance) -> Self {
        Self(message::Instance::from(instance).encode_to_vec().into())
    }
}

impl fmt::Debug for EncodedInstance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match message::Instance::decode(self.bytes()) {
            Ok(instance) => fmt::Debug::fmt(&instance, f),
            Err(error) => write!(f, "EncodedInstance({error})"),
        }
    }
}
