//! Parses TOML files. Errors include the line number and suggest a fix for common mistakes.
//!
//! Errors quote no text from the file except keys of its [`TomlLayout`]. Anything else may be a secret: in a
//! corrupt or wrong file, even a key can be part of a password.

use std::borrow::Cow;

use serde::de::value::{Error as WordError, StringDeserializer};
use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error as _, IntoDeserializer};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::text::{TextEncodingError, decode};

/// An error in a TOML file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct TomlError {
    pub line: usize,
    pub problem: String,
}

/// The text of a syntactically valid TOML file.
#[derive(Debug)]
pub struct TomlFile<'f>(Cow<'f, str>);

/// The expected structure of a file.
#[derive(Debug, Clone, Copy)]
pub struct TomlLayout<'k> {
    /// Top-level keys, which must precede all tables.
    pub keys: &'k [&'k str],
    /// Arrays of tables, written as `[[name]]`.
    pub table_arrays: &'k [&'k str],
}

impl TomlLayout<'_> {
    fn is_known(&self, key: &str) -> bool {
        self.keys.contains(&key) || self.table_arrays.contains(&key)
    }
}

impl<'f> TomlFile<'f> {
    /// Decodes a file and checks its syntax and layout.
    pub fn read(contents: &'f [u8], layout: TomlLayout) -> Result<Self, TomlError> {
        let text = decode(contents).map_err(|cause| encoding_error(contents, cause, layout))?;
        let file = Self(text);
        file.check(layout)?;
        Ok(file)
    }

    /// Deserializes the file.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, TomlError> {
        toml::from_str(&self.0).map_err(|error| self.error(&error))
    }

    fn check(&self, layout: TomlLayout) -> Result<(), TomlError> {
        let table = DeTable::parse(&self.0).map_err(|error| {
            let TomlError { line, problem } = self.error(&error);
            let raw = self.0.lines().nth(line - 1).unwrap_or_default();
            let problem = missing_quotes_hint(raw, layout)
                .unwrap_or_else(|| format!("invalid TOML: {problem}{}", lookalike_hint(raw)));
            TomlError { line, problem }
        })?;
        table.get_ref().iter().try_for_each(|(name, value)| self.check_table(name, value, layout))
    }

    fn check_table(
        &self,
        name: &Spanned<Cow<'_, str>>,
        value: &Spanned<DeValue<'_>>,
        layout: TomlLayout,
    ) -> Result<(), TomlError> {
        let error_at =
            |span: std::ops::Range<usize>, problem| Err(TomlError { line: self.line(span.start), problem });
        let name_text = name.get_ref();
        let tables: Vec<&DeTable> = match value.get_ref() {
            DeValue::Table(_) if layout.table_arrays.contains(&&**name_text) => {
                let problem =
                    format!("[{name_text}] is an array of tables; write [[{name_text}]] before each entry");
                return error_at(name.span(), problem);
            }
            DeValue::Table(table) => vec![table],
            DeValue::Array(array) => array.iter().filter_map(|value| value.get_ref().as_table()).collect(),
            _ => return Ok(()),
        };
        let mut keys = tables.iter().flat_map(|table| table.keys());
        let Some(key) = keys.find(|key| layout.keys.contains(&&**key.get_ref())) else {
            return Ok(());
        };
        let key_text = key.get_ref();
        let table = if layout.is_known(name_text) { format!("[{name_text}]") } else { "a table".to_owned() };
        let problem = format!(
            "{key_text} is a top-level key but appears under {table}; move it above the first table header"
        );
        error_at(key.span(), problem)
    }

    fn error(&self, error: &toml::de::Error) -> TomlError {
        let offset = error.span().map_or(0, |span| span.start);
        let problem = without_input(error.message()).split_whitespace().collect::<Vec<_>>().join(" ");
        TomlError { line: self.line(offset), problem }
    }

    /// The line of a top-level key.
    pub fn line_of_key(&self, key: &str) -> Option<usize> {
        let table = DeTable::parse(&self.0).ok()?;
        let key = table.get_ref().keys().find(|other| other.get_ref() == key)?;
        Some(self.line(key.span().start))
    }

    /// Converts a byte offset, such as the start of a [`Spanned`] value, to a 1-based line number.
    pub fn line(&self, offset: usize) -> usize {
        1 + self.0.bytes().take(offset).filter(|byte| *byte == b'\n').count()
    }
}

/// Removes the offending key or value from one of serde's standard error messages.
pub fn without_input(message: &str) -> Cow<'_, str> {
    const QUOTING_ERRORS: [&str; 4] = ["unknown field", "unknown variant", "invalid type", "invalid value"];
    let Some(problem) = QUOTING_ERRORS.into_iter().find(|problem| message.starts_with(problem)) else {
        return message.into();
    };
    match message.rsplit_once(", expected ") {
        Some((_, expected)) => format!("{problem}, expected {expected}").into(),
        None => problem.into(),
    }
}

/// Suggests quoting the value if that alone would fix the line. The value is not echoed, because it may be a
/// password.
fn missing_quotes_hint(line: &str, layout: TomlLayout) -> Option<String> {
    // Trimming would also remove a no-break space, which is then the real mistake.
    let code = line.split(" #").next().filter(|code| lookalike_hint(code).is_empty())?;
    let (key, value) = code.split_once('=')?;
    let key = key.trim();
    let value = value.trim();
    if value.is_empty() || value.contains(['"', '\'']) {
        return None;
    }
    let is_toml = |text: &str| DeTable::parse(text).is_ok();
    if is_toml(line) || !is_toml(&format!("{key} = '{value}'")) {
        return None;
    }
    let (key, example) = if layout.is_known(key) { (key, key) } else { ("this key", "KEY") };
    match value.strip_prefix(['[', '{']) {
        None => Some(format!("the value of {key} needs quotes: {example} = \"…\"")),
        Some(list) if list.ends_with([']', '}']) => {
            Some(format!("each string in the list of {key} needs quotes: \"…\""))
        }
        // The list continues on the following lines.
        Some(_) => None,
    }
}

/// Points out a typographic quote or non-ASCII space, typically pasted from a document or web page.
fn lookalike_hint(line: &str) -> String {
    let is_lookalike = |c: &char| "“”„‘’«»".contains(*c) || (c.is_whitespace() && !c.is_ascii());
    let lookalike = line.chars().find(is_lookalike);
    lookalike
        .map(|lookalike| {
            format!(
                "; replace the lookalike character U+{:04X} with its ASCII equivalent",
                u32::from(lookalike)
            )
        })
        .unwrap_or_default()
}

/// Describes an encoding error. Names the line's key but not its value, which may be a password.
fn encoding_error(contents: &[u8], cause: TextEncodingError, layout: TomlLayout) -> TomlError {
    let line = cause.line;
    let raw = contents.split(|byte| *byte == b'\n').nth(line - 1).unwrap_or_default();
    let key = raw.split(|byte| *byte == b'=').next().unwrap_or_default().trim_ascii();
    let key = str::from_utf8(key).ok().filter(|key| layout.is_known(key));
    let subject = key.map_or_else(|| "the line".to_owned(), |key| format!("the value of {key}"));
    TomlError { line, problem: format!("{subject} is not valid UTF-8; save the file as UTF-8") }
}

/// Deserializes a lowercase enum variant case-insensitively. For use with `#[serde(deserialize_with)]`.
pub fn word<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    let raw = String::deserialize(deserializer)?.trim().to_ascii_lowercase();
    let word: StringDeserializer<WordError> = raw.into_deserializer();
    T::deserialize(word).map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    const LAYOUT: TomlLayout = TomlLayout { keys: &["level", "size"], table_arrays: &["user"] };

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum Level {
        Low,
        High,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    struct Sample {
        #[serde(deserialize_with = "word")]
        level: Level,
    }

    fn error(text: &[u8]) -> String {
        let read = TomlFile::read(text, LAYOUT).and_then(|file| file.parse::<Sample>());
        read.unwrap_err().to_string()
    }

    #[test]
    fn enum_values_are_case_insensitive() {
        let file = TomlFile::read(b"\xef\xbb\xbflevel = \"High\"\r\n", LAYOUT).unwrap();
        assert_eq!(file.parse(), Ok(Sample { level: Level::High }));
        let unknown = error(b"\nlevel = \"loud\"\n");
        assert!(unknown.starts_with("line 2: unknown variant, expected `low` or `high`"), "{unknown}");
    }

    #[test]
    fn layout_errors_suggest_a_fix() {
        let misplaced = error(b"level = \"low\"\n[members]\n1 = \"a\"\nsize = 3\n");
        assert!(
            misplaced.starts_with("line 4: size is a top-level key but appears under a table"),
            "{misplaced}"
        );
        let misplaced = error(b"level = \"low\"\n[[user]]\nname = \"a\"\n[[user]]\nsize = 3\n");
        assert!(
            misplaced.starts_with("line 5: size is a top-level key but appears under [user]"),
            "{misplaced}"
        );
        let single = error(b"level = \"low\"\n[user]\nname = \"a\"\n");
        assert!(single.starts_with("line 2: [user] is an array of tables; write [[user]]"), "{single}");
    }

    #[test]
    fn unquoted_string_error_names_the_key() {
        for value in ["127.0.0.1:8761", "low", "/var/lib # the disk", "5s", "a,b"] {
            let error = error(format!("size = 1\nlevel = {value}\n").as_bytes());
            assert_eq!(error, "line 2: the value of level needs quotes: level = \"…\"", "{value}");
        }
        for list in ["[1=a:1, 2=b:1]", "{1=a:1}", "[low]"] {
            let error = error(format!("level = {list}\n").as_bytes());
            assert!(error.starts_with("line 1: each string in the list of level needs quotes"), "{error}");
        }
        for other in ["level = \n", "level = \"low\n", "level low\n", "le vel = low\n", "level = [\n"] {
            let error = error(other.as_bytes());
            assert!(error.starts_with("line 1: invalid TOML: "), "{other}: {error}");
        }
    }

    #[test]
    fn reports_typographic_quotes_and_spaces() {
        for (text, character) in [
            ("\nlevel = “low”\n", "U+201C"),
            ("\nlevel\u{a0}= \"low\"\n", "U+00A0"),
            ("\n\u{a0}size = 1\n", "U+00A0"),
            ("\nsize =\u{a0}1\n", "U+00A0"),
            ("\nsize = 1\u{a0}\n", "U+00A0"),
        ] {
            let error = error(text.as_bytes());
            assert!(error.starts_with("line 2: invalid TOML") && error.contains(character), "{error}");
        }
        let plain = error(b"level = low\n");
        assert!(!plain.contains("U+"), "{plain}");
    }

    #[test]
    fn errors_quote_only_known_keys() {
        let files: [&[u8]; 6] = [
            b"hunter2==",
            b"hunter2=[a]",
            b"hunter2=\xff",
            b"[hunter2]\nsize = 1",
            b"level = \"hunter2\"",
            b"level = \"a, expected hunter2\"",
        ];
        for file in files {
            let error = error(file);
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn encoding_error_names_the_key() {
        let error = error(b"size = 1\nlevel = \"Zo\xeb\"\n");
        assert!(error.starts_with("line 2: the value of level is not valid UTF-8"), "{error}");
    }
}
