//! `import`: copies the registry of running Eureka servers into a cluster.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use hyper::{Method, StatusCode};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rs_registry_support::http_client::{HttpClient, ServerUrl};
use rs_registry_support::input::{CommaList, SecretParser, printable};
use rs_registry_support::tls::CertKeyFiles;
use serde_json::{Value, json};

use super::admin_client::{AdminClient, UNEXPECTED_RESPONSE, diagnose_unavailability};
use super::nodes::{Credentials, TlsArgs};
use super::output::OutputArgs;
use super::seconds::duration_in_range;
use super::{StopSignals, nodes, print_to_stderr};
use crate::import::{
    BatchWriter, CONNECT_TIMEOUT, Comparison, ContinuousImport, Dump, Freshness, Import, ImportError,
    ImportSource, NodeError, SERVICE_PATH, WriteError, check,
};

/// Copy the registry of running Eureka servers into a cluster, once or continuously
///
/// Registers every listed instance with its status and override. Instances that their own client or a
/// replicating server maintains in this cluster are not modified, so the command is safe to rerun. An
/// imported instance has a normal lease, which expires unless the client moves to this cluster, a Eureka
/// server replicates it, or --follow renews it.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Eureka service URLs, as configured in clients: http://USER:PASSWORD@HOST:8761/eureka/
    ///
    /// All servers are read. If several list the same instance, the newest entry wins.
    #[arg(
        long,
        value_name = "URL,…",
        value_parser = SecretParser::<CommaList<ServerUrl>>::new(),
        required_unless_present = "from_file",
        env = "RS_REGISTRY_FROM_URLS",
        hide_env_values = true
    )]
    from: Vec<CommaList<ServerUrl>>,

    /// Check a saved /eureka/apps response in JSON or XML, optionally gzipped; - reads stdin; requires
    /// --dry-run
    #[arg(long, value_name = "FILE", requires = "dry_run", conflicts_with = "follow")]
    from_file: Vec<PathBuf>,

    /// CA certificates (PEM) for the Eureka servers [default: the system trust store]
    #[arg(long, value_name = "FILE", env = "RS_REGISTRY_FROM_CA_FILE")]
    from_ca_file: Option<PathBuf>,

    /// Client certificate chain (PEM) to present to the Eureka servers; requires --from-key-file
    #[arg(long, value_name = "FILE", env = "RS_REGISTRY_FROM_CERT_FILE", requires = "from_key_file")]
    from_cert_file: Option<PathBuf>,

    /// Unencrypted private key (PEM) for --from-cert-file
    #[arg(long, value_name = "FILE", env = "RS_REGISTRY_FROM_KEY_FILE", requires = "from_cert_file")]
    from_key_file: Option<PathBuf>,

    /// File containing a bearer token for the Eureka servers, used for URLs without a user
    #[arg(long, value_name = "FILE", env = "RS_REGISTRY_FROM_TOKEN_FILE")]
    from_token_file: Option<PathBuf>,

    /// Node URLs of the target cluster: http://HOST:PORT or https://USER:PASSWORD@HOST:PORT
    /// [default: http://127.0.0.1:8761]
    ///
    /// The first node that accepts writes is used. If a URL has a path, it must end with the Eureka API path:
    /// https://PROXY/registry/eureka
    #[arg(
        long,
        visible_alias = "urls",
        value_name = "URL,…",
        value_parser = SecretParser::<CommaList<ServerUrl>>::new(),
        env = "RS_REGISTRY_URLS",
        hide_env_values = true
    )]
    to: Vec<CommaList<ServerUrl>>,

    #[command(flatten)]
    tls: TlsArgs,

    #[command(flatten)]
    credentials: Credentials,

    /// Write nothing; list by application what is misconfigured or would behave differently than on Eureka
    ///
    /// Needs no running cluster. With --to, it also counts the instances that the cluster already has.
    #[arg(long, conflicts_with = "follow")]
    dry_run: bool,

    /// Write nothing; list the differences, the overrides and the applications that renew on Eureka
    ///
    /// Exits with 1 if the sides differ. Do not run it in a loop: it bypasses Eureka's cache, and Eureka retains each
    /// such response until it restarts.
    #[arg(long, conflicts_with_all = ["follow", "dry_run", "from_file"])]
    compare: bool,

    /// Keep copying changes and renewing the listed instances until SIGTERM or Ctrl-C
    #[arg(long)]
    follow: bool,

    /// Interval between polls for changes
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "5s",
        requires = "follow",
        value_parser = duration_in_range(1..=300)
    )]
    interval: Duration,

    #[command(flatten)]
    output: OutputArgs,
}

impl ImportArgs {
    /// The target nodes. Empty for a dry run without `--to` if the source is a file or the default target.
    fn targets(&self) -> anyhow::Result<Vec<ServerUrl>> {
        if !self.to.is_empty() {
            return Ok(CommaList::concat(&self.to));
        }
        let default: ServerUrl = DEFAULT_TARGET.parse()?;
        // Eureka uses the same default port, so the default target may be the source server itself.
        let is_default = |url: &ServerUrl| {
            let ((host, port), (default_host, default_port)) = (url.host_and_port(), default.host_and_port());
            port == default_port && [default_host, "localhost", "::1"].contains(&host)
        };
        let is_unused = !self.from_file.is_empty() || CommaList::concat(&self.from).iter().any(is_default);
        Ok(if self.dry_run && is_unused { Vec::new() } else { vec![default] })
    }
}

const DEFAULT_TARGET: &str = "http://127.0.0.1:8761";

/// Timeout for one batch, including retries on all nodes.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of skipped instances to list.
const MAX_LISTED_INSTANCES: usize = 10;

/// Fails if any instance could not be imported.
pub fn run(args: ImportArgs) -> anyhow::Result<()> {
    let read_dump =
        |path: &PathBuf| Dump::read(path).with_context(|| format!("cannot read {}", path.display()));
    let dumps = args.from_file.iter().map(read_dump).collect::<anyhow::Result<_>>()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.context("cannot start the async runtime")?;
    let outcome = runtime.block_on(import(args, dumps));
    // Do not wait for source reads that are still in flight.
    runtime.shutdown_background();
    outcome
}

async fn import(args: ImportArgs, dumps: Vec<Dump>) -> anyhow::Result<()> {
    let (sources, mut writer) = endpoints(&args)?;
    if args.compare {
        return compare(&args, &sources, &writer).await;
    }
    let mut signals = StopSignals::listen().context("cannot listen for signals")?;
    let freshness = if args.follow || args.dry_run { Freshness::Cached } else { Freshness::Current };
    let work = async {
        let mut imported = Import::read(&sources, dumps, freshness).await?;
        imported.warnings.iter().for_each(|warning| print_to_stderr(&format!("warning: {warning}")));
        if args.dry_run {
            preview(&mut imported, &writer, !args.to.is_empty(), args.output).await?;
        } else {
            imported.compare(&writer).await?;
            if args.follow {
                imported.postpone_overrides();
            }
            write(&mut imported, &mut writer, args.output).await?;
        }
        anyhow::Ok(imported)
    };
    let imported = tokio::select! {
        imported = work => match imported {
            Ok(imported) => imported,
            Err(error) if is_unavailable(&error) => {
                let nodes = AdminClient::new(args.targets()?, &args.tls, &args.credentials)?;
                return Err(error.context(diagnose_unavailability(&nodes).await));
            }
            Err(error) => return Err(error),
        },
        signal = signals.next() => bail!("interrupted by {signal}; instances imported so far remain, and it is safe to run it again"),
    };
    if args.follow {
        let syncer = ContinuousImport::new(sources, imported, writer, args.interval);
        return follow(syncer, signals, args.output).await;
    }
    if args.dry_run { Ok(()) } else { finish(&imported, args.output) }
}

/// Fails if the sides differ, or if any server cannot be read.
async fn compare(args: &ImportArgs, sources: &[ImportSource], writer: &BatchWriter) -> anyhow::Result<()> {
    let cluster = writer.read(true).await?;
    let mut servers = Vec::new();
    for source in sources {
        let listing = source.read(Freshness::Current).await?;
        if let Some(warning) = &listing.warning {
            print_to_stderr(&format!("warning: {warning}"));
        }
        servers.push((source.url().to_string(), listing));
    }
    let mut comparison = Comparison::new(&servers, &cluster);
    let nodes = AdminClient::new(args.targets()?, &args.tls, &args.credentials)?;
    for app in cluster.listed.iter().map(|(key, _)| key.app.as_str()).collect::<BTreeSet<_>>() {
        let path = format!("/api/applications/{}", utf8_percent_encode(app, NON_ALPHANUMERIC));
        let detail = nodes.request(Method::GET, &path, None).await?.into_body()?;
        let count = detail["renewed_elsewhere"].as_u64().context(UNEXPECTED_RESPONSE)?;
        if count > 0 {
            *comparison.renewing_on_eureka.entry(app.to_owned()).or_default() += usize::try_from(count)?;
        }
    }
    args.output.print(&comparison.to_string(), &json!(comparison))?;
    ensure!(comparison.is_same(), "the sides differ; a recent change can take 35 s to arrive");
    Ok(())
}

/// Whether the import failed with a 503. The response omits the cause; see `diagnose_unavailability`.
fn is_unavailable(error: &anyhow::Error) -> bool {
    let reason = match error.downcast_ref() {
        Some(ImportError::Nodes(reason)) => reason,
        Some(ImportError::Unfinished { reason, .. }) => reason,
        _ => return false,
    };
    let WriteError::Unavailable(last) = reason else {
        return false;
    };
    matches!(**last, NodeError::Status(_, StatusCode::SERVICE_UNAVAILABLE))
}

/// Creates the source clients and the cluster writer.
fn endpoints(args: &ImportArgs) -> anyhow::Result<(Vec<ImportSource>, BatchWriter)> {
    let (from, to) = (CommaList::concat(&args.from), args.targets()?);
    if let Some(both) = from.iter().find(|from| to.iter().any(|to| to.authority() == from.authority())) {
        bail!("{both} is in both --from and --to; its leases would never expire");
    }
    let ca_file = args.from_ca_file.as_deref();
    let source_client = match args.from_cert_file.clone().zip(args.from_key_file.clone()) {
        Some((cert_file, key_file)) => {
            HttpClient::with_certificate(ca_file, CertKeyFiles { cert_file, key_file }, CONNECT_TIMEOUT)?
        }
        None => HttpClient::new(ca_file, CONNECT_TIMEOUT).context("--from-ca-file")?,
    };
    source_client.preload_roots(&from).context("--from-ca-file")?;
    let target_client = args.tls.client(&to, CONNECT_TIMEOUT)?;
    let service = |url: ServerUrl| url.or_path(SERVICE_PATH);
    let token = Credentials::from_token_file(args.from_token_file.clone());
    let mut sources = Vec::new();
    for url in from.into_iter().map(service) {
        sources.push(
            ImportSource::new(source_client.clone(), url.clone()).with_token(token.apply_to(vec![url])?),
        );
    }
    let nodes =
        args.credentials.apply_to(to.into_iter().map(nodes::without_options).map(service).collect())?;
    Ok((sources, BatchWriter::new(target_client, nodes, WRITE_TIMEOUT)))
}

/// Prints the pre-migration check and what would be written. The cluster is optional unless `--to` is set.
async fn preview(
    imported: &mut Import,
    writer: &BatchWriter,
    requires_cluster: bool,
    output: OutputArgs,
) -> anyhow::Result<()> {
    let report = check(imported);
    output.print_if_text(&format!("{}\n{report}", summarize(imported)))?;
    let compared = imported.compare(writer).await;
    let existing = compared.is_ok().then(|| imported.existing_count());
    output.print_if_json(&json!({
        "dry_run": true,
        "read": summary_json(imported),
        "check": report.json(),
        "to_register": existing.map(|existing| imported.instances - existing),
        "existing": existing,
    }))?;
    if requires_cluster {
        compared?;
    }
    output.print_if_text(&match existing {
        Some(existing) => {
            format!("{} to be registered, {existing} already exist\n", imported.instances - existing)
        }
        None => "not compared with a cluster; pass --to to see which instances it already has\n".to_owned(),
    })
}

async fn write(imported: &mut Import, writer: &mut BatchWriter, output: OutputArgs) -> anyhow::Result<()> {
    let bar = bar(imported.instances);
    imported.write(writer, |done| bar.set_position(done as u64)).await?;
    bar.finish_and_clear();
    let json = json!({"dry_run": false, "read": summary_json(imported), "written": imported.stats});
    output.print(&format!("{}{}\n", summarize(imported), imported.stats), &json)
}

async fn follow(
    mut syncer: ContinuousImport,
    mut signals: StopSignals,
    output: OutputArgs,
) -> anyhow::Result<()> {
    let signal = tokio::select! {
        never = syncer.run(|event| print_to_stderr(&event.to_string())) => match never {},
        signal = signals.next() => signal,
    };
    let stats = syncer.stats();
    let json = json!({"signal": signal, "written": stats});
    output.print(&format!("{signal}; since the first import: {stats}\n{LEASE_NOTICE}"), &json)
}

/// Reports the result of a run without `--follow`.
fn finish(imported: &Import, output: OutputArgs) -> anyhow::Result<()> {
    output.print_if_text(LEASE_NOTICE)?;
    match imported.stats.failed {
        0 => Ok(()),
        failed => bail!("{failed} instances could not be written; run it again"),
    }
}

const LEASE_NOTICE: &str = "Imported instances expire with their leases unless their clients move to this cluster, a Eureka \
 server replicates them, or import --follow renews them\n";

/// Summarizes what was read from each source.
fn summarize(imported: &Import) -> String {
    let mut lines = Vec::new();
    for source in &imported.sources {
        lines.push(match &source.read {
            Ok(count) => format!("{}: {count} instances", source.url),
            Err(error) => format!("not read: {error}"),
        });
    }
    lines.extend(imported.dumps.iter().map(|(path, count)| format!("{}: {count} instances", path.display())));
    lines.push(format!("{} instances of {} applications", imported.instances, imported.applications));
    let skipped = imported.skipped.count();
    if skipped > 0 {
        lines.push(format!("{skipped} skipped:"));
        let listed = imported.skipped.reasons().take(MAX_LISTED_INSTANCES);
        lines.extend(listed.map(|(name, reason)| format!("  {name}: {reason}")));
    }
    if skipped > MAX_LISTED_INSTANCES {
        lines.push(format!("  and {} more", skipped - MAX_LISTED_INSTANCES));
    }
    lines.iter().map(|line| printable(line) + "\n").collect()
}

/// The JSON form of [`summarize`].
fn summary_json(imported: &Import) -> Value {
    let servers = imported.sources.iter().map(|source| {
        let error = source.read.as_ref().err().map(ToString::to_string);
        json!({"url": source.url.to_string(), "instances": source.read.as_ref().ok(), "error": error})
    });
    let files = imported
        .dumps
        .iter()
        .map(|(path, count)| json!({"file": path.to_string_lossy(), "instances": count}));
    let skipped =
        imported.skipped.reasons().map(|(name, reason)| json!({"instance": name, "reason": reason}));
    json!({
        "servers": servers.collect::<Vec<_>>(),
        "files": files.collect::<Vec<_>>(),
        "instances": imported.instances,
        "applications": imported.applications,
        "skipped_count": imported.skipped.count(),
        "skipped": skipped.collect::<Vec<_>>(),
    })
}

fn bar(instances: usize) -> ProgressBar {
    const DRAWS_PER_SECOND: u8 = 5;
    let style = ProgressStyle::with_template("importing [{bar:40}] {pos}/{len}");
    let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
    // Nothing is drawn without a terminal.
    ProgressBar::with_draw_target(
        Some(instances as u64),
        ProgressDrawTarget::stderr_with_hz(DRAWS_PER_SECOND),
    )
    .with_style(style.progress_chars("=> "))
    .with_finish(ProgressFinish::AndClear)
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    #[test]
    fn a_dry_run_skips_the_default_target_for_a_dump_or_a_local_eureka_server() {
        for (options, expected) in [
            ("--dry-run --from http://eureka:8761", Some(DEFAULT_TARGET)),
            ("--from http://localhost:8761", Some(DEFAULT_TARGET)),
            ("--dry-run --from http://localhost:8761", None),
            ("--dry-run --from http://127.0.0.1:8761/eureka/", None),
            ("--dry-run --from-file apps.json", None),
            ("--dry-run --from-file apps.json --to http://node1", Some("http://node1")),
        ] {
            let command = ImportArgs::augment_args(Command::new("import")).no_binary_name(true);
            let matches =
                command.mut_args(|arg| arg.env(None)).try_get_matches_from(options.split(' ')).unwrap();
            let targets = ImportArgs::from_arg_matches(&matches).unwrap().targets().unwrap();
            assert_eq!(targets.first().map(ToString::to_string).as_deref(), expected, "{options}");
        }
    }
}
