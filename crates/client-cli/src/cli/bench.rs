//! `bench`: load tests any server that implements the Eureka protocol.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::{Args, Subcommand};
use rs_registry_support::http_client::{ServerUrl, tls_config};
use rs_registry_support::input::{CommaList, SecretParser, integer_in_range};
use rustls::client::Resumption;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::StopSignals;
use super::output::OutputArgs;
use super::seconds::{duration_in_range, whole_seconds_in_range};
use crate::auth_failure::AuthFailure;
use crate::bench::plan::{BenchPlan, ClientTiming, DocumentKind, Resource, Workload};
use crate::bench::report::BenchReport;
use crate::cli::nodes::Credentials;
use crate::cli::{print, print_to_stderr};

/// Benchmark any Eureka-compatible server or cluster
#[derive(Debug, Args)]
pub struct BenchArgs {
    #[command(subcommand)]
    workload: WorkloadCommand,
}

#[derive(Debug, Subcommand)]
enum WorkloadCommand {
    /// Register the same instances repeatedly
    Register(Common),
    /// Renew the same instances repeatedly
    Renew(Common),
    /// Fetch the registry, an application or an instance
    Fetch {
        #[command(flatten)]
        common: Common,
        /// Resource to fetch
        #[arg(long, value_enum, default_value = "apps")]
        resource: Resource,
        /// Do not request compressed responses
        #[arg(long)]
        no_gzip: bool,
    },
    /// Fetch the delta of recent changes
    Delta {
        #[command(flatten)]
        common: Common,
        /// Do not request compressed responses
        #[arg(long)]
        no_gzip: bool,
    },
    /// Register new instances (500 per second, or --rate) and measure replication delay to the other servers
    Visible(Common),
    /// Simulate --instances clients that renew and fetch the delta at Eureka's intervals; ignores --rate
    Paced {
        #[command(flatten)]
        common: Common,
        /// Renewal interval of each client
        #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration_in_range(1..=86_400))]
        renew_interval: Duration,
        /// Fetch interval of each client
        #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration_in_range(1..=86_400))]
        fetch_interval: Duration,
        /// Give each client its own connection, on which it also registers and fetches the registry; ignores --connections
        #[arg(long)]
        connection_per_client: bool,
        /// Time after which a client with its own connection tries the next server
        #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration_in_range(1..=30), requires = "connection_per_client")]
        timeout: Duration,
    },
}

#[derive(Debug, Args)]
struct Common {
    /// Server URLs: http://HOST:PORT or https://HOST:PORT, optionally with the Eureka API path, such as /eureka/v2
    ///
    /// Connections are spread across the servers. For basic authentication, use
    /// http://USER:PASSWORD@HOST:PORT.
    #[arg(long, value_name = "URL,…", value_parser = SecretParser::<CommaList<ServerUrl>>::new(), required = true)]
    urls: Vec<CommaList<ServerUrl>>,

    /// CA certificates (PEM) for https:// servers [default: the system trust store]
    #[arg(long, value_name = "FILE", env = "RS_REGISTRY_CA_FILE")]
    ca_file: Option<PathBuf>,

    #[command(flatten)]
    credentials: Credentials,

    /// Number of connections, each with one request in flight; paced opens N for renewals and N for fetches
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = integer_in_range::<u32>(1..=10_000))]
    connections: u32,

    /// Measurement duration
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration_in_range(1..=86_400))]
    duration: Duration,

    /// Warm-up duration, excluded from the results
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = duration_in_range(0..=3_600))]
    warm_up: Duration,

    /// Number of instances to register before the measurement
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = integer_in_range::<u32>(1..=1_000_000))]
    instances: u32,

    /// Number of instances per application
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = integer_in_range::<u32>(1..=100_000))]
    instances_per_app: u32,

    /// Prefix for application names; concurrent runs need different prefixes
    #[arg(long, value_name = "NAME", default_value = "BENCH", value_parser = app_prefix)]
    app_prefix: String,

    /// Size of the registration documents
    #[arg(long, value_enum, default_value = "spring")]
    document: DocumentKind,

    /// Lease duration; must be longer than the run
    #[arg(long = "lease", value_name = "DURATION", default_value = "1h", value_parser = whole_seconds_in_range(1..=2_147_483))]
    lease_secs: u32,

    /// Requests per second across all connections [default: 0, unthrottled]
    ///
    /// The schedule does not slow down for late responses. Latency is measured from the scheduled send time.
    #[arg(long, value_name = "N", value_parser = integer_in_range::<u32>(0..=1_000_000))]
    rate: Option<u32>,

    /// Number of worker threads
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = integer_in_range::<u16>(1..=64))]
    threads: u16,

    /// Leave the instances registered after the run
    #[arg(long)]
    keep: bool,

    #[command(flatten)]
    output: OutputArgs,

    /// Exit with status 0 even if requests failed
    #[arg(long)]
    allow_errors: bool,
}

const MAX_APP_PREFIX_BYTES: usize = 64;

/// Runs the benchmark and prints the report. Failed requests are an error unless `--allow-errors` is set.
pub fn run(args: BenchArgs) -> anyhow::Result<()> {
    let (workload, common) = args.workload.split();
    let plan = common.plan(workload)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(usize::from(common.threads))
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    let report = runtime.block_on(measure(&plan))?;
    print(&if common.output.is_json() {
        format!("{}\n", serde_json::to_string(&report)?)
    } else {
        report.to_string()
    })?;
    if report.cleanup.is_some_and(|cleanup| cleanup.left > 0) {
        bail!("some instances could not be deregistered; they remain until their leases expire");
    }
    if report.errors > 0 && !common.allow_errors {
        bail!("{} requests failed; pass --allow-errors to ignore failures", report.errors);
    }
    Ok(())
}

async fn measure(plan: &BenchPlan) -> anyhow::Result<BenchReport> {
    let signals = StopSignals::listen().context("cannot listen for signals")?;
    let (stop, stopped) = oneshot::channel();
    // Use a separate task so that a second signal is always handled. Dropping the set aborts it.
    let mut watcher = JoinSet::new();
    watcher.spawn(watch(signals, stop));
    let stopped = async {
        match stopped.await {
            Ok(signal) => signal,
            // The watcher has exited, so no signal can arrive.
            Err(_) => std::future::pending().await,
        }
    };
    crate::bench::run(plan, stopped).await.map_err(|error| {
        // The failed URL may have gained the Eureka API path.
        let failed_url = format!("{}/", error.unauthorized_url().unwrap_or_default());
        match plan.urls.iter().find(|url| failed_url.starts_with(&format!("{url}/"))) {
            Some(url) => anyhow!("{error}; {}", AuthFailure::unexplained(url)),
            None => error.into(),
        }
    })
}

/// Forwards the first signal, and exits the process on the second.
async fn watch(mut signals: StopSignals, stop: oneshot::Sender<&'static str>) {
    let signal = signals.next().await;
    print_to_stderr(&format!(
        "{signal}: deregistering the instances; a second signal leaves them until their leases expire"
    ));
    let _ = stop.send(signal);
    let signal = signals.next().await;
    print_to_stderr(&format!("{signal} during cleanup: exiting immediately"));
    std::process::exit(1);
}

impl WorkloadCommand {
    fn split(self) -> (Workload, Common) {
        match self {
            Self::Register(common) => (Workload::Register, common),
            Self::Renew(common) => (Workload::Renew, common),
            Self::Fetch { common, resource, no_gzip } => {
                (Workload::Fetch { resource, gzip: !no_gzip }, common)
            }
            Self::Delta { common, no_gzip } => (Workload::Delta { gzip: !no_gzip }, common),
            Self::Visible(common) => (Workload::Visible, common),
            Self::Paced { common, renew_interval, fetch_interval, connection_per_client, timeout } => {
                let renew = renew_interval;
                let fetch = fetch_interval;
                if connection_per_client {
                    let timing = ClientTiming { renew, fetch, timeout };
                    return (Workload::Clients(timing), Common { connections: common.instances, ..common });
                }
                (Workload::Paced { renew, fetch }, common)
            }
        }
    }
}

impl Common {
    /// Builds the plan, reading any credential files.
    fn plan(&self, workload: Workload) -> anyhow::Result<BenchPlan> {
        let urls = CommaList::concat(&self.urls);
        let mut tls =
            urls.iter().any(ServerUrl::is_https).then(|| tls_config(self.ca_file.as_deref())).transpose()?;
        if let Some(tls) = &mut tls {
            // Real clients are separate processes, so they cannot resume each other's sessions.
            tls.resumption = Resumption::disabled();
        }
        Ok(BenchPlan {
            workload,
            urls: self.credentials.apply_to(urls)?.current().to_vec(),
            tls: tls.map(Arc::new),
            connections: self.connections as usize,
            warm_up: self.warm_up,
            duration: self.duration,
            instances: self.instances as usize,
            instances_per_app: self.instances_per_app as usize,
            app_prefix: self.app_prefix.clone(),
            document: self.document,
            lease_secs: self.lease_secs,
            keep: self.keep,
            rate: workload.rate(self.rate),
        })
    }
}

/// Parses a prefix of URL-safe characters and uppercases it, as servers do.
fn app_prefix(text: &str) -> Result<String, String> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if text.is_empty() || text.len() > MAX_APP_PREFIX_BYTES || !text.bytes().all(plain) {
        return Err(format!("expected 1 to {MAX_APP_PREFIX_BYTES} characters from a-z A-Z 0-9 . _ -"));
    }
    Ok(text.to_ascii_uppercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn app_prefix_is_validated_and_uppercased() {
        assert_eq!(app_prefix("bench-2").as_deref(), Ok("BENCH-2"));
        for text in ["", "a b", "a/b", &"a".repeat(65)] {
            assert!(app_prefix(text).is_err(), "{text}");
        }
    }
}
