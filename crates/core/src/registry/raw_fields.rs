//! Splits a protobuf message into raw fields, including those unknown to this version.

// These are `#[doc(hidden)]` in prost, but public because its generated code uses them.
use prost::encoding::{DecodeContext, decode_key, skip_field};

pub(crate) struct RawField<'m> {
    pub number: u32,
    /// The encoded field including its tag, so concatenating all fields reproduces the message.
    pub bytes: &'m [u8],
}

/// Splits a message into its fields, in wire order.
pub(crate) fn raw_fields(mut message: &[u8]) -> Result<Vec<RawField<'_>>, prost::DecodeError> {
    let mut fields = Vec::new();
    while !message.is_empty() {
        let mut rest = message;
        let (number, wire_type) = decode_key(&mut rest)?;
        skip_field(wire_type, number, &mut rest, DecodeContext::default())?;
        let bytes = &message[..message.len() - rest.len()];
        fields.push(RawField { number, bytes });
        message = rest;
    }
    Ok(fields)
}
