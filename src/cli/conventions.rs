//! Walks the whole command tree, so that a new command or flag follows the conventions of the others.

use std::any::TypeId;
use std::time::Duration;

use clap::{Arg, Command, FromArgMatches};

use super::command;
use super::output::OutputArgs;

/// Commands whose stdout is a log, another process's output or a file in a fixed format.
const COMMANDS_WITHOUT_A_REPORT: [&str; 5] = ["serve", "dev", "run", "completions", "man"];

/// Every command that can run, with its path, such as `cluster status`. Includes inherited options.
fn runnable_commands() -> Vec<(String, Command)> {
    fn walk(parent: &Command, prefix: &str, found: &mut Vec<(String, Command)>) {
        for command in parent.get_subcommands() {
            let path = format!("{prefix}{}", command.get_name());
            walk(command, &format!("{path} "), found);
            if !command.is_subcommand_required_set() {
                found.push((path, command.clone()));
            }
        }
    }
    let (mut root, mut found) = (command().disable_help_subcommand(true), Vec::new());
    root.build();
    walk(&root, "", &mut found);
    assert!(found.len() > 30, "found only {} commands", found.len());
    found
}

#[test]
fn every_command_that_reports_accepts_o_json() {
    for (path, command) in runnable_commands() {
        let flag = command.get_arguments().find(|arg| arg.get_short() == Some('o'));
        if COMMANDS_WITHOUT_A_REPORT.contains(&path.as_str()) {
            assert!(flag.is_none(), "{path} has -o, so it needs no exemption");
            continue;
        }
        let flag = flag.unwrap_or_else(|| panic!("{path} has no -o; flatten OutputArgs into its arguments"));
        assert_eq!(flag.get_long(), Some("output"), "{path}");
        assert!(flag.get_possible_values().iter().any(|value| value.get_name() == "json"), "{path}");
        assert!(command.get_arguments().any(|arg| arg.get_long() == Some("json")), "{path} has no --json");
    }
}

#[test]
fn last_format_option_wins_and_may_precede_the_subcommand() {
    for (line, is_json) in [
        ("get", false),
        ("get -ojson", true),
        ("get --json -o table", false),
        ("get -o text --json", true),
        ("cluster status", false),
        ("cluster -o json status", true),
        ("cluster status --json", true),
        ("cluster promote 4 --output=json", true),
        ("backup verify file -o json", true),
    ] {
        let root = command().no_binary_name(true).try_get_matches_from(line.split(' ')).expect(line);
        let mut matches = &root;
        while let Some((_, subcommand)) = matches.subcommand() {
            matches = subcommand;
            assert_eq!(OutputArgs::from_arg_matches(matches).expect(line).is_json(), is_json, "{line}");
        }
    }
}

/// Recognizes a duration by any of its name, placeholder, help and type.
fn is_duration(arg: &Arg) -> bool {
    const NAME_ENDINGS: [&str; 11] = [
        "secs", "seconds", "ms", "millis", "ttl", "timeout", "interval", "duration", "delay", "wait",
        "period",
    ];
    let suffix = arg.get_long().and_then(|name| name.rsplit('-').next()).unwrap_or_default();
    let placeholder = arg.get_value_names().and_then(<[_]>::first).map_or("", |name| name.as_str());
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    arg.get_action().takes_values()
        && (NAME_ENDINGS.contains(&suffix)
            || ["DURATION", "TIME", "SECS", "MS"].contains(&placeholder)
            || ["in seconds", "in milliseconds"].iter().any(|unit| help.contains(unit))
            || arg.get_value_parser().type_id() == TypeId::of::<Duration>())
}

/// Parses `text` as a value of `arg`, and formats the result for comparison.
fn parse(arg: &Arg, text: &str) -> Result<String, clap::Error> {
    let value = Arg::new("value").value_parser(arg.get_value_parser().clone());
    let matches = Command::new("test").arg(value).try_get_matches_from(["test", text])?;
    let duration = matches.try_get_one::<Duration>("value").map(|it| format!("{it:?}"));
    let number = |_| matches.try_get_one::<u32>("value").map(|it| format!("{it:?}"));
    let string = |_| matches.try_get_one::<String>("value").map(|it| format!("{it:?}"));
    Ok(duration.or_else(number).or_else(string).expect("a Duration, u32 or String"))
}

#[test]
fn every_duration_accepts_units_and_a_bare_number_has_the_unit_in_its_name() {
    let mut count = 0;
    for (path, command) in runnable_commands() {
        for arg in command.get_arguments().filter(|arg| is_duration(arg)) {
            count += 1;
            let parse = |text| parse(arg, text).unwrap_or_else(|error| panic!("{path} {arg}: {error}"));
            let with_unit = parse("15s");
            assert_ne!(with_unit, parse("16s"), "{path} {arg}");
            let bare_number = match arg.get_long().and_then(|name| name.rsplit('-').next()) {
                Some("secs" | "ttl") => "15",
                Some("ms") => "15000",
                _ => continue,
            };
            assert_eq!(parse(bare_number), with_unit, "{path} {arg}");
        }
    }
    assert!(count > 55, "found only {count} durations");
}
