//! Tests Netflix's client from Maven Central: 1.10.18 (Jersey 1), 1.10.15 (Jersey 2) and 2.0.6 (Jersey 3).
//!
//! The test drivers work around these client bugs, or the tests avoid them:
//! - It escapes a path only after assembling it. An ID containing `/`, `;` or `%` plus two hex digits reaches
//!   any server as a different ID. With Jersey 2 or 3, it cannot send an ID containing `{` or `}`.
//! - One of its call decorators turns `getSecureVip` into `getVip`.
//! - It has XML codecs but no setting to enable them.
//! - 2.0.6 requests `[compact]` instead of `compact`.

mod calls;
mod documents;
mod entity;
mod every_call;

use std::process::Command;

use super::client::{ClientLibrary, ReadOperation, artifact_path, unchanged_key};
use super::scenario::run_failover_scenario;

/// A version of the client.
struct NetflixClientVersion {
    /// The module in `netflix/pom.xml` that builds this version.
    module: &'static str,
    /// An ID containing every special character that this version can send in a path.
    id: &'static str,
}

const JERSEY_1: NetflixClientVersion = NetflixClientVersion {
    module: "jersey1",
    id: "o#1.[3.?]! 50% żółw|☃😀\\^`<\"q\">&y=z,a+b:@$'()*~{}",
};
const JERSEY_2: NetflixClientVersion = NetflixClientVersion {
    module: "jersey2",
    id: "o#1.[3.?]! 50% żółw|☃😀\\^`<\"q\">&y=z,a+b:@$'()*~",
};
const JERSEY_3: NetflixClientVersion = NetflixClientVersion { module: "jersey3", id: JERSEY_2.id };

impl NetflixClientVersion {
    fn java_command(&self, main_class: &str) -> Command {
        let module = artifact_path(&format!("netflix/{}", self.module));
        let mut command = Command::new("java");
        command
            .args(["-Xmx128m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"])
            .arg(format!("{0}/client.jar:{0}/lib/*", module.display()))
            .arg(main_class)
            // The JVM decodes its arguments according to the locale.
            .env("LC_ALL", "C.UTF-8");
        command
    }

    fn run_failover_scenario(&self) {
        run_failover_scenario(ClientLibrary {
            command: self.java_command("client.Application"),
            ids: [self.id, "127.0.0.1:orders:8080"],
            reads: ReadOperation::EVERY,
            statuses: &["OUT_OF_SERVICE", "DOWN", "STARTING", "UNKNOWN"],
            uses_deltas: true,
            supports_overrides: true,
            map_metadata_key: unchanged_key,
            unlisted_ids: &[],
        });
    }
}

/// Returns the command for an application that uses the Jersey 1 client.
pub fn application() -> Command {
    JERSEY_1.java_command("client.Application")
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn netflix_eureka_client_1_survives_failover() {
    JERSEY_1.run_failover_scenario();
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn netflix_eureka_client_1_with_jersey_2_survives_failover() {
    JERSEY_2.run_failover_scenario();
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn netflix_eureka_client_2_survives_failover() {
    JERSEY_3.run_failover_scenario();
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn netflix_eureka_client_1_calls_succeed_in_every_format() {
    every_call::run_in_every_format(&JERSEY_1);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn netflix_eureka_client_1_with_jersey_2_calls_succeed_in_every_format() {
    every_call::run_in_every_format(&JERSEY_2);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn netflix_eureka_client_2_calls_succeed_in_every_format() {
    every_call::run_in_every_format(&JERSEY_3);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn netflix_eureka_client_1_calls_succeed_after_each_node_failure() {
    every_call::run_after_each_node_failure(&JERSEY_1);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn netflix_eureka_client_1_with_jersey_2_calls_succeed_after_each_node_failure() {
    every_call::run_after_each_node_failure(&JERSEY_2);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn netflix_eureka_client_2_calls_succeed_after_each_node_failure() {
    every_call::run_after_each_node_failure(&JERSEY_3);
}
