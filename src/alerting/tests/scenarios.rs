//! Tests of the application alert rules, individually and in realistic scenarios.

use rs_registry_core::command::Command;
use rs_registry_core::registry::Severity;
use rs_registry_core::registry::Status::{Down, Starting, Up};
use rs_registry_core::registry::{AlertUpdate, LaneName, MIN_INSTANCES_KEY, OverdueStats, PreservationScope};
use serde_json::json;

use super::*;
use crate::alerting::application_silence_key;
use crate::alerting::cluster::{ClusterHealthTracker, ClusterSnapshot, NodeSnapshot};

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
            (|w| w.start("A", "ab", Down), 50, &["critical outage A"]),
            (|w| w.start("A", "ab", Starting), 2 * HOUR, &["critical outage A"]),
            (|w| w.start("A", "ab", Up), MINUTE, &[]),
        ],
        notifications: &["Started critical: A has no healthy instances", "Resolved critical: A has 2 of 2 instances healthy"],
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
            "Resolved info: A has 1 of 1 instances healthy",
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
            (|w| w.start("A", "cdefghij", Down), 50, &["critical outage A"]),
            (|w| w.start("A", "a", Up), MINUTE, &["warning degraded A"]),
        ],
        notifications: &[
            "Started warning: A has 8 of 10 instances healthy",
            "Escalated critical: A has no healthy instances",
            "Downgraded warning: A has 1 of 10 instances healthy",
        ],
    },
    Scenario {
        name: "a fifth is stuck in STARTING",
        steps: &[
            (|w| { w.start("A", "abcd", Up); w.start("A", "e", Starting); }, 9 * MINUTE, &[]),
            (NOTHING, 2 * MINUTE, &["warning degraded A"]),
        ],
        notifications: &["Started warning: A has 4 of 5 instances healthy"],
    },
    Scenario {
        name: "most are overdue and held, also across a leader change",
        steps: &[
            (|w| { w.start("A", "abcde", Up); w.kill("A", "abc"); w.holds_leases = true; }, 3 * MINUTE, &["warning degraded A"]),
            (World::change_leader, 55, &["warning degraded A"]),
            (World::restart, 55, &["warning degraded A"]),
            (NOTHING, 2 * MINUTE, &["warning degraded A"]),
        ],
        notifications: &["Started warning: A has 2 of 5 instances healthy"],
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
            "Started warning: A has 2 of 3 required instances healthy",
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
            "Started warning: A has 1 of 3 required instances healthy",
            "Dropped warning: A has 1 of 3 required instances healthy",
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
        notifications: &["Started critical: Zone west is down", "Resolved critical: Zone west has recovered"],
    },
    Scenario {
        name: "host outage",
        steps: &[(|w| for (app, port) in [("A", 1), ("B", 2)] {
            w.start(app, "ab", Up);
            w.start_with(app, "c", Up, |it| (it.ip_addr, it.host_name, it.port.number) = ("10.9.9.9".into(), "box".into(), port));
            w.kill(app, "c");
        }, 80, &["warning host_outage Host box"]),
            (NOTHING, 5 * MINUTE, &["warning host_outage Host 10.9.9.9"]),
        ],
        notifications: &["Started warning: Host box is down"],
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
        ],
        notifications: &[],
    },
    Scenario {
        name: "crashed instances are missing until each is replaced",
        steps: &[
            (|w| { w.start("A", "abcde", Up); w.kill("A", "abcd"); }, 3 * MINUTE, &["warning degraded A"]),
            (|w| w.start("A", "abx", Up), 3 * MINUTE, &["warning degraded A"]),
            (|w| w.start("A", "y", Up), MINUTE, &["info instances_expired A"]),
            (|w| w.deregister("A", "xy"), MINUTE, &["info instances_expired A"]),
        ],
        notifications: &["Started warning: A has 1 of 5 instances healthy", "Resolved warning: A has 5 of 5 instances healthy"],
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

#[rustfmt::skip]
const OVERLAPPING_INCIDENTS: &[Scenario] = &[
    Scenario {
        name: "an outage outlasts a leader change, a restart and a quorum loss",
        steps: &[
            (|w| { w.start("A", "abcdef", Up); w.kill("A", "abcdef"); w.holds_leases = true; }, 80, &["critical outage A"]),
            (World::change_leader, 5, &["critical outage A"]),
            (World::restart, 40, &["critical outage A"]),
            (|w| { w.set_quorum(false); w.restart(); }, 5 * MINUTE, &["critical outage A"]),
            (|w| w.set_quorum(true), 40, &["critical outage A"]),
            (|w| w.dead.clear(), MINUTE, &[]),
        ],
        notifications: &["Started critical: A has no healthy instances", "Resolved critical: A has 6 of 6 instances healthy"],
    },
    Scenario {
        name: "an outage outlasts the deregistration of its instances",
        steps: &[
            (|w| { w.start("A", "ab", Up); w.start("A", "ab", Down); }, 50, &["critical outage A"]),
            (|w| w.deregister("A", "ab"), 5 * MINUTE, &["critical outage A"]),
            (|w| w.start("A", "c", Starting), MINUTE, &["critical outage A"]),
        ],
        notifications: &["Started critical: A has no healthy instances"],
    },
    Scenario {
        name: "an outage that lost heartbeats inhibited",
        steps: &[
            (|w| { for app in ["A", "B"] { w.start(app, "abc", Up); w.kill(app, "abc"); } w.holds_leases = true; }, 2 * MINUTE, &["critical heartbeats_lost All instances"]),
            (World::restart, 40, &["critical heartbeats_lost All instances"]),
            (|w| w.start("B", "abc", Up), MINUTE, &["critical outage A"]),
        ],
        notifications: &[
            "Started critical: All instances are missing heartbeats",
            "Resolved critical: Instances send heartbeats again",
            "Started critical: A has no healthy instances",
        ],
    },
    Scenario {
        name: "two outages during a zone outage",
        steps: &[
            (|w| { two_zones(w); w.start_tagged("B", "defg", Up, "zone", "east"); kill_west(w); w.holds_leases = true; }, 2 * MINUTE, &["critical zone_outage Zone west"]),
            (|w| w.start_tagged("A", "abc", Down, "zone", "east"), 50, &["critical zone_outage Zone west", "critical outage A"]),
            (|w| w.start_tagged("A", "abc", Up, "zone", "east"), 45, &["critical zone_outage Zone west", "warning degraded A"]),
            (|w| w.start_tagged("A", "abc", Down, "zone", "east"), 50, &["critical zone_outage Zone west", "critical outage A"]),
        ],
        notifications: &[
            "Started critical: Zone west is down",
            "Started critical: A has no healthy instances",
            "Downgraded warning: A has 3 of 5 instances healthy",
            "Escalated critical: A has no healthy instances",
        ],
    },
];

#[rustfmt::skip]
const ENDINGS: &[Scenario] = &[
    Scenario {
        name: "five of six die and expire",
        steps: &[
            (|w| { w.start("A", "abcdef", Up); w.kill("A", "abcde"); w.holds_leases = true; }, 3 * MINUTE, &["warning degraded A"]),
            (|w| w.holds_leases = false, 56 * MINUTE, &["warning degraded A"]),
            (NOTHING, 8 * MINUTE, &[]),
        ],
        notifications: &["Started warning: A has 1 of 6 instances healthy", "Dropped warning: A has 1 of 6 instances healthy"],
    },
    Scenario {
        name: "a failed instance is taken out just before a leader change",
        steps: &[
            (|w| { w.start("A", "ab", Up); w.start("A", "a", Down); }, MINUTE, &["warning degraded A"]),
            (|w| { w.take_out("A", "a", "disk"); w.change_leader(); }, MINUTE, &["info override A"]),
        ],
        notifications: &["Started warning: A has 1 of 2 instances healthy", "Dropped warning: A has 1 of 2 instances healthy"],
    },
    Scenario {
        name: "a failed instance recovers",
        steps: &[
            (|w| { w.start("A", "ab", Up); w.start("A", "a", Down); }, MINUTE, &["warning degraded A"]),
            (|w| w.start("A", "a", Up), MINUTE, &[]),
        ],
        notifications: &["Started warning: A has 1 of 2 instances healthy", "Resolved warning: A has 2 of 2 instances healthy"],
    },
    Scenario {
        name: "self-preservation ends because the leases expire",
        steps: &[
            (|w| {
                w.start("A", "abcdef", Up);
                w.kill("A", "a");
                w.holds_leases = true;
                w.wait(2 * MINUTE);
                w.registry.set_self_preservation(PreservationScope::Cluster, Some(OverdueStats { overdue: 1, leases: 6 }), &mut Vec::new());
            }, MINUTE, &["warning self_preservation The registry"]),
            (|w| { w.holds_leases = false; w.registry.set_self_preservation(PreservationScope::Cluster, None, &mut Vec::new()); }, MINUTE, &["info instances_expired A"]),
        ],
        notifications: &["Started warning: The registry is in self-preservation", "Dropped warning: The registry is in self-preservation"],
    },
];

#[rustfmt::skip]
const ROUTINE_WORK: &[Scenario] = &[
    Scenario {
        name: "rolling deployment at the minimum",
        steps: &[
            (|w| w.start_tagged("A", "abc", Up, MIN_INSTANCES_KEY, "3"), MINUTE, &[]),
            (|w| w.disable("A", "a"), 2 * HOUR, &["info below_minimum A", "info override A"]),
            (|w| w.deregister("A", "a"), MINUTE, &["info below_minimum A"]),
            (|w| w.start_tagged("A", "x", Starting, MIN_INSTANCES_KEY, "3"), MINUTE, &["info below_minimum A"]),
            (|w| w.start_tagged("A", "x", Up, MIN_INSTANCES_KEY, "3"), MINUTE, &[]),
        ],
        notifications: &[],
    },
    Scenario {
        name: "replaced instances are overdue, also across a leader change",
        steps: &[
            (|w| { w.start("A", "abxy", Up); w.kill("A", "ab"); }, 70, &["info degraded A"]),
            (World::change_leader, 80, &["info degraded A"]),
        ],
        notifications: &[],
    },
    Scenario {
        name: "a zone slowly scales in to one instance without deregistration",
        steps: &[
            (|w| for app in ["A", "B"] { w.start_tagged(app, "abcdef", Up, "zone", "east"); w.start_tagged(app, "vwxyz", Up, "zone", "west"); }, MINUTE, &[]),
            (|w| w.kill("A", "vwxyz"), 5 * MINUTE, &["info degraded A"]),
            (|w| w.kill("B", "wxyz"), 3 * MINUTE, &["info degraded B", "info degraded A"]),
        ],
        notifications: &[],
    },
    Scenario {
        name: "standby with its own VIP",
        steps: &[(|w| {
            w.start("ORDERS", "abc", Up);
            w.start_with("ORDERS", "xy", Up, |it| it.vip_address = Some("orders-b".into()));
        }, MINUTE, &[])],
        notifications: &[],
    },
];

#[test]
fn no_outage_is_missed_when_incidents_overlap() {
    run(OVERLAPPING_INCIDENTS);
}

#[test]
fn only_a_recovery_resolves_an_alert() {
    run(ENDINGS);
}

#[test]
fn routine_work_never_exceeds_info() {
    run(ROUTINE_WORK);
}

#[test]
fn a_drain_is_shown_as_a_drain() {
    let mut world = World::new();
    world.start("A", "ab", Up);
    world.disable("A", "a");
    let alert = world.evaluate().list(None, 1).alerts.remove(0);
    assert_eq!(alert.summary, "A has 1 instance draining or on standby");
    assert!(alert.next_step.starts_with("None for a drain"), "{}", alert.next_step);
}

#[test]
fn interruptions_neither_revive_dead_instances_nor_condemn_live_ones() {
    let mut world = World::new();
    world.start("A", "abcdefghij", Up);
    world.kill("A", "a");
    world.holds_leases = true;
    world.wait(70);
    for _ in 0..10 {
        world.change_leader();
        world.wait(5);
    }
    assert_eq!(world.headline(), "9 of 10 instances healthy");
    world.set_quorum(false);
    world.wait(5 * MINUTE);
    assert_eq!(world.headline(), "9 of 10 instances healthy");
    world.set_quorum(true);
    assert_eq!(world.headline(), "9 of 10 instances healthy");
}

#[test]
fn a_record_is_no_evidence_against_an_instance_that_could_not_renew() {
    let mut world = World::new();
    world.start("A", "ab", Up);
    world.set_quorum(false);
    world.wait(5 * MINUTE);
    world.set_quorum(true);
    world.start("A", "a", Down);
    // Its next heartbeat is still to come.
    world.dead.insert(key_of("A", "b"));
    world.wait(50);
    assert_eq!(world.alerts(), ["warning degraded A"]);
}

#[test]
fn a_host_is_down_only_if_none_of_its_instances_renews() {
    let mut world = World::new();
    for (app, port) in [("A", 1), ("B", 2)] {
        world.start(app, "ab", Up);
        world.start_with(app, "c", Down, |it| (it.ip_addr, it.port.number) = ("10.9.9.9".into(), port));
    }
    world.wait(MINUTE);
    assert_eq!(world.alerts(), ["warning degraded A", "warning degraded B"]);
    world.kill("A", "c");
    world.kill("B", "c");
    world.wait(80);
    world.restart();
    let host = ["host_outage", "warning", "", "10.9.9.9"].map(str::to_owned);
    assert!(world.evaluate().metric_series().contains_key(&host));
    assert!(world.alerts()[0].starts_with("warning host_outage"), "{:?}", world.alerts());
}

#[test]
fn a_restarted_node_knows_which_instances_never_sent_a_heartbeat() {
    for is_failing in [false, true] {
        let mut world = World::new();
        world.holds_leases = true;
        for (app, port) in [("A", 1), ("B", 2)] {
            world.start(app, "ab", Up);
            let failing = Command::SetFailing { app: key_of(app, "c").app, is_failing };
            failing.apply(&mut world.registry, &mut Vec::new());
            world.start_with(app, "c", Up, |instance| {
                instance.ip_addr = "10.9.9.9".into();
                instance.port.number = port;
            });
            world.dead.insert(key_of(app, "c"));
        }
        world.wait(2 * MINUTE);
        let before = world.alerts();
        assert!(before[0].starts_with("warning host_outage"), "{before:?}");
        world.restart();
        assert_eq!(world.alerts(), before);
    }
}

#[test]
fn scaling_out_does_not_postpone_the_end_of_a_wide_alert() {
    let mut world = World::new();
    for app in ["A", "B"] {
        world.start(app, "ab", Up);
        world.kill(app, "ab");
    }
    world.wait(75);
    world.dead.clear();
    for id in ["c", "d", "e", "f"] {
        world.wait(10);
        world.start("A", id, Up);
    }
    assert_eq!(world.notifications.len(), 2, "{:?}", world.notifications);
    assert_eq!(world.notifications[1], "Resolved critical: Instances send heartbeats again");
}

fn silence(world: &mut World, key: &str, max_severity: Option<Severity>) {
    let silence = AlertUpdate::Silence { duration_ms: 3_600_000, application: None, max_severity };
    world.registry.update_alert(key, silence, &mut Vec::new());
}

#[test]
fn escalation_overrides_the_silence_acknowledgment_and_start_time_of_a_warning() {
    let mut world = World::new();
    world.start("A", "ab", Up);
    world.start("A", "a", Down);
    world.wait(MINUTE);
    silence(&mut world, "application A", Some(Severity::Warning));
    let acknowledge = AlertUpdate::Acknowledge { who: Some("Ann".to_owned()) };
    world.registry.update_alert("application A", acknowledge, &mut Vec::new());
    assert!(!world.evaluate().is_announceable("application A"));
    let outage_ms = world.registry.now_ms();
    world.start("A", "b", Down);
    for seconds in [45, 10] {
        world.wait(seconds);
        let alert = world.evaluate().list(None, 1).alerts.remove(0);
        assert_eq!((alert.since_ms, alert.acknowledgment, alert.silence), (outage_ms, None, None));
        assert!(world.evaluate().is_announceable("application A"));
    }
    // The record follows the silenced warning, so that the next outage is announced too.
    world.start("A", "b", Up);
    world.wait(MINUTE);
    world.start("A", "b", Down);
    world.wait(50);
    assert_eq!(world.notifications.iter().filter(|it| it.starts_with("Escalated critical")).count(), 2);
}

#[test]
fn an_application_silence_covers_all_of_its_alerts_and_no_others() {
    let mut world = World::new();
    silence(&mut world, &application_silence_key("A"), None);
    world.start("A", "a", Down);
    world.start("B", "a", Down);
    world.wait(MINUTE);
    assert_eq!(world.notifications, ["Started critical: B has no healthy instances"]);
    assert_eq!(world.evaluate().metric_series().len(), 1);
}

#[test]
fn metrics_keep_an_outage_until_its_recovery_is_recorded() {
    let mut world = World::new();
    world.start("A", "a", Down);
    world.wait(10);
    let outage = world.evaluate().metric_series();
    world.start("A", "a", Up);
    world.wait(20);
    assert_eq!((world.evaluate().metric_series(), outage.len()), (outage, 1));
    world.wait(20);
    assert!(world.evaluate().metric_series().is_empty());
}

#[test]
fn quorum_loss_is_never_recorded() {
    let cluster =
        ClusterSnapshot { nodes: [(0, NodeSnapshot::default())].into(), ..ClusterSnapshot::default() };
    let mut world = World::new();
    for now_ms in [0, 60_000] {
        let alerts = ClusterHealthTracker::default().observe(&cluster, now_ms);
        let Evaluation { instances, state, .. } = world.evaluate();
        let evaluation = Evaluation::new(instances, alerts, BTreeSet::new(), state, now_ms);
        assert_eq!(evaluation.list(None, 1).alerts[0].kind, "quorum_lost");
        assert_eq!(world.notifier.plan(&evaluation), []);
    }
}

fn run(scenarios: &[Scenario]) {
    let mut failures = Vec::new();
    for Scenario { name, steps, notifications } in scenarios {
        for probes in Probes::ALL {
            let mut world = World { probes, ..World::new() };
            for (number, (action, seconds, expected)) in steps.iter().enumerate() {
                action(&mut world);
                world.wait(*seconds);
                let mut alerts = world.alerts();
                let mut expected = expected.to_vec();
                // Alerts that are only listed show a mark as soon as it happens.
                if probes != Probes::Off {
                    alerts.retain(|alert| !alert.starts_with("info"));
                    expected.retain(|alert| !alert.starts_with("info"));
                }
                if alerts != expected {
                    failures.push(format!("{name}, {probes:?}, step {number}: {alerts:?}, not {expected:?}"));
                }
            }
            if world.notifications != *notifications {
                failures.push(format!("{name}, {probes:?}: sent {:#?}", world.notifications));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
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
    world.start("ORDERS", "a", Starting);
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
    assert!(world.evaluate().record("application A").unwrap().silences.is_empty());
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
    // They may be shutting down.
    assert_eq!(world.headline(), "7 of 9 instances healthy");
    world.wait(45);
    assert_eq!(world.headline(), "A has 4 of 6 instances healthy");
    world.kill("B", "abc");
    world.wait(2 * MINUTE);
    assert_eq!(world.headline(), "1 application down, 1 degraded");
    let row = json!(world.evaluate().instances.overview)["applications"][0].clone();
    assert_eq!(json!([row["name"], row["counts"]["up"], row["total"]]), json!(["B", 0, 3]));
}

#[test]
fn digest_is_reused_only_while_its_application_is_unchanged_and_renewing() {
    let mut world = World::new();
    world.start("ORDERS", "ab", Status::Up);
    world.start("PAY", "ab", Status::Up);
    let (before, cache) = (View::from_registry(&world.registry, 1), DigestCache::default());
    let digests = |view: &View, now_ms| -> Vec<_> {
        view.shared_applications().map(|app| cache.get(app, HealthClock::new(now_ms, Some(0)))).collect()
    };
    let old = digests(&before, START_MS);
    let (key, mut changes) = (key_of("ORDERS", "c"), Vec::new());
    let instance = Instance { vip_address: Some("orders".into()), ..plain_instance(&key) };
    world.registry.register(key, instance.into(), None, Origin::Client, &mut changes);
    let after = before.update(&changes, 2);
    let [Some(orders), Some(pay)] = &digests(&after, START_MS)[..] else { panic!("both are steady") };
    assert_eq!(orders.row.counts().up, 3);
    assert!(old[1].as_ref().is_some_and(|old| Arc::ptr_eq(old, pay)));
    assert!(digests(&after, START_MS + 61_000).iter().all(Option::is_none));
}
