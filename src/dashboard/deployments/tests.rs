use super::*;
use crate::history::tests::{EPOCH_MS, TestNode, cancel, register};

const START_MS: i64 = 2 * MARGIN_MS;

/// Registers `a`, `b` and `c` with version 1, and much later plays one step per second: `d=2` registers `d` as `UP` with
/// version 2, `d~2` as `STARTING` `d!2` as `DOWN` and `d^2` as `OUT_OF_SERVICE`. `-d` deregisters it, and `wait` lets 1,000 s pass.
fn play(script: &str) -> (TestNode, i64) {
    let node = TestNode::new();
    node.apply(0, "", ["a", "b", "c"].map(|id| register("A", id, Status::Up, &[("version", "1")])));
    let mut at_ms = START_MS;
    for step in script.split_whitespace() {
        at_ms += if step == "wait" { 1_000_000 } else { 1000 };
        if let Some(id) = step.strip_prefix('-') {
            node.apply(at_ms, "", [cancel("A", id)]);
        }
        for (separator, status) in
            [('=', Status::Up), ('~', Status::Starting), ('!', Status::Down), ('^', Status::OutOfService)]
        {
            if let Some((id, version)) = step.split_once(separator) {
                node.apply(at_ms, "", [register("A", id, status, &[("version", version)])]);
            }
        }
    }
    (node, EPOCH_MS + at_ms)
}

fn describe(node: &TestNode, range: EventRange<'_>, now_ms: i64) -> String {
    let found = deployments(&mut node.reader(), range, &node.machine.view(), now_ms, range.until_ms);
    let lines = found.iter().rev().map(|deployment| {
        let Deployment { from_version, to_version, ready, total, state, .. } = deployment;
        let [start, end] =
            [deployment.started_ms, deployment.updated_ms].map(|ms| (ms - EPOCH_MS - START_MS) / 1000);
        format!("{from_version}>{to_version} {ready}/{total} {state:?} {start}-{end}")
    });
    lines.collect::<Vec<_>>().join(", ")
}

#[test]
fn deployments_are_derived_for_each_strategy() {
    for (name, script, expected) in [
        ("rolling, halfway", "d~2 d=2 a!1 -a e~2", "1>2 1/3 InProgress 1-5"),
        ("rolling", "d=2 -a e=2 -b f=2 -c g=2", "1>2 3/3 Complete 1-6"),
        ("stop first", "a!1 -a a=2 -b b=2 -c c~2 c=2", "1>2 3/3 Complete 1-8"),
        ("in place", "a=2 b=2 c=2", "1>2 3/3 Complete 1-3"),
        ("recreate", "-a -b -c d=2", "1>2 1/3 InProgress 1-4"),
        ("blue/green before the switch", "d=2 e=2 f=2", "1>2 3/3 InProgress 1-3"),
        ("with scale-in", "d=2 -a -b -c wait", "1>2 1/1 Complete 1-4"),
        ("with scale-in, concurrently", "d=2 e=2 -a -b -c", "1>2 2/2 Complete 1-5"),
        ("stop first, before the last", "-a a=2 -b b=2 -c", "1>2 2/3 InProgress 1-5"),
        ("canary removed", "d=2 -d", "1>2 0/3 Incomplete 1-2"),
        ("canary restarted", "d=2 -d d=2", "1>2 1/3 InProgress 1-3"),
        ("blue/green", "d=2 e=2 f=2 a^1 b^1 c^1 -a wait -b", "1>2 3/3 Complete 1-7"),
        ("blue/green, switched late", "d=2 e=2 f=2 wait a^1 b^1 c^1", "1>2 3/3 Complete 1-1006"),
        ("failed", "d~2 d!2 wait", "1>2 0/3 Incomplete 1-1"),
        ("rollback", "d=2 -a e=1 -d", "1>2 1/3 Incomplete 1-2, 2>1 3/3 Complete 3-4"),
        ("superseded", "d~2 e=3 -d -a", "1>2 0/3 Incomplete 1-1, 1>3 1/3 InProgress 2-4"),
        ("resumed", "a=2 wait b=2 c=2", "1>2 1/3 Incomplete 1-1, 1>2 3/3 Complete 1002-1003"),
        ("restarts beside a canary", "a=2 wait -b b=1 -a a=2 d=1 -c", "1>2 1/3 Incomplete 1-1"),
        ("scaling and restarts", "d=1 -a -b b=1", ""),
        ("a job's next run", "-a -b -c wait d=2", ""),
        ("no version", "d= -a", ""),
    ] {
        let (node, now_ms) = play(script);
        // The result is the same whether or not the replay includes the first registrations.
        for since_ms in [0, EPOCH_MS + START_MS] {
            assert_eq!(
                describe(&node, EventRange { since_ms, ..EventRange::ALL }, now_ms),
                expected,
                "{name}"
            );
        }
    }
}

#[test]
fn a_range_shows_each_deployment_as_of_its_end() {
    let (node, now_ms) = play("a=2 b=2 c=2 wait wait wait wait a=3");
    let at_ms = EPOCH_MS + START_MS + 2000;
    for (range, expected) in [
        (EventRange { since_ms: at_ms, until_ms: at_ms, ..EventRange::ALL }, "1>2 2/3 InProgress 1-2"),
        (EventRange { until_ms: at_ms + 1000, ..EventRange::ALL }, "1>2 3/3 Complete 1-3"),
        (EventRange { since_ms: now_ms + 1, ..EventRange::ALL }, "2>3 1/3 InProgress 4004-4004"),
        (EventRange { app: Some("B"), ..EventRange::ALL }, ""),
    ] {
        assert_eq!(describe(&node, range, now_ms), expected);
    }
}

#[test]
fn collapsed_events_do_not_keep_a_later_deployment_open() {
    let crash_loop = (0..200).map(|number| format!("x{number}=1 -x{number}")).collect::<Vec<_>>().join(" ");
    let (node, now_ms) = play(&format!("d=1 {crash_loop} -d x=1 -x wait wait wait wait a=2 b=2 c=2"));
    assert_eq!(describe(&node, EventRange::ALL, now_ms), "1>2 3/3 Complete 4405-4407");
}
