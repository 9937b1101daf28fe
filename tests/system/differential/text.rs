//! Encodes values for JSON, XML and paths.

use proptest::prelude::*;
use proptest::sample::select;

/// A scalar value in a document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scalar {
    Text(String),
    /// An unquoted JSON literal: a number, boolean or null. XML uses the same text.
    Literal(&'static str),
}

impl Scalar {
    pub fn json(&self) -> String {
        match self {
            Scalar::Text(text) => quoted(text),
            Scalar::Literal(literal) => (*literal).to_owned(),
        }
    }

    /// Returns the XML text, or `None` for null, which XML represents by omitting the element.
    pub fn xml(&self) -> Option<String> {
        match self {
            Scalar::Text(text) => Some(escaped(text)),
            Scalar::Literal("null") => None,
            Scalar::Literal(literal) => Some((*literal).to_owned()),
        }
    }
}

pub fn text(text: &str) -> Scalar {
    Scalar::Text(text.to_owned())
}

/// Encodes `text` as a JSON string.
pub fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Escapes text for XML. Illegal characters become character references or are left unchanged.
fn escaped(text: &str) -> String {
    quick_xml::escape::escape(text).replace('\u{1}', "&#x1;")
}

/// Encodes a metadata key as an XML element name, as XStream does.
pub fn element_name(key: &str) -> String {
    let mut name = String::new();
    for character in key.chars() {
        match character {
            '_' => name.push_str("__"),
            '$' => name.push_str("_-"),
            'a'..='z' | 'A'..='Z' => name.push(character),
            '0'..='9' | '-' | '.' if !name.is_empty() => name.push(character),
            _ => {
                let units = character.encode_utf16(&mut [0; 2]).to_vec();
                name.extend(units.into_iter().map(|unit| format!("_.{unit:04x}")));
            }
        }
    }
    name
}

/// Percent-encodes a path segment or query component.
pub fn encode(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}

/// Generates valid statuses.
pub fn statuses() -> impl Strategy<Value = &'static str> {
    prop_oneof![
        4 => Just("UP"),
        3 => Just("OUT_OF_SERVICE"),
        3 => Just("DOWN"),
        2 => Just("STARTING"),
        1 => Just("UNKNOWN"),
    ]
}

/// Generates [`statuses`] and, occasionally, invalid values.
pub fn status_values() -> impl Strategy<Value = &'static str> {
    prop_oneof![12 => statuses(), 1 => select(vec!["FOO", ""])]
}

/// Generates arbitrary field values that a client might send.
pub fn texts() -> impl Strategy<Value = Scalar> {
    let odd =
        vec!["", " x ", "żółw ☃ 𝄞", "<a & \"b\">'", "tab\tand\nline", "\u{1}", "\u{ffff}", "na", "unknown"];
    prop_oneof![
        6 => select(vec!["x", "http://host.local:8080/?a=1&b=2", "Group-ß"]).prop_map(text),
        3 => select(odd).prop_map(text),
        1 => select(vec!["null", "5", "1.50", "1e3", "true", "false"]).prop_map(Scalar::Literal),
    ]
}
