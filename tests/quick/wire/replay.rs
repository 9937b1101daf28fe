//! Replays every recorded request against a fresh node and compares the normalized responses.

use std::io::{self, Write};
use std::thread;
use std::time::Duration;

use rs_registry_testkit::golden::{self, GROUPS, RecordedStep};
use rs_registry_testkit::normalize::{self, RequestContext, ResponseParts};
use rs_registry_testkit::{Cluster, Response, exchange};
use serde_json::Value;

use super::expected::ExpectedResponses;

const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// A recorded step and the node's normalized response.
struct ReplayedStep {
    step: RecordedStep,
    actual: Value,
}

#[test]
fn responses_match_recording() {
    let groups: Vec<Vec<RecordedStep>> = GROUPS.into_iter().map(golden::load).collect();
    let mut expected = ExpectedResponses::load(groups.iter().flatten());
    let replayed: Vec<ReplayedStep> = thread::scope(|scope| {
        let threads: Vec<_> = groups.into_iter().map(|steps| scope.spawn(|| replay_group(steps))).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("replay thread panicked")).collect()
    });
    let (mut equal, mut listed, mut wrong) = (0, 0, Vec::new());
    for ReplayedStep { step, actual } in &replayed {
        let (recorded, expected_response) = expected.for_step(step);
        match (*actual == expected_response, expected_response == recorded) {
            (true, true) => equal += 1,
            (true, false) => listed += 1,
            (false, _) => wrong.push(report(step, actual, &expected_response, &recorded)),
        }
    }
    // Write to stdout directly, because `println!` is captured when the test passes.
    writeln!(
        io::stdout(),
        "wire replay: {} steps compared, {equal} equal, {listed} with listed differences, {} wrong",
        replayed.len(),
        wrong.len()
    )
    .expect("write to stdout");
    let unused = expected.unused();
    assert!(unused.is_empty(), "listed differences that match no step (stale difference): {unused:#?}");
    assert!(wrong.is_empty(), "{} steps:\n{}", wrong.len(), wrong.join("\n"));
    assert_eq!(replayed.len(), 581, "unexpected number of recorded steps");
}

fn replay_group(steps: Vec<RecordedStep>) -> Vec<ReplayedStep> {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let send = |step: &RecordedStep| {
        let request = RequestContext { path: &step.path, at_ms: normalize::now_ms() };
        let response = exchange(addr, &step.request_bytes(), &step.method, READ_TIMEOUT)
            .unwrap_or_else(|error| panic!("{} {}: {error}", step.number, step.name));
        normalize_response(&response, &request)
    };
    steps.into_iter().map(|step| ReplayedStep { actual: send(&step), step }).collect()
}

fn normalize_response(response: &Response, request: &RequestContext<'_>) -> Value {
    let body = response.decoded().unwrap_or_else(|error| panic!("{}: {error}", request.path));
    let parts = ResponseParts {
        status: response.status,
        content_type: response.header("content-type"),
        content_encoding: response.header("content-encoding"),
        body: &body,
    };
    normalize::normalize(&parts, request)
}

fn report(step: &RecordedStep, actual: &Value, expected_response: &Value, recorded: &Value) -> String {
    let stale = if actual == recorded { " (stale difference: this is what was recorded)" } else { "" };
    let mut lines = vec![format!("{}-{} {} {}{stale}", step.number, step.name, step.method, step.path)];
    if !step.note.is_empty() {
        lines.push(format!("  note: {}", step.note));
    }
    lines.extend(normalize::differences(expected_response, actual));
    lines.join("\n")
}

/// Tests the comparison itself, by comparing each recording with a copy that has one value changed.
mod comparison {
    use super::*;

    #[test]
    fn changes_to_recorded_bodies_are_detected() {
        for step in GROUPS.into_iter().flat_map(golden::load) {
            let tree = |body: &[u8]| {
                let parts = ResponseParts {
                    status: step.status,
                    content_type: step.response_header("content-type"),
                    content_encoding: None,
                    body,
                };
                normalize::normalize(&parts, &RequestContext { path: &step.path, at_ms: step.sent_at_ms })
            };
            let original = tree(&step.body);
            assert_eq!(original, tree(&step.body), "{}", step.number);
            if step.status == 200 && !step.body.is_empty() {
                let text = String::from_utf8_lossy(&step.body);
                for (from, to) in [("UP", "DOWN"), ("8080", "8081"), ("local", "lokal"), ("true", "false")] {
                    if text.contains(from) {
                        let changed = text.replacen(from, to, 1);
                        assert_ne!(original, tree(changed.as_bytes()), "{}: {from} for {to}", step.number);
                    }
                }
                assert_ne!(original, tree(&step.body[..step.body.len() - 1]), "{}: cut off", step.number);
            }
        }
    }
}
