//! `completions` and `man`: generate shell completions and man pages.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};

use super::help_examples::{self, Example};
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
    examples(help_examples::examples_for(name)).to_writer(&mut text)?;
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

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// The completions that bash offers for the last of these words.
    fn completed(words: &[&str]) -> String {
        let script = script(Shell::Bash, &mut crate::cli::command());
        let (current, before) = words.split_last().expect("a word");
        let driver = r#"
            eval "$1"; current=$2; shift 2
            function=$(complete -p rs-registry | sed 's/.*-F \([^ ]*\) .*/\1/')
            COMP_WORDS=("$@" "$current") COMP_CWORD=$#
            "$function" rs-registry "$current" "${@: -1}"
            echo "${COMPREPLY[@]}"
        "#;
        let output =
            Command::new("bash").args(["-c", driver, "bash", &script, current]).args(before).output();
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
}
