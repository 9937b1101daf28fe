//! The command line. Subcommands that depend on server code live here; the rest are in `crates/client-cli`.

mod backup;
mod config;
#[cfg(test)]
mod conventions;
mod hash;
mod health;
mod help;
mod init;
mod install;
mod manual;
mod recover;
#[cfg(test)]
mod reference;
mod serve;
mod suggestions;

use std::any::TypeId;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use rs_registry_client_cli::cli::{
    alerts, bench, cluster, dev, drain, import, instances, nodes, one_line, output, print, run, table, whoami,
};
use rs_registry_core::cluster::StorageFormatRange;
use rs_registry_support::input::PathParser;
use rs_registry_support::logging::{self, FlushGuard, print_to_stderr};

use self::cluster::{ClusterCommandOutcome, EXIT_NO_LEADER};
use crate::config::{Config, ConfigFlags, process_env_vars};

/// The binary's version and the [storage formats](StorageFormats) it reads, which determine upgrade paths.
static LONG_VERSION: LazyLock<String> = LazyLock::new(|| {
    let formats = StorageFormatRange::SUPPORTED;
    format!("{} (reads formats {} to {})", env!("CARGO_PKG_VERSION"), formats.oldest(), formats.newest())
});

/// A replicated service registry compatible with the Eureka REST API
#[derive(Debug, Parser)]
#[command(name = "rs-registry", version, long_version = LONG_VERSION.as_str())]
struct Cli {
    #[command(subcommand)]
    subcommand: CliCommand,
}

#[derive(Debug, Subcommand)]
enum CliCommand {
    Serve(serve::ServeArgs),
    Dev(dev::DevArgs),
    Init(init::InitArgs),
    Install(install::InstallArgs),
    Cluster(cluster::ClusterArgs),
    Backup(backup::BackupArgs),
    Restore(backup::RestoreArgs),
    Recover(recover::RecoverArgs),
    Import(import::ImportArgs),
    Run(Box<run::RunArgs>),
    Health(health::HealthArgs),
    Get(instances::GetArgs),
    Describe(instances::DescribeArgs),
    Wait(instances::WaitArgs),
    Alert(alerts::AlertArgs),
    PutStatus(instances::PutStatusArgs),
    Delete(instances::DeleteArgs),
    Drain(drain::DrainArgs),
    Config(config::ConfigArgs),
    Hash(hash::HashArgs),
    Whoami(whoami::WhoamiArgs),
    Bench(bench::BenchArgs),
    Completions(manual::CompletionsArgs),
    Man(manual::ManArgs),
}

impl CliCommand {
    /// Whether instances could expire if the command blocked on stderr.
    fn maintains_leases(&self) -> bool {
        matches!(self, Self::Serve(_) | Self::Run(_) | Self::Import(_))
    }
}

/// Parses the process's arguments and runs the subcommand. Exits with 0 on success, 1 on failure and 2 on a
/// usage error; `run` exits with its command's code. See `docs/reference/cli.md` for the full list.
pub fn run() -> ExitCode {
    run_with(std::env::args_os(), StorageFormatRange::SUPPORTED)
}

/// Runs the given command line, including the binary name, with the given storage formats. Tests use this to
/// emulate other versions.
pub fn run_with(argv: impl IntoIterator<Item = OsString>, formats: StorageFormatRange) -> ExitCode {
    let argv: Vec<OsString> = argv.into_iter().collect();
    let mut root_command = help::condense(manual::attach(command()));
    let matches = root_command.try_get_matches_from_mut(&argv).unwrap_or_else(|error| {
        let argv: Vec<String> = argv.iter().map(|word| word.to_string_lossy().into_owned()).collect();
        suggestions::with_suggestion(error, &argv, &root_command).exit()
    });
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let _flush = FlushGuard;
    if cli.subcommand.maintains_leases()
        && let Err(error) = logging::start_queue()
    {
        print_to_stderr(&format!("cannot start the log writer thread: {error}"));
        return ExitCode::FAILURE;
    }
    let outcome = match cli.subcommand {
        CliCommand::Serve(args) => serve::run(args, formats),
        CliCommand::Dev(args) => dev::run(args),
        CliCommand::Init(args) => init::run(&args),
        CliCommand::Install(args) => install::run(&args),
        CliCommand::Cluster(args) => match cluster::run(args) {
            Ok(ClusterCommandOutcome::NoLeader) => return ExitCode::from(EXIT_NO_LEADER),
            Ok(ClusterCommandOutcome::Done) => Ok(()),
            Err(error) => Err(error),
        },
        CliCommand::Backup(args) => backup::run(args),
        CliCommand::Restore(args) => backup::restore(args),
        CliCommand::Recover(args) => recover::run(args),
        CliCommand::Import(args) => import::run(args),
        CliCommand::Run(args) => match run::run(*args) {
            Ok(code) => return ExitCode::from(code),
            Err(error) => Err(error),
        },
        CliCommand::Health(args) => health::run(&args, &matches),
        CliCommand::Get(args) => match instances::get(args) {
            Ok(code) => return ExitCode::from(code),
            Err(error) => Err(error),
        },
        CliCommand::Alert(args) => match alerts::run(args) {
            Ok(code) => return ExitCode::from(code),
            Err(error) => Err(error),
        },
        CliCommand::Describe(args) => instances::describe(args),
        CliCommand::Wait(args) => instances::wait(args),
        CliCommand::PutStatus(args) => instances::put_status(args),
        CliCommand::Delete(args) => instances::delete(args),
        CliCommand::Drain(args) => match drain::run(args) {
            Ok(code) => return ExitCode::from(code),
            Err(error) => Err(error),
        },
        CliCommand::Config(args) => config::run(args),
        CliCommand::Hash(args) => hash::run(args),
        CliCommand::Whoami(args) => whoami::run(&args),
        CliCommand::Bench(args) => bench::run(args),
        CliCommand::Completions(args) => manual::completions(args, command()),
        CliCommand::Man(args) => manual::man(args, command()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_to_stderr(&one_line(&error));
            ExitCode::FAILURE
        }
    }
}

/// The definition of the whole command line.
fn command() -> clap::Command {
    with_path_parser(Cli::command())
}

/// Enables `~` expansion for all path arguments, as in the config file.
fn with_path_parser(command: clap::Command) -> clap::Command {
    let with_parser = |arg: clap::Arg| {
        let is_path = arg.get_value_parser().type_id() == TypeId::of::<PathBuf>();
        if is_path { arg.value_parser(PathParser) } else { arg }
    };
    command.mut_args(with_parser).mut_subcommands(with_path_parser)
}

/// The configuration that `serve --config` would use, with the same variables.
fn load_node_config(file: &Path) -> anyhow::Result<Config> {
    Ok(Config::load(&ConfigFlags::default(), Some(file), process_env_vars()?)?)
}

/// The CLI's environment variables that are not `serve` settings.
fn cli_env_vars() -> Vec<String> {
    fn env_vars(command: &clap::Command) -> Vec<String> {
        let own = command.get_arguments().filter_map(|arg| Some(arg.get_env()?.to_str()?.to_owned()));
        own.chain(command.get_subcommands().flat_map(env_vars)).collect()
    }
    env_vars(&command())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_lists_this_version_and_its_formats() {
        let formats = StorageFormatRange::SUPPORTED;
        let row = format!("| {} | {} to {} |", env!("CARGO_PKG_VERSION"), formats.oldest(), formats.newest());
        assert!(
            include_str!("../../docs/reference/storage.md").contains(&row),
            "docs/reference/storage.md lacks the row {row}"
        );
    }

    #[test]
    fn cli_definition_is_valid() {
        command().debug_assert();
    }

    #[test]
    fn tilde_is_expanded_in_subcommand_paths() {
        let home = std::env::home_dir().expect("a home directory");
        let argv =
            ["rs-registry", "restore", "--in", "~/a", "--data-dir", "/no/such/dir\r", "--node-id", "1"];
        let argv = argv.into_iter().chain(["--initial-cluster", "1=a:1", "--same-name"]);
        let matches = command().try_get_matches_from(argv).expect("valid command line");
        let (_, restore) = matches.subcommand().expect("restore");
        assert_eq!(restore.get_one("file"), Some(&home.join("a")));
        assert_eq!(restore.get_one("data_dir"), Some(&PathBuf::from("/no/such/dir")));
    }

    #[test]
    fn invalid_url_is_not_echoed() {
        for argv in [
            &["rs-registry", "get", "--urls", "http://a:1,http://u:secret@b:x"][..],
            &["rs-registry", "import", "--from", "u:secret@b"],
            &["rs-registry", "serve", "--eureka-peer", "u:secret@b"],
        ] {
            let error = command().try_get_matches_from(argv).expect_err("no URL").to_string();
            assert!(error.contains("is not a valid server URL") && !error.contains("secret"), "{error}");
        }
        assert!(
            command()
                .try_get_matches_from(["rs-registry", "get", "--urls", "http://a:1, http://b:1,"])
                .is_ok()
        );
    }

    #[test]
    fn numeric_options_explain_the_expected_format() {
        fn parse_errors(command: &clap::Command) -> Vec<String> {
            let numbers =
                [TypeId::of::<u16>(), TypeId::of::<u32>(), TypeId::of::<u64>(), TypeId::of::<usize>()];
            let is_number =
                |arg: &&clap::Arg| numbers.iter().any(|kind| arg.get_value_parser().type_id() == *kind);
            let own = command.get_arguments().filter(is_number).map(|arg| {
                let single_arg = clap::Arg::new("n").value_parser(arg.get_value_parser().clone());
                let result =
                    clap::Command::new("test").arg(single_arg).try_get_matches_from(["test", "node4"]);
                format!("{} {arg}: {}", command.get_name(), result.expect_err("no number"))
            });
            own.chain(command.get_subcommands().flat_map(parse_errors)).collect()
        }
        let mut root_command = command();
        root_command.build();
        let parse_errors = parse_errors(&root_command);
        assert!(parse_errors.len() > 40, "found only {} numeric options", parse_errors.len());
        let unexplained: Vec<&String> =
            parse_errors.iter().filter(|text| text.contains("digit found")).collect();
        assert!(unexplained.is_empty(), "{unexplained:#?}");
    }

    #[test]
    fn serve_requires_no_flag() {
        for arguments in [&["rs-registry", "serve"][..], &["rs-registry", "serve", "--config", "node.toml"]] {
            assert!(Cli::try_parse_from(arguments).is_ok(), "{arguments:?}");
        }
        assert!(Cli::try_parse_from(["rs-registry", "serve", "--node-id", "one"]).is_err());
        assert!(Cli::try_parse_from(["rs-registry", "serve", "--nod-id", "1"]).is_err());
    }

    #[test]
    fn dev_validates_its_options() {
        assert!(Cli::try_parse_from(["rs-registry", "dev"]).is_ok());
        assert!(Cli::try_parse_from(["rs-registry", "dev", "--ephemeral"]).is_ok());
        assert!(Cli::try_parse_from(["rs-registry", "dev", "--ephemeral", "--data-dir", "d"]).is_err());
        assert!(Cli::try_parse_from(["rs-registry", "dev", "--nodes", "0"]).is_err());
    }
}
