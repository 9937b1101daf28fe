//! Reads the fields of a protobuf message in place. prost copies every string that it decodes.

use prost::DecodeError;
// These are `#[doc(hidden)]` in prost, but public because its generated code uses them.
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

#[derive(Clone, Copy)]
pub(super) struct RawField<'m> {
    pub number: u32,
    /// The encoded field including its tag, so concatenating all fields reproduces the message.
    pub bytes: &'m [u8],
    /// The contents of a string or a nested message.
    pub payload: Option<&'m [u8]>,
}

impl<'m> RawField<'m> {
    fn parse(message: &'m [u8]) -> Result<Self, DecodeError> {
        let mut value = message;
        let (number, wire_type) = decode_key(&mut value)?;
        let mut rest = value;
        skip_field(wire_type, number, &mut rest, DecodeContext::default())?;
        let mut payload = None;
        if wire_type == WireType::LengthDelimited {
            decode_varint(&mut value)?;
            payload = Some(&value[..value.len() - rest.len()]);
        }
        Ok(Self { number, bytes: &message[..message.len() - rest.len()], payload })
    }

    /// `None` unless this is a valid string.
    pub(super) fn text(self) -> Option<&'m str> {
        str::from_utf8(self.payload?).ok()
    }
}

/// The fields in wire order, including those unknown to this version. Ends after an error.
pub(super) fn raw_fields(mut message: &[u8]) -> impl Iterator<Item = Result<RawField<'_>, DecodeError>> {
    std::iter::from_fn(move || {
        if message.is_empty() {
            return None;
        }
        let field = RawField::parse(message);
        message = field.as_ref().map_or(&[], |field| &message[field.bytes.len()..]);
        Some(field)
    })
}

/// Reads string fields of a valid message. As in protobuf, the last occurrence of each wins.
pub(super) fn text_fields<const N: usize>(message: &[u8], numbers: [u32; N]) -> [Option<&str>; N] {
    let mut texts = [None; N];
    for field in raw_fields(message).flatten() {
        if let Some(position) = numbers.iter().position(|number| *number == field.number) {
            texts[position] = field.text();
        }
    }
    texts
}
