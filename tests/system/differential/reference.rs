//! The reference implementation: Spring Cloud's Eureka server.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rs_registry_testkit::{ChildProcess, Request, Response, free_addr};

use super::keep_alive::KeepAliveClient;

/// Generous, because the machine may be busy.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(300);

pub struct ReferenceServer {
    pub addr: SocketAddr,
    client: KeepAliveClient,
    _process: ChildProcess,
}

impl ReferenceServer {
    /// Starts the server in `tests/system/differential/server` and waits until it is ready. Panics if
    /// `EUREKA_TEST_SERVER_JAR` is unset.
    pub fn start(log_file: PathBuf) -> Self {
        Self::start_with(log_file, &[])
    }

    /// Like `start`, with additional Spring properties that override the server's defaults.
    pub fn start_with(log_file: PathBuf, properties: &[&str]) -> Self {
        const JAR: &str = "EUREKA_TEST_SERVER_JAR";
        let jar = std::env::var(JAR)
            .unwrap_or_else(|_| panic!("{JAR} is not set; run tests/system/differential/run.sh"));
        let addr = free_addr();
        let mut command = Command::new("java");
        command.args([
            "-Xmx256m",
            "-XX:+UseSerialGC",
            "-jar",
            &jar,
            &format!("--server.port={}", addr.port()),
        ]);
        command.args(properties);
        let mut process = ChildProcess::spawn(&mut command, log_file).expect("start java");
        process.wait_ready(addr, "/eureka/apps", STARTUP_TIMEOUT).expect("start the Eureka server");
        Self { addr, client: KeepAliveClient::new(addr), _process: process }
    }

    /// Resets the server to an empty registry.
    pub fn reset(&mut self) {
        let response = self.round_trip(&Request::post("/forget"));
        assert_eq!(response.status, 200, "failed to reset the Eureka server");
    }

    pub fn round_trip(&mut self, request: &Request) -> Response {
        self.client.round_trip(request)
    }

    pub fn client(&mut self) -> &mut KeepAliveClient {
        &mut self.client
    }
}
