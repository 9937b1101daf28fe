//! Finds the node that `health` checks when it has no URLs.

use std::ffi::OsStr;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use anyhow::Context;
use clap::parser::ValueSource;
use clap::{ArgMatches, FromArgMatches};
use rs_registry_client_cli::cli::health;
pub(super) use rs_registry_client_cli::cli::health::HealthArgs;
use rs_registry_support::http_client::ServerUrl;

use super::command;
use super::serve::ServeArgs;
use crate::config::{Config, ConfigFlags, EffectiveSetting, process_env_vars};

/// A container's health check inherits the variables of the main process, but can find its flags only here.
const MAIN_PROCESS_COMMAND_LINE: &str = "/proc/1/cmdline";
const DEFAULT_HTTP_ADDR: &str = "127.0.0.1:8761";

pub(super) fn run(args: &HealthArgs, root_matches: &ArgMatches) -> anyhow::Result<()> {
    if root_matches.subcommand_matches("health").is_some_and(prefers_urls) {
        return health::run(args, None);
    }
    let url = local_node_url(args.config.as_deref())
        .context("cannot read the node's settings; fix them, or pass --urls")?;
    health::run(args, Some(&url))
}

/// URLs take precedence over a config file, except that a flag overrides a variable.
fn prefers_urls(matches: &ArgMatches) -> bool {
    match matches.value_source("urls") {
        Some(ValueSource::CommandLine) => true,
        Some(ValueSource::EnvVariable) => matches.value_source("config") != Some(ValueSource::CommandLine),
        _ => false,
    }
}

fn local_node_url(file: Option<&Path>) -> anyhow::Result<ServerUrl> {
    let command_line = fs::read(MAIN_PROCESS_COMMAND_LINE).unwrap_or_default();
    let variables = process_env_vars()?;
    // Skip validation: outside a container, the node may have required settings in flags that are not visible.
    let settings = match serve_args(&command_line) {
        Some(serve) => Config::explain(&serve.settings, serve.config.as_deref().or(file), variables)?,
        None => Config::explain(&ConfigFlags::default(), file, variables)?,
    };
    listener_url(&settings)
}

/// Parses NUL-terminated arguments that run `rs-registry serve`, directly or through an init such as tini.
fn serve_args(command_line: &[u8]) -> Option<ServeArgs> {
    let words: Vec<&OsStr> =
        command_line.strip_suffix(&[0])?.split(|byte| *byte == 0).map(OsStr::from_bytes).collect();
    let start = words
        .windows(2)
        .position(|pair| Path::new(pair[0]).ends_with("rs-registry") && pair[1] == "serve")?;
    let matches = command().try_get_matches_from(words.into_iter().skip(start)).ok()?;
    ServeArgs::from_arg_matches(matches.subcommand_matches("serve")?).ok()
}

/// Omits `http_base_path`, because a node also serves every route without it.
fn listener_url(settings: &[EffectiveSetting]) -> anyhow::Result<ServerUrl> {
    let text = value_of(settings, "http_addr").unwrap_or(DEFAULT_HTTP_ADDR);
    let mut addr: SocketAddr = text.parse().with_context(|| format!("invalid http_addr {text:?}"))?;
    if addr.ip().is_unspecified() {
        // A node on [::] accepts IPv4 too, and many containers have no IPv6.
        addr.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let scheme = if value_of(settings, "tls_cert_file").is_some() { "https" } else { "http" };
    format!("{scheme}://{addr}")
        .parse::<ServerUrl>()
        .with_context(|| format!("cannot connect to http_addr {text:?}"))
}

fn value_of<'s>(settings: &'s [EffectiveSetting], key: &str) -> Option<&'s str> {
    settings.iter().find(|setting| setting.key == key)?.value.as_deref()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url_for(line: &str) -> Option<String> {
        let command_line = line.replace(' ', "\0") + "\0";
        let serve = serve_args(command_line.as_bytes())?;
        let settings = Config::explain(&serve.settings, None, Vec::new()).expect(line);
        Some(listener_url(&settings).expect(line).to_string())
    }

    #[test]
    fn url_follows_the_flags_of_the_main_process() {
        for (line, url) in [
            ("/rs-registry serve", "http://127.0.0.1:8761"),
            ("/rs-registry serve --node-id 2", "http://127.0.0.1:8761"),
            ("/rs-registry serve --http-addr [::]:9032", "http://127.0.0.1:9032"),
            ("/sbin/docker-init -- /rs-registry serve --http-addr=[::1]:9032", "http://[::1]:9032"),
            ("rs-registry serve --http-addr 0.0.0.0:9032 --tls-cert-file a.pem", "https://127.0.0.1:9032"),
        ] {
            assert_eq!(url_for(line).as_deref(), Some(url), "{line}");
        }
    }

    #[test]
    fn other_main_processes_are_ignored() {
        for line in ["", "/sbin/init", "/rs-registry dev", "/other serve --http-addr 127.0.0.1:9032"] {
            assert_eq!(url_for(line), None, "{line}");
        }
    }
}
