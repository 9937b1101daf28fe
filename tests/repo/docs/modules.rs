//! Checks that dependencies between top-level modules follow the diagram in `docs/internals/architecture.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use proc_macro2::{Delimiter, TokenStream, TokenTree};

const PAGE: &str = include_str!("../../../docs/internals/architecture.md");
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
const SOURCES: [&str; 4] = ["src", "crates/core/src", "crates/support/src", "crates/client-cli/src"];
/// The generated protobuf messages sit below the conversion code, so they count as a separate module.
const MESSAGES_MODULE: &str = "encoding::message";
/// The API crate counts as a single module.
const API_MODULE: &str = "api";

/// Test-only files, which may depend on anything.
const TEST_ONLY_FILES: [&str; 5] = ["tests", "arbitrary", "samples", "injected_bugs", "round_trip"];

type DependencyGraph = BTreeMap<String, BTreeSet<String>>;

/// Maps each `(from, to)` module dependency to the files that introduce it.
fn actual_dependencies() -> BTreeMap<(String, String), BTreeSet<String>> {
    let mut found = BTreeMap::new();
    let entries =
        SOURCES.iter().flat_map(|source| fs::read_dir(Path::new(ROOT).join(source)).expect("read sources"));
    for entry in entries {
        let path = entry.expect("directory entry").path();
        let module = path.file_stem().expect("file name").to_string_lossy().into_owned();
        if !matches!(module.as_str(), "lib" | "main") {
            scan_path(&path, &module, &mut found);
        }
    }
    scan_path(&Path::new(ROOT).join("crates/api/src"), API_MODULE, &mut found);
    found
}

fn scan_path(path: &Path, module: &str, found: &mut BTreeMap<(String, String), BTreeSet<String>>) {
    if TEST_ONLY_FILES.iter().any(|name| path.file_stem().is_some_and(|stem| stem == *name)) {
        return;
    }
    if path.is_dir() {
        let entries = fs::read_dir(path).expect("read module directory");
        entries.for_each(|entry| scan_path(&entry.expect("directory entry").path(), module, found));
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let source = fs::read_to_string(path).expect("read source file");
        let tokens: TokenStream =
            source.parse().unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let mut modules = BTreeSet::new();
        collect(tokens, &mut modules);
        let file = path.strip_prefix(ROOT).unwrap_or(path).display().to_string();
        // The generated messages have no dependencies and count as their own module.
        if file == "crates/core/src/encoding/message.rs" {
            return;
        }
        for used in modules.into_iter().filter(|used| used != module) {
            found.entry((module.to_owned(), used)).or_default().insert(file.clone());
        }
    }
}

/// Collects the modules referenced through `crate::`, skipping test-only items.
fn collect(tokens: TokenStream, modules: &mut BTreeSet<String>) {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let mut skipped = false;
    for (index, token) in tokens.iter().enumerate() {
        match token {
            TokenTree::Group(group)
                if group.delimiter() == Delimiter::Bracket && is_test_only(group.stream()) =>
            {
                skipped = true;
            }
            TokenTree::Punct(end) if end.as_char() == ';' => skipped = false,
            TokenTree::Group(group) if skipped && group.delimiter() == Delimiter::Brace => skipped = false,
            TokenTree::Group(group) if !skipped => collect(group.stream(), modules),
            TokenTree::Ident(name) if !skipped && name == "rs_registry_api" => {
                modules.insert(API_MODULE.to_owned());
            }
            TokenTree::Ident(name)
                if !skipped && (name == "crate" || name.to_string().starts_with("rs_registry_")) =>
            {
                let path: String = tokens[index + 1..].iter().take(6).map(ToString::to_string).collect();
                let mut names = path.trim_start_matches("::").split("::");
                let module = names.next().unwrap_or_default();
                let module: String =
                    module.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
                let is_messages =
                    format!("{module}::{}", names.next().unwrap_or_default()).starts_with(MESSAGES_MODULE);
                if !module.is_empty() {
                    modules.insert(if is_messages { "message".to_owned() } else { module });
                }
            }
            _ => {}
        }
    }
}

fn is_test_only(attribute: TokenStream) -> bool {
    let text = attribute.to_string().replace(' ', "");
    text == "cfg(test)" || text == "cfg(feature=\"injected-bugs\")"
}

/// Parses the diagram's edges and the base modules. Any module may use a base module, and each base module
/// may only use those listed before it.
fn documented_dependencies() -> (DependencyGraph, Vec<String>) {
    let section = PAGE.split("\n## Modules\n").nth(1).expect("module section");
    let diagram = section.split("```mermaid\nflowchart").nth(1).and_then(|rest| rest.split("```").next());
    let lines = diagram.expect("module diagram").lines().filter_map(|line| line.split_once("-->"));
    let list = |names: &str| names.split('&').map(|name| name.trim().to_owned()).collect::<BTreeSet<_>>();
    let edges = lines.map(|(from, to)| (from.trim().to_owned(), list(to))).collect();
    let base =
        section.lines().find(|line| line.starts_with("Every module may use")).expect("base module list");
    (edges, base.split('`').skip(1).step_by(2).map(str::to_owned).collect())
}

/// Returns the modules transitively reachable from `module`.
fn reachable(edges: &DependencyGraph, module: &str) -> BTreeSet<String> {
    let mut reachable = BTreeSet::new();
    let mut next = vec![module.to_owned()];
    while let Some(module) = next.pop() {
        for to in edges.get(&module).into_iter().flatten() {
            if reachable.insert(to.clone()) {
                next.push(to.clone());
            }
        }
    }
    reachable
}

#[test]
fn module_dependencies_match_architecture_diagram() {
    let (edges, base) = documented_dependencies();
    let actual_dependencies = actual_dependencies();
    assert!(actual_dependencies.len() > 50, "{actual_dependencies:?}");
    for module in edges.keys() {
        assert!(!reachable(&edges, module).contains(module), "dependency cycle through {module}");
    }
    for ((from, to), files) in &actual_dependencies {
        let base_rank = |module| base.iter().position(|other| other == module);
        let is_allowed = match (base_rank(from), base_rank(to)) {
            (None, Some(_)) => true,
            (Some(from), Some(to)) => to < from,
            (Some(_), None) => false,
            (None, None) => reachable(&edges, from).contains(to),
        };
        assert!(
            is_allowed,
            "{from} uses {to}, which docs/internals/architecture.md does not allow: {files:?}"
        );
    }
    for (from, to) in &edges {
        for to in to {
            let is_used = actual_dependencies.contains_key(&(from.clone(), to.clone()));
            assert!(is_used, "unused edge in docs/internals/architecture.md: {from} --> {to}");
        }
    }
}
