//! Checks that the pages, headings and repository paths referenced by the manual exist.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use rs_registry_docs::{files_below, pages, repository_root};

/// Strips the code blocks from a page.
fn prose(page: &str) -> String {
    let mut is_code = false;
    let lines = page.lines().filter(|line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns the heading anchors, following GitHub's rules.
fn anchors(prose: &str) -> BTreeSet<String> {
    prose.lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    text.chars().filter(|character| character.is_alphanumeric() || "-_".contains(*character)).collect()
}

fn links(prose: &str) -> impl Iterator<Item = &str> {
    prose.split("](").skip(1).filter_map(|rest| rest.split_once(')')).map(|(link, _)| link)
}

/// Returns the repository paths in inline code, such as `src/main.rs`.
fn paths(prose: &str) -> impl Iterator<Item = &str> {
    let folders =
        ["benches/", "crates/", "deploy/", "docs/", "fuzz/", "packaging/", "proto/", "src/", "tests/"];
    let is_path = move |code: &&str| {
        folders.iter().any(|folder| code.starts_with(folder)) && !code.contains([' ', '*', '…'])
    };
    prose.lines().flat_map(|line| line.split('`').skip(1).step_by(2)).filter(is_path)
}

#[test]
fn links_and_paths_resolve() {
    let root = repository_root();
    let pages: BTreeMap<PathBuf, String> = pages()
        .into_iter()
        .map(|path| (path.clone(), prose(&fs::read_to_string(&path).expect("read page"))))
        .collect();
    let anchors: BTreeMap<&PathBuf, BTreeSet<String>> =
        pages.iter().map(|(path, text)| (path, anchors(text))).collect();

    let mut broken = Vec::new();
    for (page, text) in &pages {
        let resolves = |link: &str| {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target =
                if file.is_empty() { Ok(page.clone()) } else { page.with_file_name(file).canonicalize() };
            let has_anchor = |target| anchors.get(&target).is_some_and(|anchors| anchors.contains(anchor));
            target.is_ok_and(|target| anchor.is_empty() || has_anchor(target))
        };
        let links = links(text).filter(|link| !link.contains("://") && !resolves(link));
        let paths = paths(text).filter(|path| !root.join(path).exists());
        let name = page.strip_prefix(&root).unwrap_or(page).display();
        broken.extend(links.chain(paths).map(|target| format!("{name}: {target}")));
    }
    assert!(broken.is_empty(), "broken references:\n{}", broken.join("\n"));
}

/// The heading in a citation such as `see "Scale" in docs/page.md`, given the text before the page's name.
fn quoted_heading(before: &str) -> Option<&str> {
    let quoted = before.trim_end_matches([' ', '\\', '\n']).strip_suffix("\" in")?;
    let (_, heading) = quoted.rsplit_once('"')?;
    Some(heading.trim_end_matches('\\'))
}

/// Error messages, help text, alert rules and the chart refer to pages by path, and to sections by heading or anchor.
#[test]
fn pages_named_by_the_product_exist() {
    let root = repository_root();
    let pages = pages();
    let is_in_reference = |character: char| character.is_alphanumeric() || "-_./#".contains(character);
    let mut references = 0;
    let mut broken = Vec::new();
    for path in ["src", "crates", "deploy"].iter().flat_map(|directory| files_below(&root.join(directory))) {
        if pages.contains(&path) {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap_or_default();
        for (offset, _) in text.match_indices(".md") {
            let before = text[..offset].trim_end_matches(is_in_reference);
            let reference = text[before.len()..].split(|character| !is_in_reference(character)).next();
            let reference = reference.unwrap_or_default().trim_end_matches('.');
            let (page, fragment) = reference.split_once('#').unwrap_or((reference, ""));
            if page == ".md" || !page.ends_with(".md") {
                continue;
            }
            references += 1;
            let section = quoted_heading(before).map_or(fragment.to_owned(), anchor);
            let target = pages.iter().find(|candidate| candidate.ends_with(page.trim_start_matches("../")));
            let sections =
                target.map(|target| anchors(&prose(&fs::read_to_string(target).expect("read page"))));
            if !sections.is_some_and(|sections| section.is_empty() || sections.contains(&section)) {
                broken.push(format!("{}: {page} {section}", path.display()));
            }
        }
    }
    assert!(references > 10, "found only {references} references");
    assert!(broken.is_empty(), "broken references:\n{}", broken.join("\n"));
}
