//! Tests py_eureka_client (Python), which reads XML and does not decode metadata keys.

use super::client::{ClientLibrary, ReadOperation, xml_escaped_key};
use super::drivers::python;
use super::scenario::run_failover_scenario;

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn py_eureka_client_survives_failover() {
    run_failover_scenario(ClientLibrary {
        command: python(),
        ids: ["127.0.0.1:orders:8080", "orders#2"],
        reads: ReadOperation::EVERY,
        statuses: &["OUT_OF_SERVICE"],
        uses_deltas: true,
        supports_overrides: true,
        map_metadata_key: xml_escaped_key,
        unlisted_ids: &[],
    });
}
