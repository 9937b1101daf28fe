//! Checks that dependencies between top-level modules follow the diagram in `docs/architecture.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use proc_macro2::{Delimiter, TokenStream, TokenTree};

const PAGE: &str = include_str!("../../docs/architecture.md");
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const SOURCES: [&str; 4] = ["src", "crates/core/src", "crates/support/src", "crates/tools/src"];
/// The generated protobuf messages sit below the conversion code, so they count as a separate module.
const MESSAGES: &str = "encoding::message";
/// Test-only files, which may depend on anything.
const FOR_TESTS: [&str; 5] = ["tests", "arbitrary", "samples", "planted", "round_trip"];

type Arrows = BTreeMap<String, BTreeSet<String>>;

/// Maps each `(from, to)` module dependency to the files that introduce it.
fn uses() -> BTreeMap<(String, String), BTreeSet<String>> {
    let mut found = BTreeMap::new();
    let entries =
        SOURCES.iter().flat_map(|source| fs::read_dir(Path::new(ROOT).join(source)).expect("read sources"));
    for entry in entries {
        let path = entry.expect("directory entry").path();
        let room = path.file_stem().expect("file name").to_string_lossy().into_owned();
        if !matches!(room.as_str(), "lib" | "main") {
            read(&path, &room, &mut found);
        }
    }
    found
}

fn read(path: &Path, room: &str, found: &mut BTreeMap<(String, String), BTreeSet<String>>) {
    if FOR_TESTS.iter().any(|name| path.file_stem().is_some_and(|stem| stem == *name)) {
        return;
    }
    if path.is_dir() {
        let entries = fs::read_dir(path).expect("read module directory");
        entries.for_each(|entry| read(&entry.expect("directory entry").path(), room, found));
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let source = fs::read_to_string(path).expect("read source file");
        let tokens: TokenStream =
            source.parse().unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let mut rooms = BTreeSet::new();
        collect(tokens, &mut rooms);
        let file = path.strip_prefix(ROOT).unwrap_or(path).display().to_string();
        // The generated messages have no dependencies and count as their own module.
        if file == "crates/core/src/encoding/message.rs" {
            return;
        }
        for used in rooms.into_iter().filter(|used| used != room) {
            found.entry((room.to_owned(), used)).or_default().insert(file.clone());
        }
    }
}

/// Collects the modules referenced through `crate::`, skipping test-only items.
fn collect(tokens: TokenStream, rooms: &mut BTreeSet<String>) {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let mut skipped = false;
    for (place, token) in tokens.iter().enumerate() {
        match token {
            TokenTree::Group(group)
                if group.delimiter() == Delimiter::Bracket && is_for_tests(group.stream()) =>
            {
                skipped = true;
            }
            TokenTree::Punct(end) if end.as_char() == ';' => skipped = false,
            TokenTree::Group(group) if skipped && group.delimiter() == Delimiter::Brace => skipped = false,
            TokenTree::Group(group) if !skipped => collect(group.stream(), rooms),
            TokenTree::Ident(name)
                if !skipped && (name == "crate" || name.to_string().starts_with("rs_registry_")) =>
            {
                let path: String = tokens[place + 1..].iter().take(6).map(ToString::to_string).collect();
                let mut names = path.trim_start_matches("::").split("::");
                let room = names.next().unwrap_or_default();
                let room: String = room.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
                let is_messages =
                    format!("{room}::{}", names.next().unwrap_or_default()).starts_with(MESSAGES);
                if !room.is_empty() {
                    rooms.insert(if is_messages { "message".to_owned() } else { room });
                }
            }
            _ => {}
        }
    }
}

fn is_for_tests(attribute: TokenStream) -> bool {
    let text = attribute.to_string().replace(' ', "");
    text == "cfg(test)" || text == "cfg(feature=\"planted-bugs\")"
}

/// Parses the diagram's edges and the base modules. Any module may use a base module, and each base module
/// may only use those listed before it.
fn drawn() -> (Arrows, Vec<String>) {
    let rooms = PAGE.split("\n## Rooms\n").nth(1).expect("module section");
    let diagram = rooms.split("```mermaid\nflowchart").nth(1).and_then(|rest| rest.split("```").next());
    let lines = diagram.expect("module diagram").lines().filter_map(|line| line.split_once("-->"));
    let list = |names: &str| names.split('&').map(|name| name.trim().to_owned()).collect::<BTreeSet<_>>();
    let arrows = lines.map(|(from, to)| (from.trim().to_owned(), list(to))).collect();
    let base = rooms.lines().find(|line| line.starts_with("Every room may use")).expect("base module list");
    (arrows, base.split('`').skip(1).step_by(2).map(str::to_owned).collect())
}

/// Returns the modules transitively reachable from `module`.
fn reached(arrows: &Arrows, room: &str) -> BTreeSet<String> {
    let mut reached = BTreeSet::new();
    let mut next = vec![room.to_owned()];
    while let Some(room) = next.pop() {
        for to in arrows.get(&room).into_iter().flatten() {
            if reached.insert(to.clone()) {
                next.push(to.clone());
            }
        }
    }
    reached
}

#[test]
fn rooms_use_each_other_along_the_arrows() {
    let (arrows, base) = drawn();
    let uses = uses();
    assert!(uses.len() > 50, "{uses:?}");
    for room in arrows.keys() {
        assert!(!reached(&arrows, room).contains(room), "dependency cycle through {room}");
    }
    for ((from, to), files) in &uses {
        let place = |room| base.iter().position(|other| other == room);
        let is_allowed = match (place(from), place(to)) {
            (None, Some(_)) => true,
            (Some(from), Some(to)) => to < from,
            (Some(_), None) => false,
            (None, None) => reached(&arrows, from).contains(to),
        };
        assert!(is_allowed, "{from} uses {to}, which docs/architecture.md does not allow: {files:?}");
    }
    for (from, to) in &arrows {
        for to in to {
            let is_used = uses.contains_key(&(from.clone(), to.clone()));
            assert!(is_used, "unused edge in docs/architecture.md: {from} --> {to}");
        }
    }
}
