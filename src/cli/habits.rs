//! Suggests our equivalent when a user types another tool's command or option, such as `--endpoints`.

use clap::Command;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

/// Names used by other tools, and the replacement or hint to suggest.
type Habit = (&'static [&'static str], &'static str);

/// Suggested commands, keyed by parent command. The empty string is the top level.
const COMMANDS: [(&str, &[Habit]); 5] = [
    (
        "",
        &[
            (
                &[
                    "status",
                    "info",
                    "state",
                    "members",
                    "member",
                    "nodes",
                    "peers",
                    "endpoint",
                    "operator",
                    "cluster-info",
                    "top",
                    "leader",
                ],
                "cluster status",
            ),
            (
                &[
                    "list",
                    "ls",
                    "show",
                    "describe",
                    "apps",
                    "applications",
                    "instances",
                    "services",
                    "service",
                    "catalog",
                    "find",
                    "lookup",
                    "query",
                    "resolve",
                ],
                "get",
            ),
            (&["start", "up", "server", "agent", "node", "daemon", "enable"], "serve"),
            (&["try", "demo", "local", "standalone"], "dev"),
            (&["register", "put", "apply", "create", "exec", "wrap"], "run --app APP -- COMMAND"),
            (&["deregister", "unregister", "cancel", "del", "rm", "remove", "evict"], "delete APP INSTANCE"),
            (
                &["cordon", "maint", "maintenance", "override", "set-status", "out-of-service"],
                "put-status APP INSTANCE out-of-service",
            ),
            (&["uncordon", "resume"], "put-status APP INSTANCE remove"),
            (&["watch", "events", "monitor", "logs", "history", "audit"], "get changes"),
            (&["readers", "clients", "callers", "subscribers"], "get readers"),
            (&["overrides"], "get overrides"),
            (&["snapshot", "save", "dump", "export"], "backup --out FILE"),
            (&["verify"], "backup verify FILE"),
            (&["ping", "ready", "readyz", "live", "healthcheck", "is-active"], "health"),
            (&["validate", "check", "configtest", "lint", "settings"], "config check"),
            (&["join", "add-learner", "add-node"], "cluster add-learner ID=HOST:PORT"),
            (&["promote"], "cluster promote ID"),
            (&["leave", "force-leave", "forget"], "cluster remove ID"),
            (&["move-leader", "transfer-leader", "step-down", "elect"], "cluster transfer-leader"),
            (&["wait", "wait-healthy"], "cluster wait-healthy"),
            (&["migrate", "sync", "copy", "replicate"], "import"),
            (&["benchmark", "perf", "load", "stress"], "bench renew --urls URL"),
            (&["password", "passwd", "token", "user", "encrypt"], "hash"),
            (&["version"], "--version"),
        ],
    ),
    (
        "cluster",
        &[
            (
                &["list", "ls", "show", "info", "get", "members", "member", "nodes", "health", "state"],
                "cluster status",
            ),
            (&["add", "join", "add-node", "new"], "cluster add-learner ID=HOST:PORT"),
            (&["rm", "delete", "leave", "forget", "force-leave", "kick"], "cluster remove ID"),
            (&["move-leader", "leader", "step-down", "elect", "transfer"], "cluster transfer-leader"),
            (&["wait", "ready"], "cluster wait-healthy"),
            (&["update", "move", "address"], "cluster set-address ID=HOST:PORT"),
        ],
    ),
    (
        "backup",
        &[
            (&["save", "create", "take", "write", "export"], "backup --out FILE"),
            (&["check", "inspect", "status", "show", "list"], "backup verify FILE"),
            (&["restore", "import", "load"], "restore --in FILE"),
        ],
    ),
    ("config", &[(&["show", "view", "get", "list", "validate", "test", "lint", "print"], "config check")]),
    (
        "bench",
        &[
            (&["write", "put", "create"], "bench register"),
            (&["heartbeat", "heartbeats"], "bench renew"),
            (&["read", "get", "list"], "bench fetch"),
        ],
    ),
];

/// Names with no equivalent command, and a hint for each.
const NO_COMMANDS: [Habit; 2] = [
    (
        &["stop", "shutdown", "kill", "disable", "restart", "reload"],
        "stop a node with Ctrl-C or SIGTERM, or with 'systemctl stop rs-registry' if it runs as a service",
    ),
    (
        &["renew", "heartbeat"],
        "clients renew their own leases; use 'rs-registry run' for a process without a Eureka client",
    ),
];

/// Option names used by other tools, and our equivalents.
const OPTIONS: [Habit; 4] = [
    (
        &[
            "endpoints",
            "endpoint",
            "url",
            "server",
            "servers",
            "host",
            "address",
            "addr",
            "http-addr",
            "node",
        ],
        "urls",
    ),
    (&["output", "format"], "json"),
    (&["token", "auth", "bearer"], "token-file"),
    (&["user", "username", "password", "pass"], "password-file"),
];

/// Adds a suggestion to an unknown command or option error. `args` is the command line, and `cli` is the
/// definition that it was parsed with.
pub fn with_advice(mut error: Error, words: &[String], program: &Command) -> Error {
    let (kind, suggested) = match error.kind() {
        ErrorKind::InvalidSubcommand => (ContextKind::InvalidSubcommand, ContextKind::SuggestedSubcommand),
        ErrorKind::UnknownArgument => (ContextKind::InvalidArg, ContextKind::SuggestedArg),
        _ => return error,
    };
    let Some(ContextValue::String(wrong)) = error.get(kind).cloned() else {
        return error;
    };
    let (verb, command) = command_before(&wrong, words, program);
    let advice = match wrong.strip_prefix("--") {
        Some(option) => for_option(option, command),
        None => for_command(&verb, &wrong),
    };
    if let Some(advice) = advice {
        error.remove(suggested);
        let advice = StyledStr::from(advice);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice]));
    }
    error
}

/// The subcommand selected by the arguments before `unknown`, and its name.
fn command_before<'c>(wrong: &str, words: &[String], program: &'c Command) -> (String, &'c Command) {
    let before = words.iter().skip(1).take_while(|word| *word != wrong);
    before.fold((String::new(), program), |(verb, command), word| match command.find_subcommand(word) {
        Some(found) => (found.get_name().to_owned(), found),
        None => (verb, command),
    })
}

fn for_command(verb: &str, wrong: &str) -> Option<String> {
    let wrong = wrong.to_ascii_lowercase();
    let (_, habits) = COMMANDS.iter().find(|(of, _)| *of == verb)?;
    let meant = habits.iter().find(|(words, _)| words.contains(&wrong.as_str()));
    let meant = meant.map(|(_, command)| format!("did you mean 'rs-registry {command}'?"));
    let none = NO_COMMANDS.iter().find(|(words, _)| verb.is_empty() && words.contains(&wrong.as_str()));
    meant.or_else(|| none.map(|(_, advice)| (*advice).to_owned()))
}

fn for_option(wrong: &str, command: &Command) -> Option<String> {
    let (_, meant) = OPTIONS.iter().find(|(words, _)| words.contains(&wrong))?;
    let option = command.get_arguments().find(|option| option.get_long() == Some(meant))?;
    let help = option.get_help().map(|help| format!(": {help}")).unwrap_or_default();
    Some(format!("use '{option}'{help}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command;

    fn message(line: &str) -> String {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let mut program = command();
        let error = program.try_get_matches_from_mut(&words).expect_err(line);
        with_advice(error, &words, &program).to_string()
    }

    #[test]
    fn a_word_of_another_tool_leads_to_the_right_command() {
        for (line, meant) in [
            ("rs-registry status", "'rs-registry cluster status'"),
            ("rs-registry list", "'rs-registry get'"),
            ("rs-registry start", "'rs-registry serve'"),
            ("rs-registry cluster members", "'rs-registry cluster status'"),
            ("rs-registry cluster --urls http://a:1 rm 4", "'rs-registry cluster remove ID'"),
            ("rs-registry backup restore", "'rs-registry restore --in FILE'"),
            ("rs-registry config validate", "'rs-registry config check'"),
            ("rs-registry stop", "SIGTERM"),
            ("rs-registry get --endpoints a:1", "'--urls <URL,…>'"),
            ("rs-registry drain A a-1 --token secret", "'--token-file <FILE>'"),
        ] {
            let message = message(line);
            assert!(message.contains(meant) && !message.contains("similar"), "{line}: {message}");
        }
        let misspelt = message("rs-registry drian");
        assert!(misspelt.contains("drain"), "{misspelt}");
        assert!(!message("rs-registry serve --endpoints a").contains("--urls"), "serve has no --urls option");
    }

    #[test]
    fn every_command_that_is_named_exists_and_no_habit_is_one() {
        let program = command();
        for (verb, habits) in COMMANDS {
            let parent = if verb.is_empty() { &program } else { program.find_subcommand(verb).expect(verb) };
            for (words, meant) in habits {
                let below = |command: &Command, word| command.find_subcommand(word).cloned();
                let found = meant
                    .split(' ')
                    .fold(program.clone(), |command, word| below(&command, word).unwrap_or(command));
                let is_complete = !found.is_subcommand_required_set();
                assert!(is_complete || *meant == "--version", "rs-registry {meant} does not exist");
                for word in *words {
                    assert!(parent.find_subcommand(word).is_none(), "{verb} {word} is a command");
                }
            }
        }
    }
}
