//! Writes XStream-style XML: two-space indentation or a single line, with no XML declaration.

use std::io::Write;

/// Appends elements to a buffer.
pub(crate) struct XmlWriter<'o> {
    out: &'o mut Vec<u8>,
    /// Depth of the next element; `None` to write everything on one line.
    level: Option<usize>,
}

impl<'o> XmlWriter<'o> {
    /// Creates a writer that indents its output, starting at `level`.
    pub(crate) fn indented(out: &'o mut Vec<u8>, level: usize) -> Self {
        Self { out, level: Some(level) }
    }

    pub(crate) fn single_line(out: &'o mut Vec<u8>) -> Self {
        Self { out, level: None }
    }

    /// Opens a container element. `attributes` must be empty or start with a space.
    pub(crate) fn open(&mut self, name: &str, attributes: &str) {
        self.start_line();
        self.tag(&[b"<", name.as_bytes(), attributes.as_bytes(), b">"]);
        self.end_line();
        self.level = self.level.map(|level| level + 1);
    }

    pub(crate) fn close(&mut self, name: &str) {
        self.level = self.level.map(|level| level.saturating_sub(1));
        self.start_line();
        self.tag(&[b"</", name.as_bytes(), b">"]);
        self.end_line();
    }

    /// Writes an empty element as `<name/>`.
    pub(crate) fn empty(&mut self, name: &str, attributes: &str) {
        self.start_line();
        self.tag(&[b"<", name.as_bytes(), attributes.as_bytes(), b"/>"]);
        self.end_line();
    }

    pub(crate) fn text(&mut self, name: &str, text: &str) {
        self.text_with(name, "", text);
    }

    pub(crate) fn optional_text(&mut self, name: &str, text: Option<&str>) {
        if let Some(text) = text {
            self.text(name, text);
        }
    }

    pub(crate) fn number(&mut self, name: &str, number: i64) {
        self.number_with(name, "", number);
    }

    pub(crate) fn number_with(&mut self, name: &str, attributes: &str, number: i64) {
        self.start_line();
        self.tag(&[b"<", name.as_bytes(), attributes.as_bytes(), b">"]);
        write!(self.out, "{number}").expect("writing to a Vec cannot fail");
        self.tag(&[b"</", name.as_bytes(), b">"]);
        self.end_line();
    }

    fn text_with(&mut self, name: &str, attributes: &str, text: &str) {
        self.start_line();
        self.tag(&[b"<", name.as_bytes(), attributes.as_bytes(), b">"]);
        escape(text, self.out);
        self.tag(&[b"</", name.as_bytes(), b">"]);
        self.end_line();
    }

    fn tag(&mut self, parts: &[&[u8]]) {
        for part in parts {
            self.out.extend_from_slice(part);
        }
    }

    fn start_line(&mut self) {
        for _ in 0..self.level.unwrap_or(0) {
            self.out.extend_from_slice(b"  ");
        }
    }

    fn end_line(&mut self) {
        if self.level.is_some() {
            self.out.push(b'\n');
        }
    }
}

/// Appends `text`, escaped as XStream does, except that characters illegal in XML become U+FFFD. XStream
/// emits character references for those, which makes most parsers reject the whole document.
pub(crate) fn escape(text: &str, out: &mut Vec<u8>) {
    // Fast path for almost all strings: a fold without short-circuiting is auto-vectorized.
    if !text.bytes().fold(false, |found, byte| found | may_need_escape(byte)) {
        return out.extend_from_slice(text.as_bytes());
    }
    let mut unwritten_start = 0;
    for (pos, character) in text.char_indices() {
        let replacement = match character {
            '&' => "&amp;",
            '<' => "&lt;",
            '>' => "&gt;",
            '"' => "&quot;",
            '\'' => "&apos;",
            '\r' => "&#xd;",
            '\t' | '\n' => continue,
            '\0'..='\u{1f}' | '\u{fffe}' | '\u{ffff}' => "\u{fffd}",
            '\u{7f}'..='\u{9f}' => "",
            _ => continue,
        };
        out.extend_from_slice(&text.as_bytes()[unwritten_start..pos]);
        unwritten_start = pos + character.len_utf8();
        if replacement.is_empty() {
            write!(out, "&#x{:x};", u32::from(character)).expect("writing to a Vec cannot fail");
        } else {
            out.extend_from_slice(replacement.as_bytes());
        }
    }
    out.extend_from_slice(&text.as_bytes()[unwritten_start..]);
}

/// Whether `byte` could be part of a character that needs escaping.
fn may_need_escape(byte: u8) -> bool {
    byte < b' ' || matches!(byte, b'&' | b'<' | b'>' | b'"' | b'\'' | 0x7f) || !byte.is_ascii()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn escaped(text: &str) -> String {
        let mut out = Vec::new();
        escape(text, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn escaping_matches_xstream() {
        assert_eq!(escaped("<a & \"b\">"), "&lt;a &amp; &quot;b&quot;&gt;");
        assert_eq!(escaped("it's\r\n\tso"), "it&apos;s&#xd;\n\tso");
        assert_eq!(escaped("żółć ☃ 😀$_"), "żółć ☃ 😀$_");
        assert_eq!(escaped("a\u{7f}\u{85}\u{9f}\u{a0}b"), "a&#x7f;&#x85;&#x9f;\u{a0}b");
    }

    #[test]
    fn fast_path_detects_every_escapable_character() {
        let changed: String =
            ('\0'..='\u{9f}').filter(|it| escaped(&it.to_string()) != it.to_string()).collect();
        let controls = |range: std::ops::RangeInclusive<char>| range.filter(|it| !matches!(it, '\t' | '\n'));
        let expected: String =
            controls('\0'..='\u{1f}').chain("\"&'<>".chars()).chain(controls('\u{7f}'..='\u{9f}')).collect();
        assert_eq!(changed, expected);
    }

    #[test]
    fn illegal_characters_are_replaced() {
        assert_eq!(escaped("a\0\u{1}\u{1f}\u{fffe}\u{ffff}b"), "a\u{fffd}\u{fffd}\u{fffd}\u{fffd}\u{fffd}b");
    }

    #[test]
    fn writes_indented_or_single_line() {
        let write = |mut xml: XmlWriter<'_>| {
            xml.open("a", "");
            xml.text("b", "<");
            xml.number_with("c", " d=\"1\"", -5);
            xml.empty("e", " f=\"2\"");
            xml.optional_text("g", None);
            xml.close("a");
        };
        let mut out = Vec::new();
        write(XmlWriter::indented(&mut out, 1));
        let expected = "  <a>\n    <b>&lt;</b>\n    <c d=\"1\">-5</c>\n    <e f=\"2\"/>\n  </a>\n";
        assert_eq!(String::from_utf8_lossy(&out), expected);
        out.clear();
        write(XmlWriter::single_line(&mut out));
        assert_eq!(out, b"<a><b>&lt;</b><c d=\"1\">-5</c><e f=\"2\"/></a>");
    }
}
