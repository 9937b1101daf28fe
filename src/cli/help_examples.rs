//! The examples shown in `--help` and the man pages.

use clap::Command;
use clap::builder::Styles;

/// A description and a command line.
pub(crate) type Example = (&'static str, &'static str);

const EXAMPLES: [(&str, &[Example]); 39] = [
    (
        "",
        &[
            ("start a local three-node cluster", "rs-registry dev"),
            ("show the leader and any problems", "rs-registry cluster status --urls http://node1:8761"),
            ("list all instances", "rs-registry get --urls http://node1:8761"),
        ],
    ),
    (
        "serve",
        &[
            ("run a node from a configuration file", "rs-registry serve --config /etc/rs-registry/node.toml"),
            (
                "run a single-node cluster",
                "rs-registry serve --node-id 1 --data-dir data --http-addr 127.0.0.1:8761 \\\n    \
                 --peer-addr 127.0.0.1:9761 --initial-cluster 1=127.0.0.1:9761",
            ),
        ],
    ),
    (
        "dev",
        &[
            ("start three nodes with data in ./rs-registry-dev", "rs-registry dev"),
            ("start one node and discard its data on exit", "rs-registry dev --nodes 1 --ephemeral"),
        ],
    ),
    (
        "cluster",
        &[
            ("show the leader and any problems", "rs-registry cluster status --urls http://node1:8761"),
            (
                "wait until all members are healthy",
                "rs-registry cluster wait-healthy --urls http://node1:8761",
            ),
        ],
    ),
    (
        "cluster status",
        &[
            (
                "query all nodes",
                "rs-registry cluster status \\\n    --urls \
                 http://node1:8761,http://node2:8761,http://node3:8761",
            ),
            ("fail if there is no leader", "rs-registry cluster status --exit-code --urls http://node1:8761"),
        ],
    ),
    (
        "cluster add-learner",
        &[("add node 4, which was started with --join", "rs-registry cluster add-learner 4=node4:9761")],
    ),
    ("alert", &[("acknowledge an outage", "rs-registry alert ack ORDERS")]),
    ("alert ack", &[("acknowledge a zone outage", "rs-registry alert ack \"zone_lost Zone eu-1a\"")]),
    ("alert unack", &[("withdraw an acknowledgment", "rs-registry alert unack ORDERS")]),
    (
        "alert silence",
        &[("silence planned downtime", "rs-registry alert silence ORDERS --for 2h --reason migration")],
    ),
    ("alert unsilence", &[("end a silence early", "rs-registry alert unsilence ORDERS")]),
    ("alert clear", &[("clear the alert for a retired application", "rs-registry alert clear ORDERS")]),
    ("cluster promote", &[("promote node 4 to voter", "rs-registry cluster promote 4")]),
    (
        "cluster set-address",
        &[("update the peer address of node 3", "rs-registry cluster set-address 3=node3b:9761")],
    ),
    ("cluster remove", &[("remove node 3 permanently", "rs-registry cluster remove 3")]),
    (
        "cluster transfer-leader",
        &[
            ("transfer leadership to any other voter", "rs-registry cluster transfer-leader"),
            ("transfer leadership to node 2", "rs-registry cluster transfer-leader 2"),
        ],
    ),
    (
        "cluster wait-healthy",
        &[("wait up to two minutes", "rs-registry cluster wait-healthy --timeout-secs 120")],
    ),
    ("backup", &[("take a backup", "rs-registry backup --out registry.backup --urls http://node1:8761")]),
    ("backup verify", &[("verify a backup", "rs-registry backup verify registry.backup")]),
    (
        "restore",
        &[(
            "create the data directory for node 1 of a new cluster",
            "rs-registry restore --in registry.backup --data-dir data --node-id 1 \\\n    \
             --initial-cluster 1=node1:9761,2=node2:9761,3=node3:9761 \\\n    --cluster-name new",
        )],
    ),
    (
        "recover",
        &[(
            "preview recovery with node 1 as the only member",
            "rs-registry recover --data-dir data --members 1=node1:9761",
        )],
    ),
    (
        "import",
        &[
            (
                "check applications before a migration",
                "rs-registry import --dry-run --from http://eureka1:8761/eureka/",
            ),
            ("check a saved /eureka/apps response", "rs-registry import --dry-run --from-file apps.xml"),
            (
                "copy the registry and keep it in sync",
                "rs-registry import --follow --from http://eureka1:8761/eureka/ \\\n    --to \
                 http://node1:8761",
            ),
        ],
    ),
    (
        "run",
        &[(
            "register a service that has no Eureka client",
            "rs-registry run --app BILLING --port 8000 --check /health -- ./billing",
        )],
    ),
    ("health", &[("use as a container health check", "rs-registry health --urls http://127.0.0.1:8761")]),
    (
        "get",
        &[
            ("list the instances of ORDERS", "rs-registry get ORDERS"),
            ("show one instance as Eureka JSON", "rs-registry get ORDERS orders-1 --json"),
            ("fail if an alert needs attention", "rs-registry get alerts --exit-code"),
            ("list recent changes and who made them", "rs-registry get changes"),
        ],
    ),
    (
        "put-status",
        &[
            (
                "take an instance out of service",
                "rs-registry put-status ORDERS orders-1 out-of-service --reason \"new disk\"",
            ),
            ("return it to service", "rs-registry put-status ORDERS orders-1 remove"),
        ],
    ),
    ("delete", &[("deregister an instance whose client has crashed", "rs-registry delete ORDERS orders-1")]),
    (
        "drain",
        &[
            ("drain orders-1 before stopping it", "rs-registry drain ORDERS orders-1"),
            ("drain a zone before shutting it down", "rs-registry drain --match zone=eu-1a --timeout 5m"),
        ],
    ),
    (
        "config check",
        &[
            ("check a configuration file", "rs-registry config check --config /etc/rs-registry/node.toml"),
            (
                "check the configuration for another machine",
                "rs-registry config check --settings-only --config node2.toml",
            ),
        ],
    ),
    (
        "config from-eureka",
        &[
            (
                "replace a Eureka server in place",
                "rs-registry config from-eureka application.yml --profile peer1 > node.toml",
            ),
            (
                "configure node 2 of a cluster that runs next to the Eureka servers",
                "rs-registry config from-eureka application.yml \\\n    --nodes node1,node2,node3 --node-id \
                 2 > node2.toml",
            ),
        ],
    ),
    ("hash", &[("hash a password for the auth file", "rs-registry hash --file password.txt")]),
    (
        "bench renew",
        &[(
            "measure renewal throughput",
            "rs-registry bench renew --urls http://node1:8761,http://node2:8761",
        )],
    ),
    (
        "bench paced",
        &[(
            "simulate 10,000 clients with Eureka's default intervals",
            "rs-registry bench paced --instances 10000 --urls http://node1:8761",
        )],
    ),
    ("bench fetch", &[("measure full registry fetches", "rs-registry bench fetch --urls http://node1:8761")]),
    (
        "bench register",
        &[(
            "measure registration throughput",
            "rs-registry bench register --urls http://node1:8761,http://node2:8761",
        )],
    ),
    ("bench delta", &[("measure delta fetches", "rs-registry bench delta --urls http://node1:8761")]),
    (
        "bench visible",
        &[(
            "measure replication delay between servers",
            "rs-registry bench visible --urls http://node1:8761,http://node2:8761",
        )],
    ),
    (
        "completions",
        &[("install bash completions", "rs-registry completions bash > /etc/bash_completion.d/rs-registry")],
    ),
    ("man", &[("install the man pages", "rs-registry man /usr/local/share/man/man1")]),
];

/// The examples for a subcommand path such as `cluster status`.
pub(crate) fn examples_for(command: &str) -> &'static [Example] {
    EXAMPLES.iter().find(|(examples_for, _)| *examples_for == command).map_or(&[], |(_, examples)| examples)
}

/// Appends the examples to the help of every command.
pub(crate) fn attach(cli: Command) -> Command {
    with_examples(cli, "")
}

fn with_examples(command: Command, name: &str) -> Command {
    let names: Vec<String> =
        command.get_subcommands().map(|subcommand| subcommand.get_name().to_owned()).collect();
    let command = names.into_iter().fold(command, |command, subcommand| {
        let full = format!("{name} {subcommand}");
        command.mut_subcommand(subcommand, |subcommand| with_examples(subcommand, full.trim_start()))
    });
    match examples_for(name) {
        [] => command,
        examples => command.after_help(text(examples)),
    }
}

fn text(examples: &[Example]) -> String {
    let header = *Styles::styled().get_header();
    let lines = examples.iter().map(|(description, command)| format!("\n  # {description}\n  {command}"));
    format!("{header}Examples:{header:#}{}", lines.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command;

    /// Splits a command line into arguments, honoring double quotes.
    fn words(line: &str) -> Vec<String> {
        let line = line.replace("\\\n", " ");
        let quoted = line.split('"').enumerate();
        let words = quoted.flat_map(|(index, part)| match index % 2 {
            0 => part.split_whitespace().map(str::to_owned).collect(),
            _ => vec![part.to_owned()],
        });
        words.take_while(|word| word != ">").collect()
    }

    #[test]
    fn examples_parse_match_their_command_and_fit_a_terminal() {
        for (name, examples) in EXAMPLES {
            for (description, example) in examples {
                let words = words(example);
                let matches_command = words[1..].join(" ").starts_with(name);
                assert!(matches_command, "{example} is not an example of {name}");
                assert!(description.len() < 76 && example.lines().all(|line| line.len() < 78), "{example}");
                if let Err(error) = command().try_get_matches_from(words) {
                    panic!("{example}\n{error}");
                }
            }
        }
    }

    #[test]
    fn every_command_has_examples() {
        fn missing_examples(command: &Command, name: &str) -> Vec<String> {
            let subcommand: Vec<String> = command
                .get_subcommands()
                .flat_map(|subcommand| {
                    missing_examples(subcommand, format!("{name} {}", subcommand.get_name()).trim_start())
                })
                .collect();
            let needs_none = !examples_for(name).is_empty() || command.has_subcommands();
            if needs_none { subcommand } else { vec![name.to_owned()] }
        }
        assert_eq!(missing_examples(&command(), ""), Vec::<String>::new());
    }
}
