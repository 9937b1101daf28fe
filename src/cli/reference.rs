//! Keeps the manual consistent with the command line: generates its reference tables and the chart's schema,
//! and parses its examples.

use std::fmt::Write as _;
use std::path::Path;
use std::{env, fs};

use clap::{Arg, Args as _, Command};

use super::command;
use crate::config::Config;
use crate::config::tests::{config, required_flags};

fn assert_generated(page: &str, generated: &str) {
    assert_between(
        &format!("docs/reference/{page}"),
        "<!-- BEGIN GENERATED -->\n",
        "<!-- END GENERATED -->",
        generated,
    );
}

/// Checks the part of a file between two markers, or rewrites it if `UPDATE_DOCS` is set.
fn assert_between(file: &str, start: &str, end: &str, generated: &str) {
    let path = format!("{}/{file}", env!("CARGO_MANIFEST_DIR"));
    let text = fs::read_to_string(&path).expect("read the file");
    let (_, rest) = text.split_once(start).expect("start marker");
    let (current, tail) = rest.split_at(rest.find(end).expect("end marker"));
    if env::var_os("UPDATE_DOCS").is_some() {
        let head = &text[..text.len() - rest.len()];
        return fs::write(&path, [head, generated, tail].concat()).expect("write the file");
    }
    assert!(current == generated, "{file} is stale: UPDATE_DOCS=1 cargo test --lib reference::");
}

/// Formats a number as `10,000`, or as `64 MiB` for a size. Returns other text as code.
fn format_value(key: &str, value: &str) -> String {
    let Ok(number) = value.parse::<u64>() else { return format!("`{value}`") };
    let unit = [(30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter().find(|(shift, _)| number >> shift > 0);
    if let Some((shift, name)) = unit.filter(|_| key.ends_with("_bytes")) {
        return format!("{} {name}", number >> shift);
    }
    Vec::from_iter(value.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy)).join(",")
}

fn setting_row(setting: &Arg) -> String {
    let key = setting.get_id().as_str();
    let help = setting.get_long_help().or(setting.get_help()).expect("help text").to_string();
    let help = help
        .replace(" [default: none]", "")
        .replace("...", "…")
        .replacen("\n\n", ". ", 1)
        .replace('*', "\\*");
    let mut description = format!("{}.", help.trim_end_matches('.'));
    if let Some(bounds) = config().bounded_settings().find(|it| it.key == key && *it.range.end() < u64::MAX) {
        let [min, max] =
            [bounds.range.start(), bounds.range.end()].map(|it| format_value(key, &it.to_string()));
        write!(description, " Range: {min} to {max}.").unwrap();
    }
    let default = match setting.get_default_values() {
        // These defaults depend on the machine.
        _ if key == "threads" || key == "max_registry_bytes" => String::new(),
        [value] => format_value(key, &value.to_string_lossy()),
        _ => if required_flags().iter().any(|(required, _)| *required == key) {
            "required in a cluster"
        } else {
            ""
        }
        .to_owned(),
    };
    format!("| `{key}` | {default} | {description} |\n")
}

#[test]
fn settings_reference_is_current() {
    let mut sections: Vec<(&str, String)> = Vec::new();
    let settings = Config::augment_args(Command::new("settings"));
    for setting in settings.get_arguments().filter(|setting| !setting.is_hide_set()) {
        let heading = setting.get_help_heading().expect("every setting needs a help heading");
        match sections.iter_mut().find(|(known, _)| *known == heading) {
            Some((_, rows)) => rows.push_str(&setting_row(setting)),
            None => sections.push((heading, setting_row(setting))),
        }
    }
    let section = |(heading, rows)| {
        format!("### {heading}\n\n| Key | Default | Description |\n| --- | --- | --- |\n{rows}\n")
    };
    assert_generated("configuration.md", &String::from_iter(sections.into_iter().map(section)));
}

/// Lets Helm reject an unknown setting before any pod restarts. Types stay loose, because a string can hold any value.
#[test]
fn chart_schema_is_current() {
    let mut properties = Vec::new();
    for setting in Config::augment_args(Command::new("settings")).get_arguments() {
        let key = setting.get_id().as_str();
        let mut property = format!(r##"        "{key}": {{"allOf": [{{"$ref": "#/definitions/setting"}}]"##);
        if let Some(bounds) = config().bounded_settings().find(|bounds| bounds.key == key) {
            write!(property, r#", "minimum": {}"#, bounds.range.start()).unwrap();
            if *bounds.range.end() < u64::MAX {
                write!(property, r#", "maximum": {}"#, bounds.range.end()).unwrap();
            }
        }
        properties.push(property + "}");
    }
    let start = "\"$comment\": \"Generated from the settings.\",\n      \"properties\": {\n";
    assert_between(
        "deploy/helm/rs-registry/values.schema.json",
        start,
        "      }\n",
        &(properties.join(",\n") + "\n"),
    );
}

#[test]
fn command_reference_is_current() {
    fn add_rows(table: &mut String, parent: &Command, prefix: &str) {
        for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
            let name = format!("{prefix}{}", command.get_name());
            writeln!(table, "| `{name}` | {} |", command.get_about().expect("help text")).unwrap();
            add_rows(table, command, &format!("{name} "));
        }
    }
    let mut table = "| Command | Description |\n| --- | --- |\n".to_owned();
    add_rows(&mut table, &command(), "");
    assert_generated("cli.md", &(table + "\n"));
}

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
fn command_args(line: &str) -> Option<Vec<String>> {
    let line = if line.starts_with('#') { "" } else { line };
    let end = [" #", " | ", " > ", ";", " &"].iter().filter_map(|end| line.find(end)).min();
    let line = &line[..end.unwrap_or(line.len())];
    let command_args: Vec<String> = shlex::Shlex::new(line).collect();
    let is_binary = |word: &str| word.rsplit(['/', '=']).next() == Some("rs-registry");
    let cli = command();
    let begin = command_args
        .windows(2)
        .position(|pair| is_binary(&pair[0]) && cli.find_subcommand(&pair[1]).is_some())?;
    // Skip commands with shell variables or elisions, which cannot be evaluated here.
    (!line.contains(['$', '…'])).then(|| command_args[begin..].to_vec())
}

#[test]
fn commands_in_the_manual_parse() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut pending = vec![root.join("docs"), root.join("README.md")];
    let mut count = 0;
    while let Some(path) = pending.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            pending.extend(entries.map(|entry| entry.expect("a directory entry").path()));
        }
        if path.extension().is_none_or(|extension| extension != "md") {
            continue;
        }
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
