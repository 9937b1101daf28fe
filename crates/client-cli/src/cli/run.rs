//! `run`: keeps a service that has no Eureka client registered while it is healthy, and optionally starts it.

mod check;
mod external_ip;
mod host;
mod instance;
mod lifecycle;
mod listener;
mod registration;
mod registry;
mod supervise;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{ArgAction, Args};
use rs_registry_support::input::{SecretParser, integer_in_range, parse_duration};
use rustix::process::Signal;
use rustix::system::uname;
use tokio::net::TcpSocket;

use self::check::{CheckUrl, HealthCheck};
use self::host::ServiceHost;
use self::instance::{AdvertiseAddress, CommandInstance};
use self::lifecycle::{DrainConfig, LifecycleConfig};
use self::registry::RegistryClient;
use self::supervise::{RunPlan, supervise};
use super::nodes::NodesArgs;

/// Keep a command or a running service registered while it is healthy
///
/// The command is registered once it listens on its port or passes its health check, and is deregistered when
/// it exits. Nothing is registered while another process owns the port, and another process's lease is never
/// modified. On SIGTERM, the instance is drained before the command is signaled. Exits with the command's
/// exit code, or 128 plus the number of the signal that killed it.
///
/// Without a command, registers the service that listens on the port, on this machine or on --host. SIGTERM
/// then drains and deregisters the instance, leaves the service running, and exits with 0.
#[derive(Debug, Args)]
pub struct RunArgs {
    #[command(flatten)]
    nodes: NodesArgs,

    /// Application name
    #[arg(long, value_name = "NAME")]
    app: String,

    /// Host name or IP address of a service on another machine; a name is resolved for every check
    ///
    /// MySQL and MariaDB block a machine after 100 checks in a row without a login. Set max_connect_errors=4294967295 on
    /// the server, or run this command beside it, without --host.
    #[arg(long, value_name = "HOST", conflicts_with = "command", value_parser = SecretParser::<ServiceHost>::new())]
    host: Option<ServiceHost>,

    /// Port of the service; a command gets it in the PORT environment variable, and 0 picks a free one
    #[arg(
        long,
        value_name = "PORT",
        required_unless_present = "secure_port",
        value_parser = integer_in_range::<u16>(0..=u16::MAX)
    )]
    port: Option<u16>,

    /// Like --port, for a service that uses TLS
    #[arg(
        long,
        value_name = "PORT",
        conflicts_with = "port",
        value_parser = integer_in_range::<u16>(0..=u16::MAX)
    )]
    secure_port: Option<u16>,

    /// Health check path or URL, such as /health or http://127.0.0.1:8000/health [default: check that the
    /// port accepts connections]
    ///
    /// Certificates are not verified for https.
    #[arg(long, value_name = "URL", value_parser = SecretParser::<CheckUrl>::new())]
    check: Option<CheckUrl>,

    /// Interval between health checks
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_interval)]
    check_interval: Duration,

    /// Instance ID, which must be unique [default: HOST:APP:PORT]
    #[arg(long, value_name = "ID")]
    id: Option<String>,

    /// IP address to advertise; auto uses --host, or else the local address that routes to the registry
    ///
    /// If that is loopback, but both the node and the service listen beyond it, auto uses an address that other
    /// machines can reach.
    #[arg(long, value_name = "ADDRESS", default_value = "auto")]
    ip: AdvertiseAddress,

    /// VIP address that callers use to look up the instance [default: the application name]
    #[arg(long, value_name = "NAME")]
    vip: Option<String>,

    /// Zone of the instance, stored as the zone metadata key
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,

    /// Instance metadata; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value, action = ArgAction::Append)]
    meta: Vec<(String, String)>,

    /// Time to wait for client-side caches to expire after all callers see the instance as out of service
    #[arg(long, value_name = "DURATION", default_value = "40s", value_parser = parse_timeout)]
    settle: Duration,

    /// Maximum time to wait for callers to fetch the change
    #[arg(long, value_name = "DURATION", default_value = "120s", value_parser = parse_timeout)]
    drain_timeout: Duration,

    /// How long to wait, within --drain-timeout, for clients of Eureka peers and other sites [default: 60s
    /// with Eureka peers, 30s with sites only]
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout)]
    peer_wait: Option<Duration>,

    /// Assert that every caller has the recommended timeouts, so an unreachable node does not block the drain
    #[arg(long)]
    known_callers: bool,

    /// Stop immediately, without draining
    #[arg(long, conflicts_with_all = ["settle", "drain_timeout", "peer_wait", "known_callers"])]
    no_drain: bool,

    /// Signal used to stop the command
    #[arg(long, value_name = "SIGNAL", default_value = "SIGTERM", value_parser = stop_signal, requires = "command")]
    stop_signal: Signal,

    /// Kill the command if it is still running this long after the stop signal
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_timeout, requires = "command")]
    stop_timeout: Duration,

    /// The command and its arguments; omit it for a service that is already running
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// Returns the command's exit code, or 0 without one. If the options are invalid, the command is not started.
pub fn run(args: RunArgs) -> anyhow::Result<u8> {
    let has_command = !args.command.is_empty();
    let is_secure = args.secure_port.is_some();
    let port = match args.secure_port.or(args.port).unwrap_or_default() {
        0 if !has_command => {
            bail!("port 0 needs a command to start; pass the port that the service listens on")
        }
        0 => free_port().context("cannot find a free port")?,
        port => port,
    };
    let host = match &args.host {
        Some(host) => host.name().to_owned(),
        None => uname().nodename().to_string_lossy().into_owned(),
    };
    let check = match &args.host {
        Some(host) => HealthCheck::remote(host.clone(), args.check, port, is_secure)?,
        None => HealthCheck::new(args.check, port, is_secure)?,
    };
    let instance = CommandInstance {
        id: args.id.unwrap_or_else(|| format!("{host}:{}:{port}", args.app)),
        vip: args.vip.unwrap_or_else(|| args.app.clone()),
        app: args.app,
        address: args.ip,
        host: if args.ip == AdvertiseAddress::Auto { args.host } else { None },
        port,
        is_secure,
        metadata: metadata(args.meta, args.zone),
    };
    let drain = DrainConfig {
        settle: args.settle,
        timeout: args.drain_timeout,
        peer_wait: args.peer_wait,
        has_known_callers: args.known_callers,
    };
    let plan = RunPlan {
        command: args.command,
        port,
        check,
        registry: RegistryClient::new(args.nodes.client_preferring_token()?, instance, args.nodes.lane()?),
        config: LifecycleConfig {
            has_command,
            drain: (!args.no_drain).then_some(drain),
            stop_timeout: args.stop_timeout,
            check_interval: args.check_interval,
        },
        stop_signal: args.stop_signal,
    };
    let runtime = crate::cli::runtime()?;
    let code = runtime.block_on(supervise(plan));
    // A hanging DNS lookup must not delay the exit.
    runtime.shutdown_background();
    code
}

/// Another process could bind the port first, but that is unlikely: the kernel cycles through the range.
fn free_port() -> std::io::Result<u16> {
    // Unlike a listener, this does not set `SO_REUSEADDR`, with which macOS may pick a port in use on 127.0.0.1.
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::UNSPECIFIED, 0).into())?;
    Ok(socket.local_addr()?.port())
}

fn metadata(pairs: Vec<(String, String)>, zone: Option<String>) -> BTreeMap<String, String> {
    pairs.into_iter().chain(zone.map(|zone| ("zone".to_owned(), zone))).collect()
}

fn parse_key_value(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// The maximum that nodes accept for drain durations.
const MAX_DURATION: Duration = Duration::from_secs(3600);

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text).map_err(|error| error.to_string())?;
    if duration > MAX_DURATION { Err("is longer than 60m".to_owned()) } else { Ok(duration) }
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let duration = parse_timeout(text)?;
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
        _ => Err("expected SIGTERM, SIGINT, SIGQUIT, SIGHUP, SIGUSR1, SIGUSR2 or SIGWINCH"),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        args: RunArgs,
    }

    fn parse(argv: &[&str]) -> Result<RunArgs, String> {
        let argv = ["run", "--app", "orders", "--port", "8000"].iter().chain(argv);
        TestCli::try_parse_from(argv).map(|line| line.args).map_err(|error| error.to_string())
    }

    #[test]
    fn arguments_after_the_separator_go_to_the_command() {
        let args =
            parse(&["--settle", "2m", "--", "java", "-jar", "orders.jar", "--port", "1"]).expect("good");
        assert_eq!(args.command, ["java", "-jar", "orders.jar", "--port", "1"]);
        assert_eq!((args.port, args.settle), (Some(8000), Duration::from_secs(120)));
        assert_eq!((args.stop_signal, args.ip), (Signal::TERM, AdvertiseAddress::Auto));
    }

    #[test]
    fn invalid_options_are_explained() {
        for (argv, reason) in [
            (&["--settle", "40", "--", "true"][..], "use a number and a lowercase unit"),
            (&["--settle", "61m", "--", "true"], "longer than 60m"),
            (&["--check-interval", "0s", "--", "true"], "shorter than 100ms"),
            (&["--check", "http://u:secret@10.0.0.1/health", "--", "true"], "is on another machine"),
            (&["--meta", "version", "--", "true"], "expected KEY=VALUE"),
            (&["--stop-signal", "KILL", "--", "true"], "expected SIGTERM"),
            (&["--no-drain", "--settle", "1s", "--", "true"], "cannot be used with"),
            (&["--ip", "eth0", "--", "true"], "neither an IP address nor auto"),
            (&["--secure-port", "8443", "--", "true"], "cannot be used with"),
            (&["--host", "db1", "--", "true"], "cannot be used with"),
            (&["--host", "postgres://u:secret@db1"], "neither a host name nor an IP address"),
            (&["--stop-signal", "INT"], "COMMAND"),
            (&["--stop-timeout", "1s"], "COMMAND"),
        ] {
            let error = parse(argv).expect_err(reason);
            assert!(error.contains(reason) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn zone_is_added_to_metadata() {
        let meta = vec![("version".to_owned(), "7".to_owned())];
        let both = metadata(meta, Some("eu-1a".to_owned()));
        assert_eq!(
            both.into_iter().map(|(key, value)| key + "=" + &value).collect::<Vec<_>>(),
            ["version=7", "zone=eu-1a"]
        );
    }
}
