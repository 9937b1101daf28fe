//! `config check`: prints the effective `serve` configuration and anything that would prevent a node from
//! starting. Also dispatches `config from-eureka`.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use anyhow::bail;
use clap::{Args, Subcommand};
use rs_registry_api::cluster::voter_count_warning;
use rs_registry_support::logging::{self, LogFormat};
use rs_registry_tools::cli::from_eureka::{self, FromEurekaArgs};

use super::{cli_env_vars, one_line, print, print_to_stderr};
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
/// auth files, the data directory, and the ports, which it binds briefly.
#[derive(Debug, Args)]
struct CheckArgs {
    /// TOML configuration file
    #[arg(long, value_name = "FILE", env = "RS_REGISTRY_CONFIG")]
    config: Option<PathBuf>,

    /// Skip the file, directory and port checks, for a node on another machine
    #[arg(long)]
    settings_only: bool,

    #[command(flatten)]
    settings: ConfigFlags,
}

pub(crate) fn run(args: ConfigArgs) -> anyhow::Result<()> {
    match args.subcommand {
        ConfigCommand::Check(args) => check(&args),
        ConfigCommand::FromEureka(args) => from_eureka::run(&args, |path| path.parse::<BasePath>().is_ok()),
    }
}

fn check(args: &CheckArgs) -> anyhow::Result<()> {
    let variables = process_env_vars()?;
    let file = args.config.as_deref();
    let explained = Config::explain(&args.settings, file, variables.clone())?;
    print(&table(&explained))?;
    env_var_warnings(&variables, &cli_env_vars()).iter().for_each(|remark| print_to_stderr(remark));
    let config = Config::load(&args.settings, file, variables)?;
    check_placeholders(&explained)?;
    if let Some(warning) = node::peer_reachability_warning(&config) {
        print_to_stderr(&format!("warning: {warning}"));
    }
    // A joining node takes its membership from the cluster.
    if let Some(warning) =
        voter_count_warning(config.initial_cluster.len()).filter(|_| !config.joins_existing_cluster())
    {
        print_to_stderr(&format!("warning: initial_cluster has two nodes, and {warning}"));
    }
    if args.settings_only {
        config.check_listeners(local_peer_listener(&config))?;
        return print("\nthe settings are valid; files, directories and ports were not checked\n");
    }
    check_machine(&config)?;
    print("\na node can start with these settings\n")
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
fn check_machine(config: &Config) -> anyhow::Result<()> {
    logging::init(LogFormat::Human, &config.log_filter)?;
    let mut preflight = rs_registry_tools::cli::runtime()?.block_on(node::preflight(config));
    if preflight.is_running {
        print("\na node is running with this data directory, so the ports were not checked\n")?;
    }
    match preflight.problems.len() {
        0 => Ok(()),
        1 => Err(preflight.problems.remove(0)),
        many => {
            preflight.problems.iter().for_each(|problem| print_to_stderr(&one_line(problem)));
            bail!("configuration check failed with {many} errors")
        }
    }
}

fn table(explained: &[EffectiveSetting]) -> String {
    let cells = explained.iter().map(|setting| {
        let value = setting.value.as_deref().unwrap_or("-");
        (setting.key.as_str(), value, setting.origin.as_deref().unwrap_or("not set"))
    });
    let cells: Vec<(&str, &str, &str)> = cells.collect();
    let key_width = cells.iter().map(|(key, _, _)| key.len()).max().unwrap_or(0);
    let value_width = cells.iter().map(|(_, value, _)| value.chars().count()).max().unwrap_or(0);
    let lines = cells
        .iter()
        .map(|(key, value, origin)| format!("{key:key_width$}  {value:value_width$}  {origin}\n"));
    lines.collect()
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
