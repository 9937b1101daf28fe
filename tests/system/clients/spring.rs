//! Tests Spring Cloud's client (Netflix's client with Spring's transports and JSON codec) on Boot 3.5 with
//! Cloud 2025.0, on Boot 4.1 with Cloud 2025.1 and on Boot 4.2 with Cloud 2026.0.
//!
//! The Jersey transport is not tested because only the server starter configures it.

mod bearer_token;
mod calls;
mod client_certificate;
mod frozen_node;
mod health_checks;
mod probes;
mod recommended;
mod releases;
mod retries;
mod securing;
mod sessions;

use super::client::{ClientLibrary, ReadOperation, unchanged_key};
use super::drivers::{BOOT_3_DEFAULT_TRANSPORT, BOOT_4_DEFAULT_TRANSPORT, Transport, java};
use super::scenario::run_failover_scenario;

pub const REST_CLIENT: Transport =
    Transport { name: "RestClient", settings: &["-Deureka.client.restclient.enabled=true"] };

/// The transport used by reactive applications.
const WEB_CLIENT: Transport = Transport {
    name: "WebClient",
    settings: &["-Deureka.client.webclient.enabled=true", "-Dspring.main.web-application-type=reactive"],
};

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_boot_3_survives_failover() {
    run_failover_scenario(client("boot-3", BOOT_3_DEFAULT_TRANSPORT));
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_boot_3_with_rest_client_survives_failover() {
    run_failover_scenario(client("boot-3", REST_CLIENT));
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_boot_3_with_web_client_survives_failover() {
    run_failover_scenario(client("boot-3", WEB_CLIENT));
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_boot_4_survives_failover() {
    run_failover_scenario(client("boot-4", BOOT_4_DEFAULT_TRANSPORT));
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_boot_4_with_web_client_survives_failover() {
    run_failover_scenario(client("boot-4", WEB_CLIENT));
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn spring_cloud_2026_survives_failover() {
    run_failover_scenario(client("boot-4.2", BOOT_4_DEFAULT_TRANSPORT));
}

fn client(line: &str, transport: Transport) -> ClientLibrary {
    ClientLibrary {
        command: java(line, transport, &[]),
        // RestClient does not escape the path when reading an instance, so the first ID must be URL-safe.
        ids: ["127.0.0.1:orders:8080", "test#1.[3.?]!"],
        reads: ReadOperation::EVERY,
        statuses: &["OUT_OF_SERVICE", "STARTING"],
        uses_deltas: true,
        supports_overrides: true,
        map_metadata_key: unchanged_key,
        // Spring looks up instances only by VIP address, and this one has none.
        unlisted_ids: &["odd-no-lease-info"],
    }
}
