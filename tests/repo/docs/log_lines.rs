//! Checks that every warning and error of the server explains itself, or is in `docs/reference/log-messages.md`.

use std::fs;
use std::path::Path;

use proc_macro2::{Delimiter, TokenStream, TokenTree};

const PAGE: &str = include_str!("../../../docs/reference/log-messages.md");
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
const SOURCES: [&str; 4] = ["src", "crates/core/src", "crates/support/src", "crates/client-cli/src"];
/// Stands in for the variable parts of a log message.
const WILDCARD: char = '…';
/// The first words of the messages that state their own fix or need none, and that the page therefore omits.
const SELF_EXPLANATORY: &[&str] = &[
    "Raft did not shut down cleanly",
    "[[certificate]] in the auth file has no effect",
    "after a disk loss, this node …",
    "auth file has no users or tokens",
    "cannot restrict access to the data directory",
    "cannot transfer leadership",
    "client certificate failed the TLS handshake",
    "client certificate is a trusted CA",
    "client is misconfigured",
    "client sent HTTP to an HTTPS port",
    "client sent HTTPS to an HTTP port",
    "connection limit almost reached",
    "dashboard sign-in failed",
    "duplicate node ID …",
    "failed to accept …",
    "failed to decode append request",
    "failed to quarantine the state",
    "failed to raise the soft open file limit",
    "failed to reload …",
    "failed to remove …",
    "identity rejected",
    "initial_cluster lists nodes that are not members",
    "join request rejected",
    "log time is ahead of the wall clock",
    "no leader: …",
    "node withdrew from the cluster",
    "node … cannot auto-join the cluster yet",
    "open file limit is …",
    "peer_addr … resolves to …",
    "rejected peer request addressed to another node",
    "state differs from a peer's",
    "the environment variable … has no effect",
    "the founders list different members",
    "the successor did not take over in time",
    "this node began to bootstrap with the members",
    "this node is empty and is waiting for",
    "this node is empty and may only join a cluster",
    "this node is empty, and node …",
    "this node is unreachable at its membership address …",
    "two processes share an instance ID",
    "two voters tolerate no failure",
    "webhook returned 410 Gone",
    "xDS stream limit reached",
];

/// The string literals in the source, with each format placeholder replaced by [`WILDCARD`].
#[derive(Default)]
struct SourceLiterals {
    /// Messages of `warn!` and `error!`, each with its file.
    logged: Vec<(String, String)>,
    all: Vec<String>,
}

impl SourceLiterals {
    fn read(&mut self, path: &Path) {
        if path.file_stem().is_some_and(|name| name == "tests") {
            return;
        }
        if path.is_dir() {
            let entries = fs::read_dir(path).expect("read source directory");
            entries.for_each(|entry| self.read(&entry.expect("directory entry").path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(path).expect("read source file");
            let tokens: TokenStream =
                source.parse().unwrap_or_else(|error| panic!("{}: {error}", path.display()));
            self.collect(tokens, path);
        }
    }

    fn collect(&mut self, tokens: TokenStream, path: &Path) {
        let tokens: Vec<TokenTree> = tokens.into_iter().collect();
        let mut rest = tokens.as_slice();
        while let Some((token, after)) = rest.split_first() {
            rest = after;
            match (token, after) {
                (TokenTree::Punct(hash), [TokenTree::Group(attribute), item @ ..])
                    if hash.as_char() == '#' =>
                {
                    let attribute = attribute.stream().to_string();
                    if attribute.starts_with("doc") {
                        rest = item;
                    } else if attribute.replace(' ', "") == "cfg(test)" {
                        rest = skip_item(item);
                    }
                }
                (TokenTree::Ident(name), [TokenTree::Punct(punct), TokenTree::Group(arguments), ..])
                    if punct.as_char() == '!' && (name == "warn" || name == "error") =>
                {
                    let text = message(arguments.stream());
                    let text = text.unwrap_or_else(|| panic!("{name}! has no message in {}", path.display()));
                    let file = path.strip_prefix(ROOT).unwrap_or(path).display();
                    // Operators filter by target, so it must start with `rs_registry::` in every crate.
                    let has_target = arguments.stream().to_string().starts_with("target : \"rs_registry::");
                    assert!(
                        has_target || !path.starts_with(Path::new(ROOT).join("crates")),
                        "{file}: {text}"
                    );
                    self.logged.push((text, file.to_string()));
                }
                (TokenTree::Group(group), _) => self.collect(group.stream(), path),
                _ => self.all.extend(text(token)),
            }
        }
    }
}

/// Skips one item, which ends with a brace group or a semicolon, and returns the remaining tokens.
fn skip_item(tokens: &[TokenTree]) -> &[TokenTree] {
    let is_end = |token: &TokenTree| match token {
        TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
        TokenTree::Punct(punct) => punct.as_char() == ';',
        _ => false,
    };
    tokens.iter().position(is_end).map_or(&[], |end| &tokens[end + 1..])
}

/// Finds the message in a logging macro's arguments: the first literal that is not a field value.
fn message(arguments: TokenStream) -> Option<String> {
    let arguments: Vec<TokenTree> = arguments.into_iter().collect();
    let mut arguments =
        arguments.split(|token| matches!(token, TokenTree::Punct(punct) if punct.as_char() == ','));
    arguments.find_map(|argument| argument.first().and_then(text))
}

/// Returns the value of a string literal, with each format placeholder replaced by [`WILDCARD`].
fn text(token: &TokenTree) -> Option<String> {
    let TokenTree::Literal(literal) = token else {
        return None;
    };
    let literal = literal.to_string();
    let mut inner = literal.strip_prefix('"')?.strip_suffix('"')?.chars().peekable();
    let mut text = String::new();
    while let Some(character) = inner.next() {
        match character {
            '\\' => match inner.next()? {
                '\n' => while inner.next_if(|next| next.is_whitespace()).is_some() {},
                escaped => text.push(escaped),
            },
            '{' => {
                while inner.next()? != '}' {}
                text.push(WILDCARD);
            }
            plain => text.push(plain),
        }
    }
    Some(text)
}

/// Whether a table row describes this message. A row may quote only a prefix.
fn row_matches(row: &str, text: &str) -> bool {
    let prefix = row.trim_end_matches([WILDCARD, ' ']);
    text.strip_prefix(prefix).is_some_and(|rest| !rest.starts_with(char::is_alphanumeric))
}

#[test]
fn every_warning_and_error_is_documented() {
    let cells = PAGE.lines().filter_map(|line| line.strip_prefix("| ")?.split_once(" |"));
    let mut rows: Vec<&str> = cells.flat_map(|(cell, _)| cell.split('`').skip(1).step_by(2)).collect();
    rows.extend(SELF_EXPLANATORY);

    let mut literals = SourceLiterals::default();
    SOURCES.iter().for_each(|source| literals.read(&Path::new(ROOT).join(source)));
    assert!(literals.logged.len() > 40, "only {} lines were found", literals.logged.len());

    // A message such as "{reason}" is built elsewhere, so its text cannot be checked here.
    let checkable = literals.logged.iter().filter(|(text, _)| text.chars().any(char::is_alphabetic));
    let missing = checkable.filter(|(text, _)| !rows.iter().any(|row| row_matches(row, text)));
    let missing = missing.map(|(text, file)| format!("add `{text}`, from {file}"));
    let stale = rows.iter().filter(|row| !literals.all.iter().any(|text| row_matches(row, text)));
    let stale = stale.map(|row| format!("remove `{row}`"));
    let changes: Vec<String> = missing.chain(stale).collect();
    assert!(
        changes.is_empty(),
        "update SELF_EXPLANATORY or the tables in docs/reference/log-messages.md:\n{}",
        changes.join("\n")
    );
}
