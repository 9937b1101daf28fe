//! Starts the registries being compared, each in its own processes.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rs_registry_testkit::{ChildProcess, Cluster, TestDir, free_addr, run_ok};

/// Generous, because JVMs start slowly on a busy machine.
pub const STARTUP_TIMEOUT: Duration = Duration::from_secs(300);

/// A running registry. Field order ensures that processes stop before their log directory is deleted.
pub enum Registry {
    Eureka { addr: SocketAddr, _server: ChildProcess, directory: TestDir },
    RsRegistry(Cluster),
}

impl Registry {
    /// Starts a standalone Eureka server with default settings.
    pub fn eureka() -> Self {
        let jar = rs_registry_testkit::repository_root().join("target/differential/server.jar");
        assert!(jar.exists(), "{} is missing; run tests/system/rolling/run.sh", jar.display());
        let addr = free_addr();
        let directory = TestDir::named("rolling", &format!("eureka-{}", addr.port()));
        let mut command = Command::new("java");
        command.args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-jar"]).arg(jar);
        // Ignore the jar's bundled configuration, which disables caches for other tests.
        command.arg("--spring.config.location=optional:classpath:/none/");
        command.args(["--server.address=127.0.0.1", &format!("--server.port={}", addr.port())]);
        // Standalone mode: the server does not register itself and is its own only peer.
        command.args(["--eureka.client.register-with-eureka=false", "--eureka.client.fetch-registry=false"]);
        command.args([
            "--eureka.instance.hostname=127.0.0.1",
            &format!("--eureka.client.service-url.defaultZone=http://{addr}/eureka/"),
        ]);
        let mut server =
            ChildProcess::spawn(&mut command, directory.path().join("server.log")).expect("start java");
        server.wait_ready(addr, "/eureka/apps", STARTUP_TIMEOUT).expect("start the Eureka server");
        Self::Eureka { addr, _server: server, directory }
    }

    pub fn rs_registry() -> Self {
        Self::RsRegistry(Cluster::start_in(TestDir::named("rolling", "ours"), 3, |_| ()))
    }

    pub fn addrs(&self) -> Vec<SocketAddr> {
        match self {
            Self::Eureka { addr, .. } => vec![*addr],
            Self::RsRegistry(cluster) => cluster.addrs(),
        }
    }

    pub fn log_file(&self, name: &str) -> PathBuf {
        let file = format!("{name}.log");
        match self {
            Self::Eureka { directory, .. } => directory.path().join(file),
            Self::RsRegistry(cluster) => cluster.scratch(&file),
        }
    }

    /// Runs `rs-registry drain` with its default settings.
    pub fn drain(&self, app: &str, id: &str) {
        let urls: Vec<String> = self.addrs().iter().map(|addr| format!("http://{addr}")).collect();
        run_ok(&["drain", app, id, "--urls", &urls.join(",")]);
    }
}
