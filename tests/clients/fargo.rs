//! Tests fargo (Go). It defaults to XML and does not decode XML metadata keys. It has no registry cache and
//! polls applications individually. It does not escape IDs in paths, so `%`, `#`, `?` and `/` act as URL
//! syntax. It picks a random URL for each call and does not fail over.

use super::client::{Client, Read, as_in_xml, as_registered};
use super::program::fargo;
use super::scenario::live_through_failover;

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn fargo_lives_through_failover() {
    live_through_failover(client("xml", as_in_xml));
}

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn fargo_with_json_lives_through_failover() {
    live_through_failover(client("json", as_registered));
}

fn client(format: &str, key_shown: fn(&str) -> String) -> Client {
    Client {
        command: fargo(format),
        ids: ["orders [1]'s {2}|^\"<>`\\+=@ żółw ☃", "127.0.0.1:orders:8080"],
        reads: &[Read::All, Read::Application, Read::Instance, Read::Vip, Read::SecureVip],
        statuses: &["OUT_OF_SERVICE", "DOWN", "STARTING"],
        keeps_by_deltas: false,
        overrides: false,
        key_shown,
        overlooks: &[],
    }
}
