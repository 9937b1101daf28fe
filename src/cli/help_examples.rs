//! The examples in `--help` and in the man pages.

use clap::Command;
use clap::builder::Styles;

/// An example: what it does, and the command.
pub type Example = (&'static str, &'static str);

const EXAMPLES: [(&str, &[Example]); 39] = [
    (
        "",
        &[
            ("try a cluster of three nodes on this machine", "rs-registry dev"),
            ("see who leads, and what is wrong", "rs-registry cluster status --urls http://node1:8761"),
            ("list all instances", "rs-registry get --urls http://node1:8761"),
        ],
    ),
    (
        "serve",
        &[
            (
                "run a node with the settings of a file",
                "rs-registry serve --config /etc/rs-registry/node.toml",
            ),
            (
                "run a cluster of one node",
                "rs-registry serve --node-id 1 --data-dir data --http-addr 127.0.0.1:8761 \\\n    \
                 --peer-addr 127.0.0.1:9761 --initial-cluster 1=127.0.0.1:9761",
            ),
        ],
    ),
    (
        "dev",
        &[
            ("three nodes, whose state stays in ./rs-registry-dev", "rs-registry dev"),
            ("one node, without a trace", "rs-registry dev --nodes 1 --ephemeral"),
        ],
    ),
    (
        "cluster",
        &[
            ("see who leads, and what is wrong", "rs-registry cluster status --urls http://node1:8761"),
            ("wait until all members are well", "rs-registry cluster wait-healthy --urls http://node1:8761"),
        ],
    ),
    (
        "cluster status",
        &[
            (
                "ask all nodes",
                "rs-registry cluster status \\\n    --urls http://node1:8761,http://node2:8761,http://node3:8761",
            ),
            ("fail without a leader", "rs-registry cluster status --exit-code --urls http://node1:8761"),
        ],
    ),
    (
        "cluster add-learner",
        &[("add node 4, which was started with --join", "rs-registry cluster add-learner 4=node4:9761")],
    ),
    ("alert", &[("acknowledge an outage", "rs-registry alert ack ORDERS")]),
    ("alert ack", &[("acknowledge a zone outage", "rs-registry alert ack \"zone_lost Zone eu-1a\"")]),
    ("alert unack", &[("hand an alert back", "rs-registry alert unack ORDERS")]),
    (
        "alert silence",
        &[("silence planned downtime", "rs-registry alert silence ORDERS --for 2h --reason migration")],
    ),
    ("alert unsilence", &[("end a silence early", "rs-registry alert unsilence ORDERS")]),
    ("alert clear", &[("forget a retired application", "rs-registry alert clear ORDERS")]),
    ("cluster promote", &[("let node 4 vote", "rs-registry cluster promote 4")]),
    (
        "cluster set-address",
        &[("reach node 3 at its new address", "rs-registry cluster set-address 3=node3b:9761")],
    ),
    ("cluster remove", &[("remove node 3 for good", "rs-registry cluster remove 3")]),
    (
        "cluster transfer-leader",
        &[
            ("let any other node lead", "rs-registry cluster transfer-leader"),
            ("let node 2 lead", "rs-registry cluster transfer-leader 2"),
        ],
    ),
    (
        "cluster wait-healthy",
        &[("wait for two minutes at most", "rs-registry cluster wait-healthy --timeout-secs 120")],
    ),
    ("backup", &[("write a backup", "rs-registry backup --out registry.backup --urls http://node1:8761")]),
    ("backup verify", &[("check a backup", "rs-registry backup verify registry.backup")]),
    (
        "restore",
        &[(
            "make the directory of node 1 of a new cluster",
            "rs-registry restore --in registry.backup --data-dir data --node-id 1 \\\n    \
             --initial-cluster 1=node1:9761,2=node2:9761,3=node3:9761 \\\n    --cluster-name new",
        )],
    ),
    (
        "recover",
        &[(
            "show what is lost if node 1 goes on alone",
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
                "copy the registry and keep following its changes",
                "rs-registry import --follow --from http://eureka1:8761/eureka/ \\\n    --to http://node1:8761",
            ),
        ],
    ),
    (
        "run",
        &[(
            "keep a program registered that has no Eureka client",
            "rs-registry run --app BILLING --port 8000 --check /health -- ./billing",
        )],
    ),
    ("health", &[("for the health check of a container", "rs-registry health --urls http://127.0.0.1:8761")]),
    (
        "get",
        &[
            ("all instances of ORDERS", "rs-registry get ORDERS"),
            ("one of them, as Eureka's JSON", "rs-registry get ORDERS orders-1 --json"),
            ("fail if an alert needs attention", "rs-registry get alerts --exit-code"),
            ("what has changed, and who did it", "rs-registry get changes"),
        ],
    ),
    (
        "put-status",
        &[
            (
                "take an instance out of service",
                "rs-registry put-status ORDERS orders-1 out-of-service --reason \"new disk\"",
            ),
            ("put it back", "rs-registry put-status ORDERS orders-1 remove"),
        ],
    ),
    ("delete", &[("remove an instance whose client is gone", "rs-registry delete ORDERS orders-1")]),
    (
        "drain",
        &[
            ("before orders-1 is stopped", "rs-registry drain ORDERS orders-1"),
            ("before a zone is switched off", "rs-registry drain --match zone=eu-1a --timeout 5m"),
        ],
    ),
    (
        "config check",
        &[
            ("the settings of a file", "rs-registry config check --config /etc/rs-registry/node.toml"),
            (
                "the settings of another machine",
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
                "rs-registry config from-eureka application.yml \\\n    --nodes node1,node2,node3 --node-id 2 > node2.toml",
            ),
        ],
    ),
    ("hash", &[("the line for a user of --auth-file", "rs-registry hash --file password.txt")]),
    (
        "bench renew",
        &[(
            "how many renewals a second a cluster takes",
            "rs-registry bench renew --urls http://node1:8761,http://node2:8761",
        )],
    ),
    (
        "bench paced",
        &[(
            "10,000 clients at the pace of Eureka's",
            "rs-registry bench paced --instances 10000 --urls http://node1:8761",
        )],
    ),
    (
        "bench fetch",
        &[("how fast all instances are read", "rs-registry bench fetch --urls http://node1:8761")],
    ),
    (
        "bench register",
        &[(
            "how many registrations a second a cluster takes",
            "rs-registry bench register --urls http://node1:8761,http://node2:8761",
        )],
    ),
    (
        "bench delta",
        &[("how fast the recent changes are read", "rs-registry bench delta --urls http://node1:8761")],
    ),
    (
        "bench visible",
        &[(
            "how long it takes until other servers show an instance",
            "rs-registry bench visible --urls http://node1:8761,http://node2:8761",
        )],
    ),
    ("completions", &[("for bash", "rs-registry completions bash > /etc/bash_completion.d/rs-registry")]),
    ("man", &[("where man finds them", "rs-registry man /usr/local/share/man/man1")]),
];

/// The examples of a command, which is named without the program: `cluster status`.
pub fn of(command: &str) -> &'static [Example] {
    EXAMPLES.iter().find(|(of, _)| *of == command).map_or(&[], |(_, examples)| examples)
}

/// Lets the help of each command end with its examples.
pub fn added_to(program: Command) -> Command {
    with_examples(program, "")
}

fn with_examples(command: Command, name: &str) -> Command {
    let names: Vec<String> = command.get_subcommands().map(|below| below.get_name().to_owned()).collect();
    let command = names.into_iter().fold(command, |command, below| {
        let full = format!("{name} {below}");
        command.mut_subcommand(below, |below| with_examples(below, full.trim_start()))
    });
    match of(name) {
        [] => command,
        examples => command.after_help(text(examples)),
    }
}

fn text(examples: &[Example]) -> String {
    let header = *Styles::styled().get_header();
    let lines = examples.iter().map(|(what, command)| format!("\n  # {what}\n  {command}"));
    format!("{header}Examples:{header:#}{}", lines.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command;

    /// The words of a command, with the quotes of a shell.
    fn words(line: &str) -> Vec<String> {
        let line = line.replace("\\\n", " ");
        let quoted = line.split('"').enumerate();
        let words = quoted.flat_map(|(place, part)| match place % 2 {
            0 => part.split_whitespace().map(str::to_owned).collect(),
            _ => vec![part.to_owned()],
        });
        words.take_while(|word| word != ">").collect()
    }

    #[test]
    fn every_example_is_a_command_of_its_page_that_fits_a_terminal() {
        for (name, examples) in EXAMPLES {
            for (what, example) in examples {
                let words = words(example);
                let is_own = words[1..].join(" ").starts_with(name);
                assert!(is_own, "{example} is not of {name}");
                assert!(what.len() < 76 && example.lines().all(|line| line.len() < 78), "{example}");
                if let Err(error) = command().try_get_matches_from(words) {
                    panic!("{example}\n{error}");
                }
            }
        }
    }

    #[test]
    fn every_command_has_examples() {
        fn lacking(command: &Command, name: &str) -> Vec<String> {
            let below: Vec<String> = command
                .get_subcommands()
                .flat_map(|below| lacking(below, format!("{name} {}", below.get_name()).trim_start()))
                .collect();
            let needs_none = !of(name).is_empty() || command.has_subcommands();
            if needs_none { below } else { vec![name.to_owned()] }
        }
        assert_eq!(lacking(&command(), ""), Vec::<String>::new());
    }
}
