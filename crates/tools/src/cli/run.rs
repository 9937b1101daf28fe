//! `run`: runs a command that knows nothing of the registry, and keeps it registered while it works.

mod check;
mod child;
mod health;
mod holder;
mod instance;
mod lifecycle;
mod listener;
mod registration;
mod registry;
mod signals;
mod supervise;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use anyhow::Context;
use clap::{ArgAction, Args};
use rustix::process::Signal;
use rustix::system::uname;

use self::check::{Check, CheckUrl};
use self::instance::{Address, Instance};
use self::lifecycle::{DrainRules, Rules};
use self::registry::Registry;
use self::supervise::{Plan, supervise};
use super::nodes::NodesArgs;
use crate::input::{SecretParser, parse_duration, whole_number};

/// Runs a command, and keeps it registered while it works
///
/// The command is registered when it listens at its port or passes its check, and its lease is cancelled when it ends.
/// While another process has its port, nothing is registered, and a lease of another process is left alone. On SIGTERM
/// it is first taken out of service, and gets its signal when its callers know. The exit code is the command's, or 128
/// and the number of the signal that killed it.
#[derive(Debug, Args)]
pub struct RunArgs {
    #[command(flatten)]
    nodes: NodesArgs,

    /// Name of the application
    #[arg(long, value_name = "NAME")]
    app: String,

    /// Port of the command, which finds it in the environment variable PORT; 0 chooses a free one
    #[arg(
        long,
        value_name = "PORT",
        required_unless_present = "secure_port",
        value_parser = whole_number::<u16>(0..=u16::MAX)
    )]
    port: Option<u16>,

    /// The same, in place of --port, for a command that speaks TLS there
    #[arg(
        long,
        value_name = "PORT",
        conflicts_with = "port",
        value_parser = whole_number::<u16>(0..=u16::MAX)
    )]
    secure_port: Option<u16>,

    /// Path or URL that answers with a success while the command works, such as /health or
    /// http://127.0.0.1:8000/health [default: it listens at its port]
    ///
    /// With https, any certificate is accepted.
    #[arg(long, value_name = "URL", value_parser = SecretParser::<CheckUrl>::new())]
    check: Option<CheckUrl>,

    /// Time between two checks
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = interval)]
    check_interval: Duration,

    /// Id of the instance, which no other may have at the same time [default: HOST:APP:PORT]
    #[arg(long, value_name = "ID")]
    id: Option<String>,

    /// Address at which callers reach the command; auto is the one that leads to the registry
    #[arg(long, value_name = "ADDRESS", default_value = "auto")]
    ip: Address,

    /// Virtual address by which callers look it up [default: the name of the application]
    #[arg(long, value_name = "NAME")]
    vip: Option<String>,

    /// Zone of the instance, as its metadata zone
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,

    /// Metadata of the instance; can be given several times
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_and_value, action = ArgAction::Append)]
    meta: Vec<(String, String)>,

    /// Time for caches inside the callers, after all of them have read that the instance is out of service
    #[arg(long, value_name = "DURATION", default_value = "40s", value_parser = patience)]
    settle: Duration,

    /// Longest time to wait for callers that have not read it
    #[arg(long, value_name = "DURATION", default_value = "120s", value_parser = patience)]
    drain_timeout: Duration,

    /// How long to wait, within --drain-timeout, for clients of Eureka peers and other sites [default: 60s with Eureka
    /// peers, 30s with sites only]
    #[arg(long, value_name = "DURATION", value_parser = patience)]
    peer_wait: Option<Duration>,

    /// Stops the command at once, without waiting for its callers
    #[arg(long, conflicts_with_all = ["settle", "drain_timeout", "peer_wait"])]
    no_drain: bool,

    /// Signal that asks the command to stop
    #[arg(long, value_name = "SIGNAL", default_value = "SIGTERM", value_parser = stop_signal)]
    stop_signal: Signal,

    /// The command is killed if it still runs so long after that signal
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = patience)]
    stop_timeout: Duration,

    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// Returns the exit code of the command.
///
/// # Errors
/// If the options cannot be used. The command is not started then.
pub fn run(args: RunArgs) -> anyhow::Result<u8> {
    let is_secure = args.secure_port.is_some();
    let port = match args.secure_port.or(args.port).unwrap_or_default() {
        0 => free_port().context("cannot find a free port")?,
        port => port,
    };
    let host = uname().nodename().to_string_lossy().into_owned();
    let instance = Instance {
        id: args.id.unwrap_or_else(|| format!("{host}:{}:{port}", args.app)),
        vip: args.vip.unwrap_or_else(|| args.app.clone()),
        app: args.app,
        address: args.ip,
        port,
        is_secure,
        metadata: metadata(args.meta, args.zone),
    };
    let drain = DrainRules { settle: args.settle, timeout: args.drain_timeout, peer_wait: args.peer_wait };
    let plan = Plan {
        command: args.command,
        port,
        check: Check::new(args.check, port, is_secure)?,
        registry: Registry::new(args.nodes.client_by_token()?, instance, args.nodes.lane()?),
        rules: Rules {
            drain: (!args.no_drain).then_some(drain),
            stop_timeout: args.stop_timeout,
            check_interval: args.check_interval,
        },
        stop_signal: args.stop_signal,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot start the runtime")?;
    let code = runtime.block_on(supervise(plan));
    // A name lookup that hangs must not delay the exit.
    runtime.shutdown_background();
    code
}

/// Another process could take the port before the command does, but the kernel gives each port once before it repeats.
fn free_port() -> std::io::Result<u16> {
    Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0))?.local_addr()?.port())
}

fn metadata(given: Vec<(String, String)>, zone: Option<String>) -> BTreeMap<String, String> {
    given.into_iter().chain(zone.map(|zone| ("zone".to_owned(), zone))).collect()
}

fn key_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or("write KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Nodes accept no longer times for a drain.
const LONGEST: Duration = Duration::from_secs(3600);

fn patience(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text).map_err(|error| error.to_string())?;
    if duration > LONGEST { Err("is longer than 60m".to_owned()) } else { Ok(duration) }
}

fn interval(text: &str) -> Result<Duration, String> {
    let duration = patience(text)?;
    if duration < Duration::from_millis(100) { Err("is shorter than 100ms".to_owned()) } else { Ok(duration) }
}

fn stop_signal(text: &str) -> Result<Signal, &'static str> {
    match text.strip_prefix("SIG").unwrap_or(text) {
        "TERM" => Ok(Signal::TERM),
        "INT" => Ok(Signal::INT),
        "QUIT" => Ok(Signal::QUIT),
        "HUP" => Ok(Signal::HUP),
        "USR1" => Ok(Signal::USR1),
        "USR2" => Ok(Signal::USR2),
        "WINCH" => Ok(Signal::WINCH),
        _ => Err("write SIGTERM, SIGINT, SIGQUIT, SIGHUP, SIGUSR1, SIGUSR2 or SIGWINCH"),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: RunArgs,
    }

    fn parse(words: &[&str]) -> Result<RunArgs, String> {
        let words = ["run", "--app", "orders", "--port", "8000"].iter().chain(words);
        Line::try_parse_from(words).map(|line| line.args).map_err(|error| error.to_string())
    }

    #[test]
    fn options_of_the_command_are_its_own() {
        let args =
            parse(&["--settle", "2m", "--", "java", "-jar", "orders.jar", "--port", "1"]).expect("good");
        assert_eq!(args.command, ["java", "-jar", "orders.jar", "--port", "1"]);
        assert_eq!((args.port, args.settle), (Some(8000), Duration::from_secs(120)));
        assert_eq!((args.stop_signal, args.ip), (Signal::TERM, Address::Auto));
    }

    #[test]
    fn a_wrong_option_is_explained() {
        for (words, reason) in [
            (&["--settle", "40", "--", "true"][..], "use a number and a unit"),
            (&["--settle", "61m", "--", "true"], "longer than 60m"),
            (&["--check-interval", "0s", "--", "true"], "shorter than 100ms"),
            (&["--check", "http://u:secret@10.0.0.1/health", "--", "true"], "is on another machine"),
            (&["--meta", "version", "--", "true"], "write KEY=VALUE"),
            (&["--stop-signal", "KILL", "--", "true"], "write SIGTERM"),
            (&["--no-drain", "--settle", "1s", "--", "true"], "cannot be used with"),
            (&["--ip", "eth0", "--", "true"], "neither an IP address nor auto"),
            (&["--secure-port", "8443", "--", "true"], "cannot be used with"),
            (&[], "COMMAND"),
        ] {
            let error = parse(words).expect_err(reason);
            assert!(error.contains(reason) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn the_zone_is_metadata() {
        let meta = vec![("version".to_owned(), "7".to_owned())];
        let both = metadata(meta, Some("eu-1a".to_owned()));
        assert_eq!(
            both.into_iter().map(|(key, value)| key + "=" + &value).collect::<Vec<_>>(),
            ["version=7", "zone=eu-1a"]
        );
    }
}
