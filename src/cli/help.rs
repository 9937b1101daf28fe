//! Keeps the first help pages short: groups the commands, and leaves most settings to `--help`.

use clap::builder::Styles;
use clap::{Arg, Command};

/// Headings, with each command's name and a summary that fits one line.
const COMMAND_GROUPS: [(&str, &[(&str, &str)]); 5] = [
    (
        "Run the registry",
        &[
            ("dev", "Run a local three-node cluster"),
            ("init", "Create the certificates and configurations of a secure cluster"),
            ("install", "Install a node as a systemd service"),
            ("serve", "Run a node"),
            ("config", "Check a configuration, or translate one from Eureka"),
        ],
    ),
    (
        "Manage instances",
        &[
            ("get", "List applications, instances, changes and more"),
            ("describe", "Explain why an instance is listed or missing"),
            ("wait", "Wait until an application has enough healthy instances"),
            ("drain", "Take instances out of service, and wait for their callers"),
            ("put-status", "Set or remove a status override"),
            ("delete", "Deregister an instance"),
            ("run", "Keep a command or service registered"),
            ("import", "Copy the registry of Eureka servers"),
        ],
    ),
    (
        "Operate the cluster",
        &[
            ("cluster", "Show the cluster's status, or change its members"),
            ("health", "Check whether a node is ready"),
            ("alert", "List, acknowledge, silence or clear alerts"),
            ("backup", "Save the registry to a file"),
            ("restore", "Create a node's data from a backup"),
            ("recover", "Recover from a permanent quorum loss"),
        ],
    ),
    (
        "Manage access",
        &[
            ("hash", "Hash a password or token for the auth file"),
            ("whoami", "Show your identity and permissions"),
        ],
    ),
    (
        "Other commands",
        &[
            ("bench", "Benchmark any Eureka-compatible server"),
            ("completions", "Print a shell completion script"),
            ("man", "Write the man pages"),
            ("help", "Print the help of a command"),
        ],
    ),
];

const COMMON_SETTINGS: [&str; 2] = ["data_dir", "http_addr"];
const SHORT_HELP_FOOTER: &str = "--help lists every setting. `rs-registry init` configures a secure cluster.";

pub(super) fn condense(cli: Command) -> Command {
    let header = *Styles::styled().get_header();
    let literal = *Styles::styled().get_literal();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, commands) in COMMAND_GROUPS {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for (name, summary) in commands {
            template += &format!("  {literal}{name:<12}{literal:#} {summary}\n");
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    cli.help_template(template)
        .mut_subcommand("serve", hide_most_settings)
        .mut_subcommand("config", |config| config.mut_subcommand("check", hide_most_settings))
}

fn hide_most_settings(command: Command) -> Command {
    let examples = command.get_after_help().cloned().unwrap_or_default();
    command.after_long_help(examples).after_help(SHORT_HELP_FOOTER).mut_args(hide_if_uncommon)
}

fn hide_if_uncommon(arg: Arg) -> Arg {
    // Only settings have a heading.
    let is_uncommon = arg.get_help_heading().is_some() && !COMMON_SETTINGS.contains(&arg.get_id().as_str());
    arg.hide_short_help(is_uncommon)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{command, manual};

    #[test]
    fn every_command_is_in_one_group() {
        let mut cli = command();
        cli.build();
        let mut defined: Vec<&str> = cli.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<&str> =
            COMMAND_GROUPS.iter().flat_map(|group| group.1).map(|command| command.0).collect();
        defined.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, defined);
    }

    #[test]
    fn short_help_of_serve_fits_one_screen_and_long_help_is_complete() {
        let help = |flag| {
            let cli = condense(manual::attach(command())).term_width(80);
            cli.try_get_matches_from(["rs-registry", "serve", flag]).unwrap_err().to_string()
        };
        assert!(help("-h").lines().count() <= 24 && help("-h").contains("--config"), "{}", help("-h"));
        assert!(help("--help").contains("--snapshot-log-bytes") && help("--help").contains("Examples:"));
        assert!(!help("--help").contains("--lease-tick-ms"));
    }
}
