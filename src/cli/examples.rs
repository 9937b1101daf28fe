//! Parses the commands in the manual's code blocks, to catch options that do not exist.

use std::fs;

use super::command;

/// The lines of the `sh` and `ini` code blocks, with line continuations joined.
fn code_lines(page: &str) -> Vec<String> {
    let blocks = page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
    let copied = blocks.filter(|(language, _)| ["sh", "ini"].contains(language));
    copied
        .flat_map(|(_, code_lines)| {
            code_lines.replace("\\\n", " ").lines().map(str::to_owned).collect::<Vec<_>>()
        })
        .collect()
}

/// The arguments of the `rs-registry` command on this line, if it has a complete one.
fn command_args(line: &str) -> Option<Vec<&str>> {
    let line = if line.starts_with('#') { "" } else { line };
    let end = [" #", " | ", " > ", ";", " &"].iter().filter_map(|end| line.find(end)).min();
    let line = &line[..end.unwrap_or(line.len())];
    let command_args: Vec<&str> = line.split_whitespace().collect();
    let is_binary = |word: &str| word.rsplit(['/', '=']).next() == Some("rs-registry");
    let cli = command();
    let begin = command_args
        .windows(2)
        .position(|pair| is_binary(pair[0]) && cli.find_subcommand(pair[1]).is_some())?;
    // Skip commands with shell variables or elisions, which cannot be evaluated here.
    (!line.contains(['$', '…'])).then(|| command_args[begin..].to_vec())
}

#[test]
fn commands_in_the_manual_parse() {
    let root = env!("CARGO_MANIFEST_DIR");
    let docs =
        fs::read_dir(format!("{root}/docs")).expect("the manual").map(|entry| entry.expect("a page").path());
    let pages = docs.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    let mut count = 0;
    for path in pages.chain([format!("{root}/README.md").into()]) {
        let page = fs::read_to_string(&path).expect("a page");
        for line in code_lines(&page) {
            let Some(command_args) = command_args(&line) else { continue };
            count += 1;
            if let Err(error) = command().try_get_matches_from(command_args) {
                panic!("{}: {line}\n{error}", path.display());
            }
        }
    }
    assert!(count > 25, "found only {count} commands in the manual");
}
