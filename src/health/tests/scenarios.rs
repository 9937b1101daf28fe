//! Tests of the application alert rules, individually and in realistic scenarios.

use rs_registry_core::registry::Status::{Down, Starting, Up};
use rs_registry_core::registry::{AlertUpdate, LaneName, MIN_INSTANCES_KEY, OverdueStats, PreservationScope};
use serde_json::json;

use super::*;

/// An action, the seconds to wait after it, and the alerts expected at that point.
type Step = (fn(&mut World), i64, &'static [&'static str]);

struct Scenario {
    name: &'static str,
    steps: &'static [Step],
    notifications: &'static [&'static str],
}

const NOTHING: fn(&mut World) = |_| {};

fn two_zones(world: &mut World) {
    for app in ["A", "B"] {
        world.start_tagged(app, "abc", Up, "zone", "east");
        world.start_tagged(app, "xy", Up, "zone", "west");
    }
}

fn kill_west(world: &mut World) {
    world.kill("A", "xy");
    world.kill("B", "xy");
}

#[rustfmt::skip]
const RULES: &[Scenario] = &[
    Scenario {
        name: "registered, but none UP",
        steps: &[
            (|w| w.start("A", "ab", Up), MINUTE, &[]),
            (|w| w.start("A", "ab", Down), 10, &["critical outage A"]),
            (|w| w.start("A", "ab", Starting), 2 * HOUR, &["critical outage A"]),
            (|w| w.start("A", "ab", Up), MINUTE, &[]),
        ],
        notifications: &["Started critical: A has no healthy instances", "Resolved critical: A has 2 of 2 instances UP"],
    },
    Scenario {
        name: "first start",
        steps: &[
            (|w| w.start("A", "a", Starting), 9 * MINUTE, &["info starting A"]),
            (NOTHING, 2 * MINUTE, &["critical outage A"]),
        ],
        notifications: &["Started critical: A has no healthy instances"],
    },
    Scenario {
        name: "last instance expired",
        steps: &[
            (|w| { w.start("A", "a", Up); w.kill("A", "a"); }, 59 * MINUTE, &["critical outage A"]),
            (NOTHING, 5 * MINUTE, &["info outage A"]),
            (NOTHING, 22 * HOUR, &["info outage A"]),
            (NOTHING, HOUR + 5 * MINUTE, &[]),
        ],
        notifications: &[
            "Started critical: A has no healthy instances",
            "Downgraded info: A has no instances",
            "Dropped info: A has no instances",
        ],
    },
    Scenario {
        name: "last instance deregistered",
        steps: &[
            (|w| w.start("A", "a", Up), 2 * HOUR, &[]),
            // Replacing the instance does not make the application new.
            (|w| { w.start("A", "b", Up); w.deregister("A", "a"); }, MINUTE, &[]),
            (|w| w.deregister("A", "b"), 59 * MINUTE, &["warning outage A"]),
            (NOTHING, 5 * MINUTE, &["info outage A"]),
            (|w| w.start("A", "c", Up), MINUTE, &[]),
        ],
        notifications: &[
            "Started warning: A has no instances",
            "Downgraded info: A has no instances",
            "Resolved info: A has 1 of 1 instances UP",
        ],
    },
    Scenario {
        name: "deregistered after less than an hour",
        steps: &[(|w| w.start("A", "a", Up), 50 * MINUTE, &[]), (|w| w.deregister("A", "a"), MINUTE, &["info outage A"])],
        notifications: &[],
    },
    Scenario {
        name: "a fifth is DOWN, and then all",
        steps: &[
            (|w| { w.start("A", "abcdefghij", Up); w.start("A", "a", Down); }, MINUTE, &[]),
            (|w| w.start("A", "b", Down), MINUTE, &["warning degraded A"]),
            (|w| w.start("A", "cdefghij", Down), 10, &["critical outage A"]),
            (|w| w.start("A", "a", Up), MINUTE, &["warning degraded A"]),
        ],
        notifications: &[
            "Started warning: A has 8 of 10 instances UP",
            "Escalated critical: A has no healthy instances",
            "Downgraded warning: A has 1 of 10 instances UP",
        ],
    },
    Scenario {
        name: "a fifth is stuck in STARTING",
        steps: &[
            (|w| { w.start("A", "abcd", Up); w.start("A", "e", Starting); }, 9 * MINUTE, &[]),
            (NOTHING, 2 * MINUTE, &["warning degraded A"]),
        ],
        notifications: &["Started warning: A has 4 of 5 instances UP"],
    },
    Scenario {
        name: "a fifth is overdue and held, also across a leader change",
        steps: &[
            (|w| { w.start("A", "abcde", Up); w.kill("A", "a"); w.holds_leases = true; }, 3 * MINUTE, &["warning degraded A"]),
            (World::change_leader, 55, &["warning degraded A"]),
            (World::restart, 55, &["warning degraded A"]),
            (NOTHING, 2 * MINUTE, &["warning degraded A"]),
        ],
        notifications: &["Started warning: A has 4 of 5 instances UP"],
    },
    Scenario {
        name: "instances expired while others serve",
        steps: &[
            (|w| { w.start("A", "abcdef", Up); w.kill("A", "a"); }, 59 * MINUTE, &["info instances_expired A"]),
            (NOTHING, 5 * MINUTE, &[]),
        ],
        notifications: &[],
    },
    Scenario {
        name: "min-instances",
        steps: &[
            (|w| w.start_tagged("A", "abc", Up, MIN_INSTANCES_KEY, " 3"), MINUTE, &[]),
            (|w| w.deregister("A", "a"), 30 * HOUR, &["warning below_minimum A"]),
            (|w| w.deregister("A", "bc"), 30 * HOUR, &["critical outage A"]),
            (|w| w.clear("A"), MINUTE, &[]),
        ],
        notifications: &[
            "Started warning: A has 2 of 3 required instances UP",
            "Escalated critical: A has no instances",
            "Dropped critical: A has no instances",
        ],
    },
    Scenario {
        name: "a cleared minimum applies again to the next registration",
        steps: &[
            (|w| w.start_tagged("A", "a", Up, MIN_INSTANCES_KEY, "3"), MINUTE, &["warning below_minimum A"]),
            (|w| w.clear("A"), MINUTE, &[]),
            (|w| w.start_tagged("A", "b", Up, MIN_INSTANCES_KEY, "3"), 5, &["warning below_minimum A"]),
        ],
        notifications: &[
            "Started warning: A has 1 of 3 required instances UP",
            "Dropped warning: A has 1 of 3 required instances UP",
        ],
    },
    Scenario {
        name: "jobs and lanes",
        steps: &[
            (|w| {
                w.start_tagged("JOB", "a", Up, MIN_INSTANCES_KEY, "0");
                w.start_with("A-LANE-DEV", "a", Up, |it| it.metadata = LaneName::parse("dev").unwrap().metadata("A"));
                w.kill("JOB", "a");
                w.kill("A-LANE-DEV", "a");
            }, 80, &[]),
            (NOTHING, MINUTE, &[]),
        ],
        notifications: &[],
    },
    Scenario {
        name: "an operator takes everything out of service, with a reason",
        steps: &[(|w| { w.start("A", "ab", Up); w.take_out("A", "ab", "migration"); }, 30 * HOUR, &["info out_of_service A", "info override A"])],
        notifications: &[],
    },
    Scenario {
        name: "an override without a reason is forgotten",
        steps: &[
            (|w| { w.start("A", "ab", Up); w.take_out("A", "a", ""); }, 59 * MINUTE, &["info override A"]),
            (NOTHING, 2 * MINUTE, &["warning override A"]),
        ],
        notifications: &["Started warning: A has 1 status override"],
    },
    Scenario {
        name: "duplicate address and misconfigured clients",
        steps: &[(|w| {
            w.start_with("A", "ab", Up, |it| it.ip_addr = "172.17.0.2".into());
            w.start_with("B", "a", Up, |it| it.renewal_interval_secs = 90);
            w.start_with("C", "a", Up, |it| it.port.number = 0);
        }, 5, &["warning undiscoverable C", "info misconfigured B", "info misconfigured C", "info duplicate_address Address 172.17.0.2:8080"])],
        notifications: &[],
    },
    Scenario {
        name: "zone outage",
        steps: &[
            (|w| { two_zones(w); kill_west(w); }, 80, &["critical zone_outage Zone west"]),
            (NOTHING, 10 * MINUTE, &["critical zone_outage Zone west"]),
            (two_zones, MINUTE, &[]),
        ],
        notifications: &["Started critical: Zone west is down", "Resolved critical: Zone west is down"],
    },
    Scenario {
        name: "host outage",
        steps: &[(|w| for (app, port) in [("A", 1), ("B", 2)] {
            w.start(app, "ab", Up);
            w.start_with(app, "c", Up, |it| (it.ip_addr, it.host_name, it.port.number) = ("10.9.9.9".into(), "box".into(), port));
            w.kill(app, "c");
        }, 80, &["critical host_outage Host box"])],
        notifications: &["Started critical: Host box is down"],
    },
    Scenario {
        name: "no client gets through",
        steps: &[
            (|w| {
                for app in ["A", "B"] { w.start(app, "abc", Up); w.kill(app, "abc"); }
                w.holds_leases = true;
                w.registry.set_self_preservation(PreservationScope::Cluster, Some(OverdueStats { overdue: 6, leases: 6 }), &mut Vec::new());
                w.change_leader();
                w.notifications.clear();
            }, 5, &["warning self_preservation The registry"]),
            (NOTHING, 5 * MINUTE, &["critical heartbeats_lost All instances", "warning self_preservation The registry"]),
        ],
        notifications: &[
            "Started warning: The registry is in self-preservation",
            "Started critical: All instances are missing heartbeats",
        ],
    },
];

#[rustfmt::skip]
const REALISTIC_SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "rolling deployment without deregistration",
        steps: &[
            (|w| w.start("A", "abc", Up), 2 * HOUR, &[]),
            (|w| { w.start("A", "x", Up); w.kill("A", "a"); }, 30, &[]),
            (|w| { w.start("A", "y", Up); w.kill("A", "b"); }, 30, &[]),
            (|w| { w.start("A", "z", Up); w.kill("A", "c"); }, 2 * MINUTE, &["info instances_expired A"]),
            (NOTHING, HOUR, &[]),
        ],
        notifications: &[],
    },
    Scenario {
        name: "failed release",
        steps: &[
            (|w| { w.start("A", "ab", Up); w.kill("A", "ab"); }, 2 * MINUTE, &["critical outage A"]),
            (|w| { w.start("A", "xy", Starting); w.kill("A", "x"); }, 30, &["critical outage A"]),
            (NOTHING, 2 * MINUTE, &["critical outage A"]),
            (|w| w.deregister("A", "y"), 5 * MINUTE, &["critical outage A"]),
        ],
        notifications: &["Started critical: A has no healthy instances"],
    },
    Scenario {
        name: "crash loop that is briefly UP",
        steps: &[(|w| for _ in 0..5 {
            w.start("A", "a", Up);
            w.wait(20);
            w.start("A", "a", Down);
            w.wait(MINUTE);
        }, 5, &["critical outage A"])],
        notifications: &["Started critical: A has no healthy instances"],
    },
    Scenario {
        name: "crash loop of a new application",
        steps: &[(|w| for id in ["a", "b", "c", "d", "e"] {
            w.start("A", id, Starting);
            w.kill("A", id);
            w.wait(4 * MINUTE);
        }, 5, &["critical outage A"])],
        notifications: &["Started critical: A has no healthy instances"],
    },
    Scenario {
        name: "nightly job",
        steps: &[(|w| for _ in 0..3 {
            w.wait(23 * HOUR);
            w.start("REPORT", "a", Starting);
            w.wait(MINUTE);
            w.start("REPORT", "a", Up);
            w.wait(20 * MINUTE);
            w.deregister("REPORT", "a");
        }, MINUTE, &["info outage REPORT"])],
        notifications: &[],
    },
    Scenario {
        name: "autoscaling",
        steps: &[
            (|w| w.start("A", "ab", Up), 2 * HOUR, &[]),
            (|w| w.start("A", "cdefgh", Starting), 2 * MINUTE, &[]),
            (|w| w.start("A", "cdefgh", Up), HOUR, &[]),
            // Spring reports DOWN while it shuts down.
            (|w| { w.start("A", "cde", Down); w.wait(10); w.deregister("A", "cde"); }, MINUTE, &[]),
            (|w| w.kill("A", "fgh"), 2 * MINUTE, &["info instances_expired A"]),
        ],
        notifications: &[],
    },
    Scenario {
        name: "zone retired by draining",
        steps: &[
            (|w| { two_zones(w); w.take_out("A", "xy", "retired"); w.take_out("B", "xy", "retired"); }, MINUTE, &["info zone_out_of_service Zone west"]),
            (kill_west, 2 * HOUR, &["info override A", "info override B"]),
        ],
        notifications: &[],
    },
    Scenario {
        name: "zone retired by switching it off",
        steps: &[(|w| { two_zones(w); kill_west(w); }, 2 * HOUR, &[])],
        notifications: &["Started critical: Zone west is down", "Dropped critical: Zone west is down"],
    },
];

fn run(scenarios: &[Scenario]) {
    for Scenario { name, steps, notifications } in scenarios {
        let mut world = World::new();
        for (number, (action, seconds, expected)) in steps.iter().enumerate() {
            action(&mut world);
            world.wait(*seconds);
            assert_eq!(world.alerts(), *expected, "{name}, step {number}");
        }
        assert_eq!(world.notifications, *notifications, "{name}");
    }
}

#[test]
fn each_rule_fires_and_resolves_as_documented() {
    run(RULES);
}

#[test]
fn real_outages_notify_and_routine_events_do_not() {
    run(REALISTIC_SCENARIOS);
}

#[test]
fn limits_hide_old_alerts_from_the_list_but_not_from_the_evaluation() {
    let mut world = World::new();
    world.start("ORDERS", "a", Up);
    for number in 0..600 {
        let app = format!("CI-{number}");
        world.start(&app, "a", Up);
        world.kill(&app, "a");
    }
    world.step(90_000);
    world.wait(15);
    world.start("ORDERS", "a", Down);
    world.wait(10);
    assert_eq!(world.notifications.len(), 601);
    assert_eq!(world.notifications[600], "Started critical: ORDERS has no healthy instances");
    let evaluation = world.evaluate();
    let list = evaluation.list(None, 100);
    assert_eq!((list.alerts[0].subject.as_str(), list.more), ("ORDERS", 501));
    let series = evaluation.metric_series();
    assert_eq!((series.len(), series.values().sum::<usize>()), (501, 601));
}

#[test]
fn a_silence_defers_the_notification_until_it_expires() {
    let mut world = World::new();
    world.start("A", "a", Down);
    let silence = AlertUpdate::Silence { duration_ms: 120_000, application: None, max_severity: None };
    world.registry.update_alert("application A", silence, &mut Vec::new());
    world.wait(MINUTE);
    assert_eq!((world.notifications.len(), world.evaluate().metric_series().len()), (0, 0));
    assert_eq!(world.headline(), "0 of 1 instance healthy");
    world.wait(2 * MINUTE);
    assert_eq!(world.notifications, ["Started critical: A has no healthy instances"]);
    assert!(world.evaluate().record("application A").unwrap().silence.is_none());
}

#[test]
fn an_acknowledgment_under_a_version_0_3_key_still_applies() {
    let mut world = World::new();
    world.start("A", "ab", Up);
    world.take_out("A", "a", "disk");
    world.registry.update_alert(
        "overrides",
        AlertUpdate::Acknowledge { who: Some("Ann".to_owned()) },
        &mut Vec::new(),
    );
    world.wait(5 * MINUTE);
    assert_eq!(json!(world.evaluate().list(None, 1))["alerts"][0]["acknowledgment"]["who"], "Ann");
}

#[test]
fn headline_matches_counts() {
    let mut world = World::new();
    assert_eq!(world.headline(), "No instances registered");
    world.start("A", "abcdef", Up);
    world.start("B", "abc", Up);
    assert_eq!(world.headline(), "All instances healthy");
    world.start("A", "a", Down);
    assert_eq!(world.headline(), "8 of 9 instances healthy");
    world.start("A", "b", Down);
    assert_eq!(world.headline(), "A has 4 of 6 instances UP");
    world.kill("B", "abc");
    world.wait(2 * MINUTE);
    assert_eq!(world.headline(), "1 application down, 1 degraded");
    let row = json!(world.evaluate().instances.overview)["applications"][0].clone();
    assert_eq!(json!([row["name"], row["counts"]["up"], row["total"]]), json!(["B", 0, 3]));
}
