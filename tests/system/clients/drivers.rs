//! Commands that run each client library's test driver, without the common arguments.

use std::process::Command;

use super::client::{artifact_path, source_path};

/// A Spring HTTP client that the Eureka client can use as its transport.
#[derive(Clone, Copy)]
pub struct Transport {
    pub name: &'static str,
    /// System properties.
    pub settings: &'static [&'static str],
}

/// The default transport of each Spring Boot release line.
pub const BOOT_3_DEFAULT_TRANSPORT: Transport = Transport { name: "RestTemplate", settings: &[] };
pub const BOOT_4_DEFAULT_TRANSPORT: Transport = Transport { name: "RestClient", settings: &[] };

/// py_eureka_client.
pub fn python() -> Command {
    let mut command = Command::new(artifact_path("python/bin/python"));
    command.arg(source_path("python/client.py"));
    command
}

/// eureka-js-client, in `full` or `delta` mode.
pub fn javascript(mode: &str) -> Command {
    let mut command = Command::new("node");
    command
        .env("NODE_PATH", artifact_path("javascript/node_modules"))
        .arg(source_path("javascript/client.js"))
        .arg(mode);
    command
}

/// fargo, using `xml` or `json`.
pub fn fargo(format: &str) -> Command {
    let mut command = Command::new(artifact_path("go/fargo"));
    command.arg(format);
    command
}

/// Spring Cloud's client on the given Spring Boot release line, with extra system properties.
pub fn java(line: &str, transport: Transport, settings: &[&str]) -> Command {
    let mut command = Command::new("java");
    // Java decodes its arguments, which include non-ASCII names and metadata, according to the locale.
    command.env("LC_ALL", "C.UTF-8");
    // Keep JVM warnings off stdout, which carries the replies.
    command.args(["-Xmx128m", "-XX:TieredStopAtLevel=1", "-Xlog:disable", "-Xlog:all=warning:stderr"]);
    let application = artifact_path(&format!("spring/{line}/application"));
    command.arg(format!("-XX:SharedArchiveFile={}", application.join("classes.jsa").display()));
    command.arg(format!("-Dtest.transport={}", transport.name)).args(transport.settings).args(settings);
    command.arg("-jar").arg(application.join("client.jar"));
    command
}
