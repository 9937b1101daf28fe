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
    #[inline(always)]
    fn parse(message: &'m [u8]) -> Result<Self, DecodeError> {
        let mut rest = message;
        let (number, wire_type) = decode_key(&mut rest)?;
        let mut payload = None;
        if wire_type == WireType::Varint {
            decode_varint(&mut rest)?;
        } else if wire_type == WireType::LengthDelimited
            && let Some((contents, after)) = split_payload(rest)
        {
            payload = Some(contents);
            rest = after;
        } else {
            rest = skip(wire_type, number, rest)?;
        }
        Ok(Self { number, bytes: &message[..message.len() - rest.len()], payload })
    }

    /// `None` unless this is a valid string.
    pub(super) fn text(self) -> Option<&'m str> {
        str::from_utf8(self.payload?).ok()
    }

    /// The value of a `uint32` field.
    pub(super) fn uint32(self) -> u32 {
        let mut value = self.bytes;
        decode_key(&mut value).and_then(|_| decode_varint(&mut value)).unwrap_or_default() as u32
    }
}

#[inline(always)]
fn split_payload(mut value: &[u8]) -> Option<(&[u8], &[u8])> {
    let len = decode_varint(&mut value).ok()?;
    value.split_at_checked(usize::try_from(len).ok()?)
}

/// Skips a value of a type that documents do not use, or reports an invalid length.
#[cold]
fn skip(wire_type: WireType, number: u32, mut value: &[u8]) -> Result<&[u8], DecodeError> {
    skip_field(wire_type, number, &mut value, DecodeContext::default())?;
    Ok(value)
}

/// The fields in wire order, including those unknown to this version. Ends after an error.
pub(super) fn raw_fields(message: &[u8]) -> RawFields<'_> {
    RawFields(message)
}

pub(super) struct RawFields<'m>(&'m [u8]);

impl<'m> Iterator for RawFields<'m> {
    type Item = Result<RawField<'m>, DecodeError>;

    /// A scan of the registry spends most of its time here, and a call would take as long as the work.
    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let field = RawField::parse(self.0);
        self.0 = field.as_ref().map_or(&[], |field| &self.0[field.bytes.len()..]);
        Some(field)
    }
}

/// Reads string fields of a valid message. As in protobuf, the last occurrence of each wins.
pub(super) fn text_fields<const N: usize>(message: &[u8], numbers: [u32; N]) -> [Option<&str>; N] {
    payloads(message, numbers).map(|payload| str::from_utf8(payload?).ok())
}

/// Like [`text_fields`], without checking the encoding.
pub(super) fn payloads<const N: usize>(message: &[u8], numbers: [u32; N]) -> [Option<&[u8]>; N] {
    let mut payloads = [None; N];
    for field in raw_fields(message) {
        let Ok(field) = field else { break };
        if let Some(position) = numbers.iter().position(|number| *number == field.number) {
            payloads[position] = field.payload;
        }
    }
    payloads
}
