//! Flattens YAML documents to dotted keys, resolving aliases and merge keys.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use granit_parser::{ErrorKind, Event, Parser, ScalarStyle, ScanError, StrInput};

use super::environment::{Document, SyntaxError};

/// Includes the levels that aliases add.
const MAX_DEPTH: usize = 64;
/// Bounds the keys and values of one file after alias expansion, which can otherwise grow exponentially.
const MAX_EXPANDED_BYTES: usize = 16 * 1024 * 1024;
/// Replaces `@` during parsing. Files in a source tree contain Maven tokens such as `@project.version@`, but YAML
/// forbids `@` at the start of a plain scalar.
const AT_SIGN_SUBSTITUTE: &str = "\u{e000}";

struct Node {
    line: usize,
    height: usize,
    content: Content,
}

enum Content {
    Scalar(String),
    Sequence(Vec<Rc<Node>>),
    Mapping(Vec<Entry>),
}

type Entry = (Rc<str>, Rc<Node>);

pub(crate) fn parse(text: &str) -> Result<Vec<Document>, SyntaxError> {
    let text = text.replace('@', AT_SIGN_SUBSTITUTE);
    let mut reader = Reader {
        events: Parser::new_from_str(&text),
        anchors: HashMap::new(),
        line: 1,
        remaining_bytes: MAX_EXPANDED_BYTES,
    };
    let mut documents = Vec::new();
    while let Some(event) = reader.next_event()? {
        if matches!(event, Event::DocumentStart { .. }) {
            documents.push(reader.document()?);
        }
    }
    Ok(documents)
}

struct Reader<'a> {
    events: Parser<'a, StrInput<'a>>,
    anchors: HashMap<usize, Rc<Node>>,
    line: usize,
    remaining_bytes: usize,
}

impl<'a> Reader<'a> {
    fn next_event(&mut self) -> Result<Option<Event<'a>>, SyntaxError> {
        let Some(next) = self.events.next() else { return Ok(None) };
        let (event, span) = next.map_err(|error| scan_error(&error))?;
        self.line = span.start.line();
        Ok(Some(event))
    }

    fn document(&mut self) -> Result<Document, SyntaxError> {
        let mut document = Document::default();
        let Some(root) = self.node(0)? else { return Ok(document) };
        match &root.content {
            Content::Mapping(_) => self.flatten("", &root, &mut document)?,
            Content::Scalar(text) if text.is_empty() => {}
            _ => {
                let reason = "expected `key: value` pairs, with a space after each colon".to_owned();
                return Err(SyntaxError { line: root.line, reason });
            }
        }
        Ok(document)
    }

    /// Reads the next node, or returns `None` at the end of the enclosing collection.
    fn node(&mut self, depth: usize) -> Result<Option<Rc<Node>>, SyntaxError> {
        self.check_depth(depth)?;
        let Some(event) = self.next_event()? else { return Ok(None) };
        let line = self.line;
        let (anchor, content) = match event {
            Event::Alias { anchor_id, .. } => {
                let node = self.anchors.get(&anchor_id).cloned();
                return node
                    .map(Some)
                    .ok_or_else(|| self.error("an alias refers to its own parent; remove it"));
            }
            Event::Scalar { value: text, style, anchor_id: anchor, .. } => {
                let is_null = matches!(style, ScalarStyle::Plain { .. })
                    && matches!(&*text, "~" | "null" | "Null" | "NULL");
                let text = if is_null { String::new() } else { text.replace(AT_SIGN_SUBSTITUTE, "@") };
                (anchor, Content::Scalar(text))
            }
            Event::SequenceStart { anchor_id: anchor, .. } => {
                let items = std::iter::from_fn(|| self.node(depth + 1).transpose());
                (anchor, Content::Sequence(items.collect::<Result<_, _>>()?))
            }
            Event::MappingStart { anchor_id: anchor, .. } => {
                (anchor, Content::Mapping(self.entries(depth + 1)?))
            }
            _ => return Ok(None),
        };
        let tallest_child = match &content {
            Content::Scalar(_) => None,
            Content::Sequence(items) => items.iter().map(|item| item.height).max(),
            Content::Mapping(entries) => entries.iter().map(|(_, value)| value.height).max(),
        };
        let height = tallest_child.map_or(0, |height| height + 1);
        self.check_depth(height)?;
        let node = Rc::new(Node { line, height, content });
        self.anchors.insert(anchor, Rc::clone(&node));
        Ok(Some(node))
    }

    /// A mapping's own keys take precedence over merged ones, and earlier merges over later ones.
    fn entries(&mut self, depth: usize) -> Result<Vec<Entry>, SyntaxError> {
        let (mut entries, mut merged) = (Vec::<Entry>::new(), Vec::new());
        while let Some(key) = self.node(depth)? {
            let Content::Scalar(key) = &key.content else {
                return Err(self.error("a key is not a string; if this is a template, render it first"));
            };
            let Some(value) = self.node(depth)? else { break };
            self.charge(key.len())?;
            match (key.as_str(), &value.content) {
                ("<<", Content::Sequence(mappings)) => {
                    self.charge(mappings.len())?;
                    merged.extend(mappings.iter().cloned());
                }
                ("<<", _) => merged.push(value),
                _ => entries.push((key.as_str().into(), value)),
            }
        }
        let mut keys: HashSet<Rc<str>> = entries.iter().map(|(key, _)| Rc::clone(key)).collect();
        for mapping in merged {
            let Content::Mapping(inherited) = &mapping.content else {
                return Err(self.error("`<<` must refer to a mapping"));
            };
            for entry in inherited {
                self.charge(entry.0.len() + size_of::<Entry>())?;
                if keys.insert(Rc::clone(&entry.0)) {
                    entries.push(entry.clone());
                }
            }
        }
        Ok(entries)
    }

    fn flatten(&mut self, path: &str, node: &Node, document: &mut Document) -> Result<(), SyntaxError> {
        self.line = node.line;
        self.charge(path.len() + 1)?;
        match &node.content {
            Content::Scalar(value) => {
                self.charge(value.len())?;
                document.insert(path, value, node.line);
            }
            Content::Sequence(items) if items.is_empty() => document.insert(path, "", node.line),
            Content::Sequence(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.flatten(&format!("{path}[{index}]"), item, document)?;
                }
            }
            Content::Mapping(entries) => {
                for (key, value) in entries {
                    let dot = if path.is_empty() || key.starts_with('[') { "" } else { "." };
                    self.flatten(&format!("{path}{dot}{key}"), value, document)?;
                }
            }
        }
        Ok(())
    }

    fn check_depth(&self, depth: usize) -> Result<(), SyntaxError> {
        if depth > MAX_DEPTH {
            return Err(self.error(&format!("nested more than {MAX_DEPTH} levels deep; flatten it")));
        }
        Ok(())
    }

    fn charge(&mut self, bytes: usize) -> Result<(), SyntaxError> {
        self.remaining_bytes = self.remaining_bytes.checked_sub(bytes).ok_or_else(|| {
            self.error(&format!("expands to more than {} MiB; use fewer aliases", MAX_EXPANDED_BYTES >> 20))
        })?;
        Ok(())
    }

    fn error(&self, reason: &str) -> SyntaxError {
        SyntaxError { line: self.line, reason: reason.to_owned() }
    }
}

fn scan_error(error: &ScanError) -> SyntaxError {
    let info = match error.kind() {
        // Replace this message because it quotes the input. The others quote only brackets.
        ErrorKind::UnexpectedCharacter { .. } => "unexpected character".to_owned(),
        _ => error.info(),
    };
    let column = error.marker().col() + 1;
    let reason = format!("invalid YAML at column {column}: {info}; check the indentation and quoting");
    SyntaxError { line: error.marker().line(), reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> String {
        parse(text).err().expect("an error").to_string()
    }

    #[test]
    fn flattens_every_document() {
        let text = "---\n---\na:\n  b.c: 010\n  list: [x, y]\n  maps:\n  - k: ~\n  '[z]': @maven.token@\n---\na: u:p@h\n";
        let documents = parse(text).unwrap();
        assert_eq!(documents.len(), 3);
        for (key, value) in
            [("a.b.c", "010"), ("a.list", "x,y"), ("a.maps[0].k", ""), ("a.z", "@maven.token@")]
        {
            assert_eq!(documents[1].get(key), Some(value), "{key}");
        }
        assert_eq!(documents[2].get("a"), Some("u:p@h"));
    }

    #[test]
    fn own_keys_override_merged_keys() {
        let documents =
            parse("base: &b {port: 1, host: &h x}\nserver:\n  port: 2\n  <<: *b\n  name: *h\n").unwrap();
        let values = ["server.port", "server.host", "server.name"].map(|key| documents[0].get(key));
        assert_eq!(values, [Some("2"), Some("x"), Some("x")]);
    }

    #[test]
    fn depth_and_alias_expansion_are_limited() {
        assert!(error(&format!("a: {}{}", "[".repeat(100), "]".repeat(100))).contains("64 levels"));
        let chain = |levels: usize, aliases: usize| {
            let level =
                |n: usize| format!("a{n}: &a{n} [{}]\n", vec![format!("*a{}", n - 1); aliases].join(", "));
            format!("a0: &a0 {}\n{}", "x".repeat(1000), (1..levels).map(level).collect::<String>())
        };
        assert!(error(&chain(100, 1)).contains("64 levels"));
        assert!(error(&chain(30, 2)).contains("16 MiB"));
        assert!(error("a: &a [*a]").contains("its own parent"));
    }

    #[test]
    fn errors_do_not_quote_the_input() {
        assert!(error("a: 1\npassword: %hunter2").starts_with("line 2: invalid YAML at column 11"));
        for text in ["password: %hunter2", "password: *hunter2", "password: \"hunter2", "password=hunter2"] {
            let error = error(text);
            assert!(!error.contains("hunter2") && !error.contains('%'), "{error}");
        }
    }
}
