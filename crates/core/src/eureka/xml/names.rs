//! Encodes metadata keys as element names, as XStream does: `_` becomes `__`, `$` becomes `_-`, and a
//! character that is illegal in an XML name becomes `_.` plus four hex digits per UTF-16 code unit.
//!
//! We escape more than XStream does: the colon, which would introduce a namespace prefix, and letters that
//! some parsers reject in names. One such name would fail the whole document and leave the client without a
//! registry. XStream still decodes these escapes correctly.

use std::borrow::Cow;

use crate::registry::Metadata;

/// Maximum element name length. This is the default limit of Java's parsers (`jdk.xml.maxXMLNameLimit`),
/// which reject the whole document if it is exceeded.
pub const MAX_ELEMENT_NAME_CHARS: usize = 1000;

/// A metadata key is too long once encoded. Each escaped character expands to 6 or 12 characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "metadata key is {chars} characters long when encoded as an XML element name; \
     the limit is {MAX_ELEMENT_NAME_CHARS}"
)]
pub struct MetadataNameTooLong {
    pub chars: usize,
}

/// The element name for the empty key; no other key encodes to it. XStream writes `<>`, which is invalid XML.
const EMPTY_KEY_NAME: &str = "_";

/// Checks that no metadata key encodes to more than [`MAX_ELEMENT_NAME_CHARS`] characters.
pub fn check_metadata_names(metadata: &Metadata) -> Result<(), MetadataNameTooLong> {
    let lengths = metadata.iter().map(|(key, _)| encode(key).chars().count());
    match { lengths }.find(|chars| *chars > MAX_ELEMENT_NAME_CHARS) {
        Some(chars) => Err(MetadataNameTooLong { chars }),
        None => Ok(()),
    }
}

/// Encodes a key as an element name.
pub(crate) fn encode(key: &str) -> Cow<'_, str> {
    if key.is_empty() {
        return Cow::Borrowed(EMPTY_KEY_NAME);
    }
    if key.char_indices().all(|(pos, character)| is_literal(character, pos)) {
        return Cow::Borrowed(key);
    }
    let mut name = String::with_capacity(key.len() + 16);
    for (pos, character) in key.char_indices() {
        match character {
            '_' => name.push_str("__"),
            '$' => name.push_str("_-"),
            _ if is_literal(character, pos) => name.push(character),
            _ => push_utf16_escapes(character, &mut name),
        }
    }
    Cow::Owned(name)
}

/// Decodes an element name back to a key. Invalid escapes are left unchanged.
pub(crate) fn decode(name: &str) -> Cow<'_, str> {
    if !name.contains('_') {
        return Cow::Borrowed(name);
    }
    if name == EMPTY_KEY_NAME {
        return Cow::Borrowed("");
    }
    let mut units = Vec::with_capacity(name.len());
    let mut rest = name;
    while let Some(pos) = rest.find('_') {
        units.extend(rest[..pos].encode_utf16());
        let (unit, length) = decode_escape(&rest[pos..]);
        units.push(unit);
        rest = &rest[pos + length..];
    }
    units.extend(rest.encode_utf16());
    Cow::Owned(String::from_utf16_lossy(&units))
}

/// Decodes the escape at the start of `text`, which must begin with `_`. Returns the UTF-16 code unit and the
/// length of the escape in bytes.
fn decode_escape(text: &str) -> (u16, usize) {
    match text.as_bytes() {
        [_, b'_', ..] => (u16::from(b'_'), 2),
        [_, b'-', ..] => (u16::from(b'$'), 2),
        [_, b'.', digits @ ..] => match digits.first_chunk::<4>().and_then(parse_hex) {
            Some(unit) => (unit, 6),
            None => (u16::from(b'_'), 1),
        },
        _ => (u16::from(b'_'), 1),
    }
}

fn parse_hex(digits: &[u8; 4]) -> Option<u16> {
    digits.iter().try_fold(0, |number, digit| {
        let digit = char::from(*digit).to_digit(16)?;
        Some(number * 16 + digit as u16)
    })
}

/// Whether `character` needs no escaping at byte offset `pos` of a name.
fn is_literal(character: char, pos: usize) -> bool {
    is_name_start(character) || (pos > 0 && is_name_continuation(character))
}

fn push_utf16_escapes(character: char, name: &mut String) {
    for unit in character.encode_utf16(&mut [0; 2]) {
        name.push_str("_.");
        for shift in [12, 8, 4, 0] {
            name.extend(char::from_digit(u32::from(*unit >> shift) & 0xf, 16));
        }
    }
}

/// Whether `character` is a letter of a common script that every edition of XML 1.0 allows at the start of a
/// name. expat (Python) and the Go and Java parsers only implement editions up to the fourth. `_` and `:` are
/// deliberately excluded.
fn is_name_start(character: char) -> bool {
    matches!(character,
        'A'..='Z' | 'a'..='z'
        // Latin
        | '\u{c0}'..='\u{d6}' | '\u{d8}'..='\u{f6}' | '\u{f8}'..='\u{131}' | '\u{134}'..='\u{13e}'
        | '\u{141}'..='\u{148}' | '\u{14a}'..='\u{17e}'
        // Greek
        | '\u{388}'..='\u{38a}' | '\u{38c}' | '\u{38e}'..='\u{3a1}' | '\u{3a3}'..='\u{3ce}'
        // Cyrillic
        | '\u{401}'..='\u{40c}' | '\u{40e}'..='\u{44f}' | '\u{451}'..='\u{45c}' | '\u{45e}'..='\u{481}'
        // Hebrew, Arabic
        | '\u{5d0}'..='\u{5ea}' | '\u{621}'..='\u{63a}' | '\u{641}'..='\u{64a}'
        // Hiragana, Katakana, Han, Hangul
        | '\u{3041}'..='\u{3094}' | '\u{30a1}'..='\u{30fa}' | '\u{4e00}'..='\u{9fa5}'
        | '\u{ac00}'..='\u{d7a3}')
}

/// Whether `character` is allowed in a name, but not as the first character.
fn is_name_continuation(character: char) -> bool {
    matches!(character, '-' | '.' | '0'..='9')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_encode_to_recorded_names() {
        for (key, name) in [
            ("a b", "a_.0020b"),
            ("$x", "_-x"),
            ("a/b", "a_.002fb"),
            ("a_b", "a__b"),
            ("1abc", "_.0031abc"),
            ("a<b", "a_.003cb"),
            ("my key", "my_.0020key"),
            ("9lives", "_.0039lives"),
            ("management.port", "management.port"),
            ("a-b.c9", "a-b.c9"),
            ("a:b", "a_.003ab"),
            (":", "_.003a"),
            ("xmlns:a", "xmlns_.003aa"),
            ("-x", "_.002dx"),
            ("żółć", "żółć"),
            ("キー", "キ_.30fc"),
            ("☃", "_.2603"),
            ("😀", "_.d83d_.de00"),
            ("a\u{1}\0", "a_.0001_.0000"),
            ("_", "__"),
            ("", "_"),
        ] {
            assert_eq!(encode(key), name);
            assert_eq!(decode(name), key);
        }
    }

    #[test]
    fn every_character_round_trips_at_any_position() {
        for character in ('\0'..='\u{ffff}').chain(['\u{10000}', '😀', char::MAX]) {
            for key in [character.to_string(), format!("a{character}b")] {
                assert_eq!(decode(&encode(&key)), key);
            }
        }
    }

    #[test]
    fn name_length_limit_matches_java() {
        let check =
            |key: String| check_metadata_names(&Metadata::from_pairs([("k".to_owned(), ""), (key, "")]));
        assert_eq!(check("a".repeat(1000)), Ok(()));
        assert_eq!(check("ż".repeat(1000)), Ok(()));
        assert_eq!(check("a".repeat(1001)), Err(MetadataNameTooLong { chars: 1001 }));
        assert_eq!(check(" ".repeat(166)), Ok(()));
        assert_eq!(check("😀".repeat(84)), Err(MetadataNameTooLong { chars: 1008 }));
    }

    #[test]
    fn invalid_escapes_decode_literally() {
        for name in ["a_x", "x_", "_.", "_.12", "_.12g4", "_.żó"] {
            assert_eq!(decode(name), name);
        }
        assert_eq!(decode("build_._.0041"), "build_.A");
        assert_eq!(decode("_.d83d"), "\u{fffd}");
        assert_eq!(decode("_.00E9"), "é");
        assert_eq!(decode("a:b"), "a:b");
    }
}
