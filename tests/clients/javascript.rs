//! Tests eureka-js-client (JavaScript). It caches the registry but has no direct reads and cannot change its
//! status. It does not escape IDs in paths: `%`, `#`, `?` and `/` act as URL syntax, `\` is treated as `/`,
//! and non-ASCII characters are lost. It does not verify the hash code after applying deltas.

use super::client::{Client, as_registered};
use super::program::javascript;
use super::scenario::live_through_failover;

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn eureka_js_client_lives_through_failover() {
    live_through_failover(client("full"));
}

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn eureka_js_client_with_deltas_lives_through_failover() {
    live_through_failover(client("delta"));
}

fn client(mode: &str) -> Client {
    Client {
        command: javascript(mode),
        ids: ["orders [1]'s {2}|^\"<>`+=@", "127.0.0.1:orders:8080"],
        reads: &[],
        statuses: &[],
        keeps_by_deltas: false,
        overrides: false,
        key_shown: as_registered,
        overlooks: &[],
    }
}
