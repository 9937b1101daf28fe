//! Tests fargo (Go). It defaults to XML and does not decode XML metadata keys. It has no registry cache and
//! polls applications individually. It does not escape IDs in paths, so `%`, `#`, `?` and `/` act as URL
//! syntax. It picks a random URL for each call and does not fail over.

use super::client::{ClientLibrary, ReadOperation, unchanged_key, xml_escaped_key};
use super::drivers::fargo;
use super::scenario::run_failover_scenario;

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn fargo_survives_failover() {
    run_failover_scenario(client("xml", xml_escaped_key));
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn fargo_with_json_survives_failover() {
    run_failover_scenario(client("json", unchanged_key));
}

fn client(format: &str, map_metadata_key: fn(&str) -> String) -> ClientLibrary {
    ClientLibrary {
        command: fargo(format),
        ids: ["orders [1]'s {2}|^\"<>`\\+=@ żółw ☃", "127.0.0.1:orders:8080"],
        reads: &[
            ReadOperation::All,
            ReadOperation::Application,
            ReadOperation::Instance,
            ReadOperation::Vip,
            ReadOperation::SecureVip,
        ],
        statuses: &["OUT_OF_SERVICE", "DOWN", "STARTING"],
        uses_deltas: false,
        supports_overrides: false,
        map_metadata_key,
        unlisted_ids: &[],
    }
}
