//! Parses Java `.properties` files, with Spring's `#---` document separator.
//!
//! The `java-properties` crate is not used: it depends on `regex`, and it trims comments, which makes the separator
//! indistinguishable from an ordinary `# ---`.

use std::str::Chars;

use super::environment::{Document, SyntaxError};

const WHITESPACE: [char; 3] = [' ', '\t', '\u{c}'];

/// `text` must have LF line endings.
pub(crate) fn parse(text: &str) -> Result<Vec<Document>, SyntaxError> {
    let lines: Vec<&str> = text.lines().collect();
    let (mut documents, mut document) = (Vec::new(), Document::default());
    let mut remaining = lines.iter().enumerate();
    while let Some((index, line)) = remaining.next() {
        if is_separator(&lines, index) {
            documents.push(std::mem::take(&mut document));
        }
        let mut part = line.trim_start_matches(WHITESPACE);
        if part.is_empty() || part.starts_with(['#', '!']) {
            continue;
        }
        let mut entry = String::new();
        while part.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1 {
            entry.push_str(&part[..part.len() - 1]);
            part = remaining.next().map_or("", |(_, line)| line.trim_start_matches(WHITESPACE));
        }
        entry.push_str(part);
        let (key, value) = split_entry(&entry);
        let line = index + 1;
        let (key, value) = unescape(key).zip(unescape(value)).ok_or_else(|| SyntaxError {
            line,
            reason: r"\u must be followed by four hex digits; write a literal backslash as \\".to_owned(),
        })?;
        document.insert(&key, &value, line);
    }
    documents.push(document);
    Ok(documents)
}

/// As in Spring, a separator next to a comment with the same prefix is only a comment.
fn is_separator(lines: &[&str], index: usize) -> bool {
    let line = lines[index].trim_end();
    let is_comment = |index: usize| lines.get(index).is_some_and(|other| other.starts_with(&line[..1]));
    matches!(line, "#---" | "!---") && !index.checked_sub(1).is_some_and(is_comment) && !is_comment(index + 1)
}

/// Splits at the first unescaped `=`, `:` or whitespace.
fn split_entry(entry: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = entry.find(|c: char| {
        let is_end = !escaped && (matches!(c, '=' | ':') || WHITESPACE.contains(&c));
        escaped = !escaped && c == '\\';
        is_end
    });
    let (key, rest) = entry.split_at(end.unwrap_or(entry.len()));
    let rest = rest.trim_start_matches(WHITESPACE);
    (key, rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(WHITESPACE))
}

fn unescape(text: &str) -> Option<String> {
    // Escapes are UTF-16 code units, so a surrogate pair spans two of them.
    let mut units = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let c = match (c, if c == '\\' { chars.next() } else { None }) {
            (_, Some('u')) => {
                units.push(code_unit(&mut chars)?);
                continue;
            }
            (_, Some('t')) => '\t',
            (_, Some('n')) => '\n',
            (_, Some('r')) => '\r',
            (_, Some('f')) => '\u{c}',
            (_, Some(literal)) | (literal, None) => literal,
        };
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

fn code_unit(chars: &mut Chars<'_>) -> Option<u16> {
    let unit = (0..4).try_fold(0, |unit, _| Some(unit * 16 + chars.next()?.to_digit(16)?))?;
    u16::try_from(unit).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_java_syntax() {
        let text = "a=1\n  b : 2\nc 3\n! d=4 \\\ne=x,\\\n    y\nf=C:\\\\\ng\\:h=http\\://\\u00e9\\ud834\\udd1e\nl[0]=p\nl[1]=q";
        let documents = parse(text).unwrap();
        let expected = [
            ("a", "1"),
            ("b", "2"),
            ("c", "3"),
            ("e", "x,y"),
            ("f", "C:\\"),
            ("g:h", "http://é𝄞"),
            ("l", "p,q"),
        ];
        for (key, value) in expected {
            assert_eq!(documents[0].get(key), Some(value), "{key}");
        }
        assert_eq!(documents[0].properties.len(), expected.len());
    }

    #[test]
    fn only_an_exact_standalone_separator_starts_a_document() {
        for (between, count) in [
            ("#---", 2),
            ("!--- ", 2),
            ("#----", 1),
            ("# ---", 1),
            (" #---", 1),
            ("#---\n# title", 1),
            ("# x\n#---", 1),
        ] {
            assert_eq!(parse(&format!("a=1\n{between}\na=2")).unwrap().len(), count, "{between:?}");
        }
    }

    #[test]
    fn a_malformed_escape_reports_the_line_but_not_the_value() {
        let error = parse("a=1\npassword=hunter2\\user").err().unwrap();
        assert_eq!(error.line, 2);
        assert!(!error.reason.contains("hunter2"), "{error}");
    }
}
