//! Tests eureka-js-client (JavaScript). It caches the registry but has no direct reads and cannot change its
//! status. It does not escape IDs in paths: `%`, `#`, `?` and `/` act as URL syntax, `\` is treated as `/`,
//! and non-ASCII characters are lost. It does not verify the hash code after applying deltas.

use super::client::{ClientLibrary, unchanged_key};
use super::drivers::javascript;
use super::scenario::run_failover_scenario;

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn eureka_js_client_survives_failover() {
    run_failover_scenario(client("full"));
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn eureka_js_client_with_deltas_survives_failover() {
    run_failover_scenario(client("delta"));
}

fn client(mode: &str) -> ClientLibrary {
    ClientLibrary {
        command: javascript(mode),
        ids: ["orders [1]'s {2}|^\"<>`+=@", "127.0.0.1:orders:8080"],
        reads: &[],
        statuses: &[],
        uses_deltas: false,
        supports_overrides: false,
        map_metadata_key: unchanged_key,
        unlisted_ids: &[],
    }
}
