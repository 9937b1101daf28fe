//! Decodes instance metadata from JSON.

use super::value::Value;
use crate::eureka::error::DecodeError;
use crate::eureka::wire_names::CLASS_KEY;
use crate::registry::Metadata;

/// Decodes key-value pairs. Numbers, booleans and null are stringified; objects and arrays stay raw JSON.
pub(crate) fn metadata(value: Value<'_>) -> Result<Metadata, DecodeError> {
    let mut pairs = Vec::new();
    value.for_each_field("metadata", |name, value| {
        if name != CLASS_KEY {
            pairs.push((name, value.unquoted()?));
        }
        Ok(())
    })?;
    Ok(Metadata::from_pairs(pairs))
}
