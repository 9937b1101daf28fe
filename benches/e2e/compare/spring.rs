//! Benchmarks Spring Cloud's Eureka server, standalone or as three peers. Uses the server from
//! `tests/system/differential`, but with default server and JVM settings.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rs_registry_testkit::{ChildProcess, Request, free_addr, until_within};

use super::config::{BenchMetric, MetricGroup};
use super::ours::{
    CONNECTIONS, READ_INSTANCES, StartupTimer, WRITE_INSTANCES, max_rss_with_instances, measure_paced_cpu,
    measure_reads, measure_writes, probe_instance,
};
use super::production::Tls;
use super::results::BenchRound;
use crate::common::{LoadCommand, OutputDir};

pub struct Spring<'a> {
    output: &'a OutputDir,
    jar: PathBuf,
}

struct EurekaCluster {
    addrs: Vec<SocketAddr>,
    pids: Vec<u32>,
    start_ms: f64,
    _processes: Vec<ChildProcess>,
}

const EUREKA_DEFAULT_ARGS: [&str; 6] = [
    "--server.tomcat.threads.max=200",
    "--eureka.server.use-read-only-response-cache=true",
    "--eureka.server.response-cache-auto-expiration-in-seconds=180",
    "--eureka.server.enable-self-preservation=true",
    "--eureka.server.eviction-interval-timer-in-ms=60000",
    "--eureka.server.delta-retention-timer-interval-in-ms=30000",
];
const STARTUP_TIMEOUT: Duration = Duration::from_secs(240);
/// JIT warm-up time per JVM and write workload.
const JVM_WARM_UP_SECS: usize = 20;

impl<'a> Spring<'a> {
    /// Builds the Eureka server. Requires a JDK and Maven.
    pub fn build(output: &'a OutputDir) -> anyhow::Result<Self> {
        eprintln!("building the Eureka server");
        let pom = rs_registry_testkit::repository_root().join("tests/system/differential/server/pom.xml");
        let build_dir = output.path().join("spring");
        let mut maven = Command::new("mvn");
        maven
            .args(["--batch-mode", "--quiet", "-f"])
            .arg(pom)
            .arg(format!("-DbuildDirectory={}", build_dir.display()));
        let built = maven.arg("package").output().context("build failed: cannot run `mvn`")?;
        if !built.status.success() {
            let errors = String::from_utf8_lossy(&built.stdout);
            bail!("build failed: {}", errors.trim().lines().next().unwrap_or("no error output from mvn"));
        }
        Command::new("java").arg("-version").output().context("cannot run `java`: install a JDK")?;
        Ok(Self { output, jar: build_dir.join("server.jar") })
    }

    pub fn round(&self, round: &mut BenchRound<'_>, count: usize) {
        let single = [
            MetricGroup::Start,
            MetricGroup::Memory,
            MetricGroup::Renew,
            MetricGroup::Register,
            MetricGroup::Fetch,
        ];
        let peers = [MetricGroup::Start, MetricGroup::Renew, MetricGroup::Register, MetricGroup::Paced];
        if round.any_selected(if count == 1 { &single } else { &peers })
            && let Err(error) = self.measure(round, count)
        {
            round.record_failure("start", &error);
        }
    }

    fn measure(&self, round: &mut BenchRound<'_>, count: usize) -> anyhow::Result<()> {
        let servers = self.start(count)?;
        let addrs = &servers.addrs;
        if round.is_selected(MetricGroup::Start) {
            round.record(BenchMetric::Start, servers.start_ms);
        }
        if round.is_selected(MetricGroup::Memory) && count == 1 {
            round.measure_and_record([BenchMetric::Memory10k], |_| {
                Ok([max_rss_with_instances(READ_INSTANCES, addrs, &servers.pids)?])
            });
        }
        if round.any_selected(&[
            MetricGroup::Renew,
            MetricGroup::Register,
            MetricGroup::Fetch,
            MetricGroup::Paced,
        ]) {
            warm_up(addrs)?;
        }
        measure_writes(round, addrs, &servers.pids);
        if round.is_selected(MetricGroup::Fetch) && count == 1 {
            measure_reads(round, addrs, |_, _| ());
        }
        if round.is_selected(MetricGroup::Paced) && count > 1 {
            round.measure_and_record([BenchMetric::PacedCpu], |settings| {
                Ok([measure_paced_cpu(settings, addrs, servers.pids.clone())?])
            });
        }
        Ok(())
    }

    fn start(&self, count: usize) -> anyhow::Result<EurekaCluster> {
        let addrs: Vec<SocketAddr> = (0..count).map(|_| free_addr()).collect();
        let clock = StartupTimer::start(addrs[0], probe_instance().register());
        let mut processes = Vec::new();
        for addr in &addrs {
            let log = self.output.path().join(format!("spring-{}.log", processes.len()));
            processes.push(ChildProcess::spawn(&mut self.command("http", *addr, &addrs), log)?);
        }
        for (process, addr) in processes.iter_mut().zip(&addrs) {
            process.wait_ready(*addr, "/eureka/status", STARTUP_TIMEOUT)?;
        }
        let start_ms = clock.wait_for_ack()?;
        probe_instance().cancel().send(addrs[0]).context("failed to deregister the probe instance")?;
        let pids = processes.iter().map(|process| process.child.id()).collect();
        Ok(EurekaCluster { addrs, pids, start_ms, _processes: processes })
    }

    /// Starts three peers that use TLS with clients and with each other.
    pub fn start_with_tls(&self, tls: &Tls) -> anyhow::Result<Vec<(SocketAddr, ChildProcess)>> {
        let dir = tempfile::tempdir()?;
        let (created, store) = (dir.path().join("trust.jks"), self.output.path().join("trust.jks"));
        let mut keytool = Command::new("keytool");
        keytool.args(["-importcert", "-noprompt", "-storetype", "JKS", "-storepass", "unused"]);
        let imported = keytool.arg("-file").arg(&tls.ca_file).arg("-keystore").arg(&created).output()?;
        ensure!(imported.status.success(), "keytool failed: {imported:?}");
        fs::copy(created, &store)?;
        let addrs: Vec<SocketAddr> = (0..3).map(|_| free_addr()).collect();
        let mut servers = Vec::new();
        for addr in &addrs {
            let mut command = self.command("https", *addr, &addrs);
            command.env("JDK_JAVA_OPTIONS", format!("-Djavax.net.ssl.trustStore={}", store.display())).args(
                [
                    format!("--server.ssl.certificate=file:{}", tls.files.cert.display()),
                    format!("--server.ssl.certificate-private-key=file:{}", tls.files.key.display()),
                ],
            );
            let log = self.output.path().join(format!("spring-{}.log", servers.len()));
            servers.push((*addr, ChildProcess::spawn(&mut command, log)?));
        }
        for addr in addrs {
            until_within(STARTUP_TIMEOUT, "the Eureka server is ready", || {
                let response = Request::get("/eureka/apps").with(&tls.credentials).send(addr);
                let status = response.map_err(|error| error.to_string())?.status;
                if status == 200 { Ok(()) } else { Err(status.to_string()) }
            });
        }
        Ok(servers)
    }

    fn command(&self, scheme: &str, addr: SocketAddr, all: &[SocketAddr]) -> Command {
        let url = |addr: &SocketAddr| format!("{scheme}://{addr}/eureka/");
        let others: Vec<String> = all.iter().filter(|peer| **peer != addr).map(url).collect();
        // A standalone server lists only itself as a peer, and ignores that URL.
        let peers = if others.is_empty() { url(&addr) } else { others.join(",") };
        let mut command = Command::new("java");
        command.arg("-jar").arg(&self.jar).args(EUREKA_DEFAULT_ARGS).args([
            format!("--server.port={}", addr.port()),
            // By default, a server identifies itself among its peers by host name, which all share here.
            format!("--eureka.server.my-url={}", url(&addr)),
            format!("--eureka.client.service-url.defaultZone={peers}"),
        ]);
        command
    }
}

fn warm_up(addrs: &[SocketAddr]) -> anyhow::Result<()> {
    for workload in ["renew", "register"] {
        let load = LoadCommand::new(workload, addrs).option("--duration", JVM_WARM_UP_SECS * addrs.len());
        let load = load.option("--warm-up", 0).option("--instances", WRITE_INSTANCES);
        load.option("--connections", CONNECTIONS).flag("--allow-errors").run().context("warm-up failed")?;
    }
    Ok(())
}
