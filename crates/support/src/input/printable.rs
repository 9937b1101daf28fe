//! Makes untrusted text safe to print. Control characters can drive a terminal, and bidirectional formatting characters
//! can make one name look like another.

use std::borrow::Cow;

fn is_unprintable(character: char) -> bool {
    let is_bidi_control = matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    character.is_control() || is_bidi_control || matches!(character, '\u{2028}' | '\u{2029}')
}

/// Replaces unprintable characters, including line breaks, with U+FFFD. Use it for a value within a line or table cell.
pub fn printable(text: &str) -> String {
    text.chars().map(|character| if is_unprintable(character) { '\u{fffd}' } else { character }).collect()
}

/// Escapes unprintable characters other than newline and tab as `\uXXXX`. Use it for complete output: serialized JSON
/// keeps its value, because these characters can only occur in its strings.
pub fn escape_unprintable(text: &str) -> Cow<'_, str> {
    let needs_escape = |character| is_unprintable(character) && !matches!(character, '\n' | '\t');
    if !text.contains(needs_escape) {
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
    fn only_complete_output_keeps_its_layout() {
        assert_eq!(printable("a\n\tb"), "a\u{fffd}\u{fffd}b");
        assert_eq!(escape_unprintable("a\n\tb"), "a\n\tb");
    }

    #[test]
    fn other_scripts_are_unchanged() {
        let text = "zażółć 注文 שלום 🚀";
        assert_eq!(printable(text), text);
        assert_eq!(escape_unprintable(text), text);
    }
}
