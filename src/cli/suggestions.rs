//! Suggests our equivalent when a user types another tool's command or option, such as `--endpoints`.

use clap::Command;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

/// Names used by other tools, and the replacement or hint to suggest.
type Suggestion = (&'static [&'static str], &'static str);

/// Suggested commands, keyed by parent command. The empty string is the top level.
const COMMAND_SUGGESTIONS: [(&str, &[Suggestion]); 5] = [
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
            (&["setup", "bootstrap", "certs", "certificates"], "init HOST..."),
            (&["try", "demo", "local", "standalone"], "dev"),
            (&["register", "put", "apply", "create", "exec", "wrap"], "run --app APP -- COMMAND"),
            (&["deregister", "unregister", "cancel", "del", "rm", "remove", "evict"], "delete APP INSTANCE"),
            (
                &["cordon", "maint", "maintenance", "override", "set-status", "out-of-service"],
                "put-status APP INSTANCE out-of-service",
            ),
            (&["undrain", "uncordon", "resume"], "put-status APP INSTANCE remove"),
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
            (&["wait-healthy"], "cluster wait-healthy"),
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
const UNSUPPORTED_COMMAND_HINTS: [Suggestion; 2] = [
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
const OPTION_SUGGESTIONS: [Suggestion; 5] = [
    (&["port", "server.port", "http-port", "listen", "bind"], "http-addr"),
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
    (&["format", "write-out"], "output"),
    (&["token", "auth", "bearer"], "token-file"),
    (&["user", "username", "password", "pass"], "password-file"),
];

/// Adds a suggestion to an unknown command or option error. `args` is the command line, and `cli` is the
/// definition that it was parsed with.
pub(crate) fn with_suggestion(mut error: Error, args: &[String], cli: &Command) -> Error {
    let (kind, suggested) = match error.kind() {
        ErrorKind::InvalidSubcommand => (ContextKind::InvalidSubcommand, ContextKind::SuggestedSubcommand),
        ErrorKind::UnknownArgument => (ContextKind::InvalidArg, ContextKind::SuggestedArg),
        ErrorKind::InvalidValue => return with_backup_file_hint(error, args),
        _ => return error,
    };
    let Some(ContextValue::String(unknown)) = error.get(kind).cloned() else {
        return error;
    };
    let (parent_name, command) = command_before(&unknown, args, cli);
    let hint = match unknown.strip_prefix("--") {
        Some(option) => suggest_option(option, command),
        None => suggest_config_file(&unknown, command).or_else(|| suggest_command(&parent_name, &unknown)),
    };
    if let Some(hint) = hint {
        error.remove(suggested);
        let hint = StyledStr::from(hint);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint]));
    }
    error
}

/// Many tools name their output file with `-o`, but here it selects the format.
fn with_backup_file_hint(mut error: Error, args: &[String]) -> Error {
    let is_format = matches!(
        error.get(ContextKind::InvalidArg),
        Some(ContextValue::String(option)) if option.starts_with("--output")
    );
    if is_format && args.get(1).is_some_and(|command| command == "backup") {
        error.remove(ContextKind::SuggestedValue);
        let hint = StyledStr::from("use '--out <FILE>' to name the backup file");
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint]));
    }
    error
}

/// The subcommand selected by the arguments before `unknown`, and its name.
fn command_before<'c>(unknown: &str, args: &[String], cli: &'c Command) -> (String, &'c Command) {
    let before = args.iter().skip(1).take_while(|word| *word != unknown);
    before.fold((String::new(), cli), |(parent_name, command), word| match command.find_subcommand(word) {
        Some(found) => (found.get_name().to_owned(), found),
        None => (parent_name, command),
    })
}

fn suggest_command(parent_name: &str, unknown: &str) -> Option<String> {
    let unknown = unknown.to_ascii_lowercase();
    let (_, suggestions) = COMMAND_SUGGESTIONS.iter().find(|(name, _)| *name == parent_name)?;
    let replacement = suggestions.iter().find(|(args, _)| args.contains(&unknown.as_str()));
    let replacement = replacement.map(|(_, command)| format!("did you mean 'rs-registry {command}'?"));
    let unsupported = UNSUPPORTED_COMMAND_HINTS
        .iter()
        .find(|(args, _)| parent_name.is_empty() && args.contains(&unknown.as_str()));
    replacement.or_else(|| unsupported.map(|(_, hint)| (*hint).to_owned()))
}

fn suggest_config_file(unknown: &str, command: &Command) -> Option<String> {
    let has_option = command.get_arguments().any(|option| option.get_id() == "config");
    if !has_option || unknown.starts_with('-') || unknown.contains("://") {
        return None;
    }
    let is_spring_file = [".yml", ".yaml", ".properties"].iter().any(|suffix| unknown.ends_with(suffix));
    if is_spring_file {
        return Some(
            "translate a Eureka configuration with 'rs-registry config from-eureka FILE'".to_owned(),
        );
    }
    let file = if unknown.ends_with(".toml") { unknown } else { "FILE" };
    Some(format!("to read a configuration file, use '--config {file}'"))
}

fn suggest_option(unknown: &str, command: &Command) -> Option<String> {
    let (_, replacement) = OPTION_SUGGESTIONS.iter().find(|(args, _)| args.contains(&unknown))?;
    let option = command.get_arguments().find(|option| {
        option.get_long_and_visible_aliases().is_some_and(|names| names.contains(replacement))
    })?;
    let help = option.get_help().map(|help| format!(": {help}")).unwrap_or_default();
    Some(format!("use '{option}'{help}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command;

    fn message(line: &str) -> String {
        let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let mut cli = command();
        let error = cli.try_get_matches_from_mut(&args).expect_err(line);
        with_suggestion(error, &args, &cli).to_string()
    }

    #[test]
    fn other_tools_commands_suggest_the_equivalent() {
        for (line, replacement) in [
            ("rs-registry status", "'rs-registry cluster status'"),
            ("rs-registry list", "'rs-registry get'"),
            ("rs-registry start", "'rs-registry serve'"),
            ("rs-registry cluster members", "'rs-registry cluster status'"),
            ("rs-registry cluster --urls http://a:1 rm 4", "'rs-registry cluster remove ID'"),
            ("rs-registry backup restore", "'rs-registry restore --in FILE'"),
            ("rs-registry config validate", "'rs-registry config check'"),
            ("rs-registry serve node.toml", "'--config node.toml'"),
            ("rs-registry serve application.yml", "config from-eureka"),
            ("rs-registry serve --port 8761", "'--http-addr <IP:PORT>'"),
            ("rs-registry undrain A a-1", "'rs-registry put-status APP INSTANCE remove'"),
            ("rs-registry deregister A a-1", "'rs-registry delete APP INSTANCE'"),
            ("rs-registry stop", "SIGTERM"),
            ("rs-registry get --endpoints a:1", "'--urls <URL,…>'"),
            ("rs-registry import --endpoints a:1", "'--to <URL,…>'"),
            ("rs-registry get --write-out json", "'--output <FORMAT>'"),
            ("rs-registry backup -o registry.backup", "'--out <FILE>'"),
            ("rs-registry drain A a-1 --token secret", "'--token-file <FILE>'"),
        ] {
            let message = message(line);
            assert!(message.contains(replacement) && !message.contains("similar"), "{line}: {message}");
        }
        let misspelled = message("rs-registry drian");
        assert!(misspelled.contains("drain"), "{misspelled}");
        assert!(!message("rs-registry serve --endpoints a").contains("--urls"), "serve has no --urls option");
    }

    #[test]
    fn url_is_not_suggested_as_a_config_file() {
        let message = message("rs-registry health http://a:1");
        assert!(!message.contains("configuration file"), "{message}");
    }

    #[test]
    fn suggestions_exist_and_do_not_shadow_real_commands() {
        let cli = command();
        for (parent_name, suggestions) in COMMAND_SUGGESTIONS {
            let parent = if parent_name.is_empty() {
                &cli
            } else {
                cli.find_subcommand(parent_name).expect(parent_name)
            };
            for (args, replacement) in suggestions {
                let subcommand = |command: &Command, word| command.find_subcommand(word).cloned();
                let found = replacement
                    .split(' ')
                    .fold(cli.clone(), |command, word| subcommand(&command, word).unwrap_or(command));
                let is_complete = !found.is_subcommand_required_set();
                assert!(
                    is_complete || *replacement == "--version",
                    "rs-registry {replacement} does not exist"
                );
                for word in *args {
                    assert!(parent.find_subcommand(word).is_none(), "{parent_name} {word} is a command");
                }
            }
        }
    }
}
