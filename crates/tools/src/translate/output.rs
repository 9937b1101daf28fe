//! Builds the TOML text, with comments.

use rs_registry_support::input::printable;

#[derive(Debug, Default)]
pub(crate) struct Output {
    pub toml: String,
    /// What the operator still has to do. Each item is also a `TODO` comment in the text.
    pub todos: Vec<String>,
}

impl Output {
    pub(super) fn setting(&mut self, key: &str, value: impl Into<toml::Value>) {
        self.line(&format!("{key} = {}", value.into()));
    }

    /// A line break in a file name must not end the comment.
    pub(super) fn comment(&mut self, text: &str) {
        self.line(&format!("# {}", printable(text)));
    }

    /// Names the Spring keys that the next setting comes from.
    pub(super) fn origin<'a>(&mut self, keys: impl IntoIterator<Item = &'a String>) {
        let keys: Vec<&str> = keys.into_iter().map(String::as_str).collect();
        if !keys.is_empty() {
            self.comment(&format!("From {}", keys.join(", ")));
        }
    }

    pub(super) fn todo(&mut self, text: &str) {
        self.comment(&format!("TODO: {text}"));
        self.todos.push(printable(text));
    }

    pub(super) fn array_table(&mut self, name: &str) {
        self.line(&format!("[[{name}]]"));
    }

    pub(super) fn blank_line(&mut self) {
        if !self.toml.ends_with("\n\n") {
            self.line("");
        }
    }

    pub(super) fn append(&mut self, other: Self) {
        self.toml.push_str(&other.toml);
        self.todos.extend(other.todos);
    }

    fn line(&mut self, line: &str) {
        self.toml.push_str(line);
        self.toml.push('\n');
    }
}
