//! A rolling restart with SIGTERM must not fail any client operation.

use rs_registry_testkit::{Document, Operation, OperationLoad, Request};

use super::trial::Trial;

const ROUNDS: usize = 2;
const CLIENTS: usize = 8;

#[test]
#[ignore = "takes minutes: tests/system/chaos/run.sh"]
fn no_operation_fails_during_a_rolling_restart() {
    let mut trial = Trial::start("rolling restart by SIGTERM");
    let operations =
        OperationLoad::start(&trial.cluster.addrs(), (0..CLIENTS).map(|number| (None, lifecycle(number))));
    for _ in 0..ROUNDS {
        for index in 0..trial.cluster.nodes.len() {
            trial.with_fault(|trial| {
                let status = trial.cluster.nodes[index].terminate();
                assert_eq!(status.code(), Some(0), "{status}");
                trial.cluster.nodes[index].start();
                trial.cluster.nodes[index].wait_ready();
            });
            operations.assert_no_failures();
        }
    }
    println!("chaos: rolling restart by SIGTERM: {} operations", operations.finish());
    trial.finish();
}

/// One operation of every kind.
fn lifecycle(number: usize) -> Vec<Operation> {
    let document = Document::new("ROLLING", &format!("rolling-{number}"));
    let path = document.path();
    let operations: [(Request, &[u16]); 6] = [
        (document.register(), &[204]),
        (document.renew(), &[200]),
        (Request::put(&format!("{path}/status?value=OUT_OF_SERVICE")), &[200]),
        (Request::delete(&format!("{path}/status?value=UP")), &[200]),
        (Request::get(&format!("{path}?consistency=linearizable")).accept_json(), &[200]),
        // If a response is lost, the client retries a deregistration that already succeeded and gets a 404.
        (document.cancel(), &[200, 404]),
    ];
    operations.map(|(request, statuses)| (request, statuses, String::new())).into()
}
