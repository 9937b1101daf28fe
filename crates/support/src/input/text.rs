//! Decodes text files saved by editors, PowerShell and spreadsheets: UTF-8 or UTF-16, with or without a byte
//! order mark (BOM).

use std::borrow::Cow;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// The input is not valid text. Messages do not echo it, because it may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    #[error("line {line} has invalid UTF-8 byte 0x{byte:02X}; save the file as UTF-8")]
    Utf8 { line: usize, byte: u8 },
    #[error("the file looks like UTF-16 but is malformed; save the file as UTF-8")]
    Utf16,
}

/// Decodes UTF-8 or UTF-16 text and strips any BOM.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let unit: fn([u8; 2]) -> u16 = match bytes {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        // UTF-16 without a BOM: ASCII characters alternate with NUL bytes, which UTF-8 text never contains.
        [1..=255, 0, 1..=255, 0, ..] => u16::from_le_bytes,
        [0, 1..=255, 0, 1..=255, ..] => u16::from_be_bytes,
        _ => return utf8(bytes).map(Cow::Borrowed),
    };
    let (pairs, rest) = bytes.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().map(|pair| unit(*pair))).collect();
    let text = text.ok().filter(|_| rest.is_empty()).ok_or(NotText::Utf16)?;
    Ok(Cow::Owned(text.strip_prefix(BYTE_ORDER_MARK).map(str::to_owned).unwrap_or(text)))
}

fn utf8(bytes: &[u8]) -> Result<&str, NotText> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let (good, bad) = bytes.split_at(error.valid_up_to());
        let line = 1 + good.iter().filter(|byte| **byte == b'\n').count();
        NotText::Utf8 { line, byte: bad.first().copied().unwrap_or_default() }
    })?;
    Ok(text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text))
}

/// Strips surrounding whitespace and quotes. Env files written on Windows leave a carriage return on each
/// value, and Docker's `--env-file` passes quotes through verbatim.
pub fn unquoted(value: &str) -> &str {
    let value = value.trim();
    let inner = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    inner('"').or_else(|| inner('\'')).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn text_is_decoded_from_each_encoding() {
        let text = "name = \"Zoë\"\r\n";
        let marked = format!("{BYTE_ORDER_MARK}{text}");
        for saved in [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(text, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&saved).as_deref(), Ok(text), "{saved:?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn the_error_has_the_line_and_not_the_text() {
        let error = decode(b"a = 1\nb = \"Zo\xeb\"\n").unwrap_err();
        assert_eq!(error, NotText::Utf8 { line: 2, byte: 0xeb });
        assert!(!error.to_string().contains("Zo"), "{error}");
        let cut_off = &utf16("\u{feff}ab", u16::to_le_bytes)[..5];
        assert_eq!(decode(cut_off), Err(NotText::Utf16));
    }

    #[test]
    fn spaces_and_quotes_around_a_value_are_removed() {
        for written in ["data", "data\r", " data ", "\"data\"", "'data'\r\n"] {
            assert_eq!(unquoted(written), "data", "{written:?}");
        }
        for kept in ["", "\"", "it's", "\"a\" and b"] {
            assert_eq!(unquoted(kept), kept);
        }
        assert_eq!(unquoted("\"\""), "");
    }
}
