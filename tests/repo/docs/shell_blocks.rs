//! Checks that a pasted shell block stops at its first failure. A block with several commands must be one of these:
//!
//! - A chain, with `&&` at the end of each line. Plain exports and background commands may precede it.
//! - One `( set -e … )` subshell, which a `for` loop needs. Nothing may follow it, because `&&` disables `set -e`.
//! - A list of alternatives, each with a trailing comment.

use std::fs;

use rs_registry_docs::{pages, repository_root};

struct ShellLine {
    code: String,
    has_comment: bool,
}

/// Joins continued lines, and drops comments and here-documents.
fn shell_lines(block: &str) -> Vec<ShellLine> {
    let joined = block.replace("\\\n", " ").replace("|\n", "| ");
    let mut lines = joined.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mut parsed = Vec::new();
    while let Some(line) = lines.next() {
        let code = line.split_once(" # ").map_or(line, |(code, _)| code.trim_end());
        if let Some((_, rest)) = code.split_once("<<").filter(|(_, rest)| !rest.starts_with('<')) {
            let delimiter =
                rest.split_whitespace().next().expect("a delimiter").trim_matches(['\'', '"', '-']);
            lines.find(|line| *line == delimiter).expect("the end of a here-document");
        }
        parsed.push(ShellLine { code: code.to_owned(), has_comment: code != line });
    }
    parsed
}

fn stops_at_first_failure(block: &str) -> bool {
    let lines = shell_lines(block);
    if lines.iter().all(|line| line.has_comment) {
        return true;
    }
    let is_background = |code: &str| code.ends_with(" &");
    let is_plain_export = |code: &str| code.starts_with("export ") && !code.contains("$(");
    let commands = lines.iter().map(|line| line.code.as_str());
    let commands: Vec<&str> =
        commands.skip_while(|code| is_background(code) || is_plain_export(code)).collect();
    let chained = commands.iter().take_while(|code| code.ends_with("&&")).count();
    let rest = commands[chained..].join("\n");
    if rest.strip_prefix('(').is_some_and(|body| body.trim_start().starts_with("set -e")) {
        return rest.ends_with(')');
    }
    // A final `&` would move the whole chain to the background.
    !rest.contains('\n') && !is_background(&rest) && !commands.iter().any(|code| code.starts_with("for "))
}

#[test]
fn shell_blocks_stop_at_their_first_failure() {
    let root = repository_root();
    let mut violations = Vec::new();
    for path in pages() {
        let page = fs::read_to_string(&path).expect("read page");
        for (offset, fence) in page.match_indices("```sh\n").chain(page.match_indices("```bash\n")) {
            let (block, _) = page[offset + fence.len()..].split_once("```").expect("a closing fence");
            if !stops_at_first_failure(block) {
                let line = page[..offset].matches('\n').count() + 1;
                violations.push(format!("{}:{line}", path.strip_prefix(&root).unwrap().display()));
            }
        }
    }
    violations.sort();
    assert!(
        violations.is_empty(),
        "these blocks continue after a failure; chain them with &&, wrap them in ( set -e … ), or give each \
         alternative a trailing comment:\n{}",
        violations.join("\n")
    );
}

#[test]
fn only_chains_subshells_and_alternatives_are_accepted() {
    for block in [
        "a \\\n  b",
        "a &&    # why\nb",
        "export A=1\na &\nb",
        "a <<'END' &&\ntext\nEND\nb",
        "a &&\n( set -e\nfor n in 1 2; do\nb\ndone\n)",
        "a    # one\nb    # another",
    ] {
        assert!(stops_at_first_failure(block), "{block}");
    }
    for block in [
        "a\nb",
        "a &&\nb\nc",
        "a    # why\nb",
        "set -e\na\nb",
        "a &&\nb &",
        "a &&\nexport A=1\nb",
        "for n in 1 2; do a; done",
        "( set -e\na\n) &&\nb",
    ] {
        assert!(!stops_at_first_failure(block), "{block}");
    }
}
