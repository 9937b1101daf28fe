//! `config check`: prints the effective `serve` configuration and anything that would prevent a node from
//! starting. Also dispatches `config from-eureka`.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use anyhow::bail;
use clap::{Args, Subcommand};
use rs_registry_api::cluster::voter_count_warning;
use rs_registry_client_cli::cli::from_eureka::{self, FromEurekaArgs};
use rs_registry_support::logging::{self, LogFormat};
use serde_json::json;

use super::output::OutputArgs;
use super::{cli_env_vars, one_line, print_to_stderr};
use crate::config::{BasePath, Config, ConfigFlags, EffectiveSetting, env_var_warnings, process_env_vars};
use crate::node;

/// Check a configuration, or translate one from Eureka
#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    subcommand: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    Check(CheckArgs),
    FromEureka(FromEurekaArgs),
}

/// Print the value and source of every setting, and check that a node can start
///
/// Accepts the same flags, environment variables and config file as serve. Also checks the certificate and
/// auth files, a temporary copy of the data directory, and the ports, which it binds briefly.
#[derive(Debug, Args)]
struct CheckArgs {
    /// TOML configuration file
    #[arg(long, value_name = "FILE", env = "RS_REGISTRY_CONFIG")]
    config: Option<PathBuf>,

    /// Skip the file, directory and port checks, for a node on another machine
    #[arg(long)]
    settings_only: bool,

    #[command(flatten)]
    output: OutputArgs,

    #[command(flatten)]
    settings: ConfigFlags,
}

pub(crate) fn run(args: ConfigArgs) -> anyhow::Result<()> {
    match args.subcommand {
        ConfigCommand::Check(args) => check(&args),
        ConfigCommand::FromEureka(args) => from_eureka::run(&args, |path| path.parse::<BasePath>().is_ok()),
    }
}

/// What a check has found so far. Text output reports each item immediately, and JSON output at the end.
#[derive(Default)]
struct CheckReport {
    settings: Vec<EffectiveSetting>,
    warnings: Vec<String>,
    /// Set only if there are several; otherwise the command's error is the only one.
    errors: Vec<String>,
    are_ports_checked: bool,
}

impl CheckReport {
    fn warn(&mut self, warning: String) {
        print_to_stderr(&format!("warning: {warning}"));
        self.warnings.push(warning);
    }
}

fn check(args: &CheckArgs) -> anyhow::Result<()> {
    let mut report = CheckReport::default();
    let outcome = run_checks(args, &mut report);
    if let (Err(error), true) = (&outcome, report.errors.is_empty()) {
        report.errors.push(one_line(error));
    }
    let settings =
        report.settings.iter().map(|it| json!({"key": it.key, "value": it.value, "source": it.origin}));
    args.output.print_if_json(&json!({
        "valid": outcome.is_ok(),
        "errors": report.errors,
        "warnings": report.warnings,
        "ports_checked": report.are_ports_checked,
        "settings": settings.collect::<Vec<_>>(),
    }))?;
    outcome
}

fn run_checks(args: &CheckArgs, report: &mut CheckReport) -> anyhow::Result<()> {
    let variables = process_env_vars()?;
    let file = args.config.as_deref();
    report.settings = Config::explain(&args.settings, file, variables.clone())?;
    args.output.print_if_text(&table(&report.settings))?;
    report.warnings = env_var_warnings(&variables, &cli_env_vars())?;
    report.warnings.iter().for_each(|remark| print_to_stderr(remark));
    let config = Config::load(&args.settings, file, variables)?;
    config.source_warnings.iter().for_each(|warning| report.warn(warning.clone()));
    check_placeholders(&report.settings)?;
    if let Some(warning) = node::peer_reachability_warning(&config) {
        report.warn(warning);
    }
    // A joining node takes its membership from the cluster.
    if let Some(warning) =
        voter_count_warning(config.initial_cluster.len()).filter(|_| !config.joins_existing_cluster())
    {
        report.warn(format!("initial_cluster has two nodes, and {warning}"));
    }
    if args.settings_only {
        config.check_listeners(local_peer_listener(&config))?;
        return args
            .output
            .print_if_text("\nthe settings are valid; files, directories and ports were not checked\n");
    }
    check_machine(&config, args.output, report)?;
    args.output.print_if_text("\na node can start with these settings\n")
}

/// `serve` accepts these hosts, because a running cluster may still have one in its `initial_cluster`.
fn check_placeholders(explained: &[EffectiveSetting]) -> anyhow::Result<()> {
    let placeholders = explained.iter().flat_map(|setting| {
        let origin = setting.origin.as_deref().unwrap_or(&setting.key);
        setting.placeholder_hosts().into_iter().map(move |host| format!("{host} ({origin})"))
    });
    let placeholders: Vec<String> = placeholders.collect();
    if !placeholders.is_empty() {
        bail!("hosts that end in .invalid never resolve; replace {}", placeholders.join(", "));
    }
    Ok(())
}

/// The address that the peer port would bind, unless that depends on a name that does not resolve here.
fn local_peer_listener(config: &Config) -> Option<SocketAddr> {
    config.peer_listen_addr.or_else(|| config.peer_addr.as_str().to_socket_addrs().ok()?.next())
}

/// Checks the files, directories and ports that the configuration requires on this machine.
fn check_machine(config: &Config, output: OutputArgs, report: &mut CheckReport) -> anyhow::Result<()> {
    logging::init(LogFormat::Human, &config.log_filter)?;
    let mut preflight = rs_registry_client_cli::cli::runtime()?.block_on(node::preflight(config));
    preflight.warnings.into_iter().for_each(|warning| report.warn(warning));
    report.are_ports_checked = !preflight.is_running;
    if preflight.is_running {
        output.print_if_text(
            "\na node is running with this data directory, so its data and the ports were not checked\n",
        )?;
    }
    match preflight.problems.len() {
        0 => Ok(()),
        1 => Err(preflight.problems.remove(0)),
        many => {
            report.errors = preflight.problems.iter().map(one_line).collect();
            report.errors.iter().for_each(|error| print_to_stderr(error));
            bail!("configuration check failed with {many} errors")
        }
    }
}

fn table(explained: &[EffectiveSetting]) -> String {
    let cells = explained.iter().map(|setting| {
        let value = setting.value.as_deref().unwrap_or("-");
        [setting.key.as_str(), value, setting.origin.as_deref().unwrap_or("not set")].map(str::to_owned)
    });
    super::table(&cells.collect::<Vec<_>>(), "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_lists_each_setting() {
        let setting = |key: &str, value: Option<&str>, origin: Option<&str>| EffectiveSetting {
            key: key.to_owned(),
            value: value.map(str::to_owned),
            origin: origin.map(str::to_owned),
        };
        let explained =
            [setting("node_id", Some("1"), Some("flag --node-id")), setting("http_addr", None, None)];
        assert_eq!(table(&explained), "node_id    1  flag --node-id\nhttp_addr  -  not set\n");
    }
}
