//! `completions` and `man`, and the examples shown in `--help` and the man pages.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::builder::Styles;
use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};

use super::print;

/// Print a shell completion script
#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate completions for
    #[arg(value_enum)]
    shell: Shell,
}

/// Write a man page for each subcommand to a directory
#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// Output directory, such as /usr/local/share/man/man1; created if missing
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

pub(crate) fn completions(args: CompletionsArgs, mut command: clap::Command) -> anyhow::Result<()> {
    print(&script(args.shell, &mut command))
}

fn script(shell: Shell, command: &mut clap::Command) -> String {
    let name = command.get_name().to_owned();
    // For bash, clap_complete encodes a hyphen in the binary name inconsistently, so only the first word
    // completes. Generate with a hyphen-free name, then restore the real one in the `complete` line.
    let safe_name = if shell == Shell::Bash { name.replace('-', "__") } else { name.clone() };
    let mut script = Vec::new();
    clap_complete::generate(shell, command, safe_name.as_str(), &mut script);
    String::from_utf8_lossy(&script)
        .replace(&format!("-o default {safe_name}\n"), &format!("-o default {name}\n"))
}

pub(crate) fn man(args: ManArgs, command: clap::Command) -> anyhow::Result<()> {
    let dir = args.dir;
    std::fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let mut command = command.disable_help_subcommand(true);
    command.build();
    write_pages(&command, "", &dir).with_context(|| format!("cannot write to {}", dir.display()))
}

/// Writes the pages of a command and all its subcommands. `name` excludes the binary name.
fn write_pages(command: &clap::Command, name: &str, dir: &Path) -> io::Result<()> {
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        write_pages(subcommand, format!("{name} {}", subcommand.get_name()).trim_start(), dir)?;
    }
    let page = Man::new(command.clone());
    let mut text = Vec::new();
    page.render(&mut text)?;
    examples(examples_for(name)).to_writer(&mut text)?;
    std::fs::write(dir.join(page.get_filename()), text)
}

/// Builds the EXAMPLES section by hand, because clap_mangen would join the lines.
fn examples(examples: &[Example]) -> Roff {
    let mut section = Roff::new();
    if !examples.is_empty() {
        section.control("SH", ["EXAMPLES"]);
    }
    for (description, command) in examples {
        section
            .control("PP", [])
            .text([roman(*description)])
            .control("PP", [])
            .control("RS", ["4"])
            .control("nf", []);
        for line in command.lines() {
            section.text([roman(line)]);
        }
        section.control("fi", []).control("RE", []);
    }
    section
}

/// A description and a command line.
pub(crate) type Example = (&'static str, &'static str);

const EXAMPLES: [(&str, &[Example]); 46] = [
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
        "init",
        &[
            ("create a cluster for three machines", "rs-registry init node1 node2 node3"),
            ("create one that runs on this machine", "rs-registry init 127.0.0.1 127.0.0.2 127.0.0.3"),
            ("renew all certificates", "rs-registry init"),
            ("replace a lost node", "rs-registry init --replace node3 node4"),
        ],
    ),
    (
        "install",
        &[
            ("install and start a node, as root", "rs-registry install node1/"),
            ("show what that would do", "rs-registry install --dry-run node1/"),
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
    ("alert list", &[("fail if an alert needs attention", "rs-registry alert list --exit-code")]),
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
    ("cluster wait-healthy", &[("wait up to two minutes", "rs-registry cluster wait-healthy --timeout 2m")]),
    (
        "backup",
        &[
            ("take a backup", "rs-registry backup --out registry.backup --urls http://node1:8761"),
            ("write a backup to stdout", "rs-registry backup --out - > registry.backup"),
        ],
    ),
    ("backup verify", &[("verify a backup", "rs-registry backup verify registry.backup")]),
    ("backup prune", &[("keep 48 backups", "rs-registry backup prune --keep 48 backups/*.backup")]),
    (
        "restore",
        &[
            (
                "restore the node of a configuration",
                "rs-registry restore --in registry.backup --config node.toml",
            ),
            (
                "create the data directory for node 1 of a new cluster",
                "rs-registry restore --in registry.backup --data-dir data --node-id 1 \\\n    \
             --initial-cluster 1=node1:9761,2=node2:9761,3=node3:9761 \\\n    --cluster-name new",
            ),
        ],
    ),
    (
        "recover",
        &[
            (
                "preview recovery from this survivor",
                "rs-registry recover --config /etc/rs-registry/node.toml",
            ),
            (
                "preview recovery with node 1 as the only member",
                "rs-registry recover --data-dir data --members 1=node1:9761",
            ),
        ],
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
        &[
            (
                "register a service that has no Eureka client",
                "rs-registry run --app BILLING --port 8000 --check /health -- ./billing",
            ),
            (
                "register a service that is already running",
                "rs-registry run --app billing --host billing-1 --port 8080",
            ),
        ],
    ),
    (
        "whoami",
        &[
            ("check a token or JWT", "rs-registry whoami --urls https://node1:8761 --token-file token"),
            (
                "check a client certificate",
                "rs-registry whoami --urls https://node1:8761 \\\n    --cert-file client.pem --key-file client.key",
            ),
        ],
    ),
    (
        "health",
        &[
            ("use as a container health check", "rs-registry health"),
            ("check the node on this machine", "rs-registry health --config /etc/rs-registry/node.toml"),
            ("check another node", "rs-registry health --urls http://node1:8761"),
        ],
    ),
    (
        "get",
        &[
            ("list the instances of ORDERS", "rs-registry get ORDERS"),
            ("show one instance as Eureka JSON", "rs-registry get ORDERS orders-1 -o json"),
            ("list the nodes of the cluster", "rs-registry get nodes"),
            ("fail if an alert needs attention", "rs-registry get alerts --exit-code"),
            ("list recent events and who caused them", "rs-registry get changes"),
        ],
    ),
    ("describe", &[("show when and why orders-1 is or was removed", "rs-registry describe ORDERS orders-1")]),
    (
        "put-status",
        &[
            (
                "take an instance out of service",
                "rs-registry put-status ORDERS orders-1 out-of-service --reason \"new disk\"",
            ),
            ("return it to service", "rs-registry put-status ORDERS orders-1 remove"),
            ("return a whole version to service", "rs-registry put-status ORDERS --match version=1.4 remove"),
        ],
    ),
    (
        "wait",
        &[(
            "wait for three instances of a new version",
            "rs-registry wait ORDERS --match version=1.5 --healthy 3",
        )],
    ),
    ("delete", &[("deregister an instance whose client has crashed", "rs-registry delete ORDERS orders-1")]),
    (
        "drain",
        &[
            ("drain orders-1 before stopping it", "rs-registry drain ORDERS orders-1"),
            (
                "list the instances that a drain would affect",
                "rs-registry drain --match zone=eu-1a --dry-run",
            ),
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
                "replace a server without TLS or authentication, on a trusted network",
                "rs-registry config from-eureka application.yml --insecure > node.toml",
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

    /// Returns the completions that bash offers for the last of `words`.
    fn completed(words: &[&str]) -> String {
        // The script exceeds Linux's limit of 128 KiB for one argument.
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), script(Shell::Bash, &mut crate::cli::command())).expect("a written file");
        let (current, before) = words.split_last().expect("a word");
        let driver = r#"
            source "$1"; current=$2; shift 2
            function=$(complete -p rs-registry | sed 's/.*-F \([^ ]*\) .*/\1/')
            COMP_WORDS=("$@" "$current") COMP_CWORD=$#
            "$function" rs-registry "$current" "${@: -1}"
            echo "${COMPREPLY[@]}"
        "#;
        let output = std::process::Command::new("bash")
            .args(["-c", driver, "bash"])
            .arg(file.path())
            .arg(current)
            .args(before)
            .output();
        let output = output.expect("bash runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("UTF-8")
    }

    #[test]
    fn man_page_examples_keep_their_line_breaks() {
        let dir = tempfile::tempdir().expect("a directory");
        man(ManArgs { dir: dir.path().to_owned() }, crate::cli::command()).expect("to write");
        let page = std::fs::read_to_string(dir.path().join("rs-registry-cluster-status.1")).expect("a page");
        let (_, examples) = page.split_once(".SH EXAMPLES\n").expect("examples");
        assert!(examples.contains(".nf\nrs\\-registry cluster status \\\\\n"), "{examples}");
        assert!(examples.contains("\nfail if there is no leader\n"), "{examples}");
    }

    #[test]
    fn bash_completes_every_word() {
        for (words, proposed) in [
            (&["rs-registry", "clu"][..], "cluster"),
            (&["rs-registry", "cluster", "add"], "add-learner"),
            (&["rs-registry", "config", "check", "--node"], "--node-id"),
            (&["rs-registry", "put-status", "--ur"], "--urls"),
            (&["rs-registry", "serve", "--log-format", "j"], "json"),
        ] {
            assert_eq!(completed(words).trim(), proposed, "{words:?}");
        }
    }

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
