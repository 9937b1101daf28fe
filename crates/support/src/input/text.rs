//! Decodes text files as editors and PowerShell save them: UTF-8, or UTF-16 with a byte order mark (BOM).
//!
//! Also makes untrusted text safe to print: control characters can drive a terminal, and bidirectional formatting
//! characters can make one name look like another.

use std::borrow::Cow;

use encoding_rs::UTF_8;

/// The input is not valid text. The message does not echo it, because it may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not valid UTF-8; save the file as UTF-8")]
pub struct TextEncodingError {
    pub line: usize,
}

/// Decodes text and strips any BOM. Rejects NUL, which would let UTF-16 without a BOM pass as UTF-8.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextEncodingError> {
    let (text, _, had_errors) = UTF_8.decode(bytes);
    let is_invalid =
        |character| character == '\0' || (had_errors && character == char::REPLACEMENT_CHARACTER);
    match text.lines().position(|line| line.contains(is_invalid)) {
        Some(index) => Err(TextEncodingError { line: index + 1 }),
        None => Ok(text),
    }
}

/// Like [`decode`], for a file whose comments may have any encoding. Invalid bytes become U+FFFD.
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// Strips surrounding whitespace and quotes. Env files written on Windows leave a carriage return on each
/// value, and Docker's `--env-file` passes quotes through verbatim.
pub fn unquoted(value: &str) -> &str {
    let value = value.trim();
    let inner = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    inner('"').or_else(|| inner('\'')).unwrap_or(value)
}

fn is_unprintable(character: char) -> bool {
    let is_bidi_control = matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    character.is_control() || is_bidi_control || matches!(character, '\u{2028}' | '\u{2029}')
}

/// A quick test that nearly all text passes. A fold without short-circuiting is auto-vectorized.
fn is_ascii_where(text: &str, is_allowed: impl Fn(u8) -> bool) -> bool {
    text.bytes().fold(true, |all, byte| all & is_allowed(byte))
}

/// Replaces unprintable characters, including line breaks, with U+FFFD. Use it for a value within a line or table cell.
pub fn printable(text: &str) -> String {
    if is_ascii_where(text, |byte| matches!(byte, b' '..=b'~')) {
        return text.to_owned();
    }
    text.chars().map(|character| if is_unprintable(character) { '\u{fffd}' } else { character }).collect()
}

/// Escapes unprintable characters other than newline and tab as `\uXXXX`. Use it for complete output: serialized JSON
/// keeps its value, because these characters can only occur in its strings.
pub fn escape_unprintable(text: &str) -> Cow<'_, str> {
    let needs_escape = |character| is_unprintable(character) && !matches!(character, '\n' | '\t');
    if is_ascii_where(text, |byte| matches!(byte, b' '..=b'~' | b'\n' | b'\t'))
        || !text.contains(needs_escape)
    {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if needs_escape(character) {
            escaped.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn decodes_each_supported_encoding() {
        let text = "name = \"Zoë\"\r\n";
        let with_bom = format!("\u{feff}{text}");
        for saved in [
            text.as_bytes().to_vec(),
            with_bom.as_bytes().to_vec(),
            utf16(&with_bom, u16::to_le_bytes),
            utf16(&with_bom, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&saved).as_deref(), Ok(text), "{saved:?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn error_reports_line_without_content() {
        let error = decode(b"a = 1\nb = \"Zo\xeb\"\n").unwrap_err();
        assert_eq!(error, TextEncodingError { line: 2 });
        assert!(!error.to_string().contains("Zo"), "{error}");
        let truncated = &utf16("\u{feff}ab", u16::to_le_bytes)[..5];
        let gbk = b"\xb6\xa9\xb5\xa5";
        for bytes in [truncated, gbk, &utf16("ab", u16::to_le_bytes), &utf16("ab", u16::to_be_bytes)] {
            assert_eq!(decode(bytes), Err(TextEncodingError { line: 1 }), "{bytes:?}");
        }
        assert_eq!(decode("\u{fffd}".as_bytes()).as_deref(), Ok("\u{fffd}"));
    }

    #[test]
    fn spaces_and_quotes_around_a_value_are_removed() {
        for input in ["data", "data\r", " data ", "\"data\"", "'data'\r\n"] {
            assert_eq!(unquoted(input), "data", "{input:?}");
        }
        for unchanged in ["", "\"", "it's", "\"a\" and b"] {
            assert_eq!(unquoted(unchanged), unchanged);
        }
        assert_eq!(unquoted("\"\""), "");
    }

    #[test]
    fn control_and_bidi_characters_are_neutralized() {
        for character in
            "\0\r\u{1b}\u{7f}\u{9b}\u{61c}\u{200f}\u{2028}\u{202a}\u{202e}\u{2066}\u{2069}".chars()
        {
            let text = format!("a{character}b");
            assert_eq!(printable(&text), "a\u{fffd}b");
            assert_eq!(escape_unprintable(&text), format!("a\\u{:04x}b", u32::from(character)));
        }
    }

    #[test]
    fn only_escape_unprintable_preserves_newlines_and_tabs() {
        assert_eq!(printable("a\n\tb"), "a\u{fffd}\u{fffd}b");
        assert_eq!(escape_unprintable("a\n\tb"), "a\n\tb");
    }

    #[test]
    fn printable_non_ascii_text_is_unchanged() {
        let text = "zażółć 注文 שלום 🚀";
        assert_eq!(printable(text), text);
        assert_eq!(escape_unprintable(text), text);
    }
}
