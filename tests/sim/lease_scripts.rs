//! The lease rules of `docs/reference/semantics.md`, one scripted fault at a time. Each is checked in both directions: what must
//! stay listed, and what must leave.

use rs_registry_core::registry::Registry;
use rs_registry_testkit::{Document, Request};
use serde_json::{Value, json};

use super::host::CpuAllocation;
use super::network::NodeId;
use super::probe_model::PortState::{Accepting, Dropping, Refusing};
use super::scripted_cluster::{HOLD_SECS, INTERVAL_SECS, LEASE_SECS, PROBES, ScriptedCluster};

/// Covers an election and the commit of an expiry.
const SLACK_SECS: u64 = 3;
const GAP_SECS: u64 = 30;
/// The cluster's size, and the nodes that stop.
const GAPS: [(NodeId, &[NodeId]); 5] =
    [(3, &[1, 2]), (3, &[2, 3]), (3, &[1, 2, 3]), (5, &[3, 4, 5]), (1, &[1])];

fn lease(cluster: &mut ScriptedCluster, app: &str) -> Value {
    cluster.get(&format!("/api/instances/{app}/0"))["lease"].take()
}

fn preserved_scopes(cluster: &mut ScriptedCluster) -> Value {
    cluster.get("/api/cluster")["self_preservation"]["in_force"].take()
}

/// Asserts that an application shrinks from `before` to `after` instances in `secs` from now.
#[track_caller]
fn assert_shrinks_after(cluster: &mut ScriptedCluster, secs: u64, app: &str, before: usize, after: usize) {
    cluster.run_secs(secs - 1);
    assert_eq!(cluster.listed(app), before, "too early");
    cluster.run_secs(1 + SLACK_SECS);
    assert_eq!(cluster.listed(app), after, "too late");
}

mod node_faults {
    use super::*;

    #[test]
    fn frozen_node_holds_only_its_own_leases_up_to_the_limit() {
        for frozen in [1, 3] {
            let mut cluster = ScriptedCluster::start(3, &[]);
            cluster.deploy("ORDERS", 1, frozen);
            cluster.deploy("ORDERS", 3, 2);
            cluster.silence("ORDERS", 0..2, Accepting);
            cluster.freeze(frozen);
            assert_shrinks_after(&mut cluster, LEASE_SECS, "ORDERS", 4, 3);
            assert_eq!(lease(&mut cluster, "ORDERS")["hold"]["reason"], format!("outage of node {frozen}"));
            assert_shrinks_after(&mut cluster, HOLD_SECS - SLACK_SECS, "ORDERS", 3, 2);
        }
    }

    #[test]
    fn follower_that_cannot_write_its_log_holds_nothing() {
        let mut cluster = ScriptedCluster::start(3, &[]);
        cluster.deploy("ORDERS", 1, 2);
        cluster.node(3).fail_log_writes();
        cluster.run_secs(6 * INTERVAL_SECS);
        cluster.silence("ORDERS", 0..1, Accepting);
        assert_shrinks_after(&mut cluster, LEASE_SECS, "ORDERS", 1, 0);
    }

    #[test]
    fn floor_holds_the_last_instance_on_any_node_until_it_is_replaced() {
        let mut cluster = ScriptedCluster::start(3, &[]);
        cluster.freeze(3);
        cluster.deploy("ORDERS", 1, 2);
        cluster.silence("ORDERS", 0..1, Accepting);
        cluster.run_secs(LEASE_SECS + HOLD_SECS + SLACK_SECS);
        assert_eq!(
            lease(&mut cluster, "ORDERS")["hold"]["reason"],
            "outage of node 3, with too few healthy instances"
        );
        cluster.deploy("ORDERS", 1, 2);
        cluster.run_secs(1);
        assert_eq!(cluster.listed("ORDERS"), 1);
    }

    #[test]
    fn closed_port_and_disabled_holds_hold_nothing() {
        for lease_holds in ["true", "false"] {
            let mut cluster = ScriptedCluster::start(3, &[("lease_holds", lease_holds)]);
            cluster.deploy("ORDERS", 1, 3);
            cluster.silence("ORDERS", 0..1, Accepting);
            if lease_holds == "true" {
                cluster.node(3).kill();
            } else {
                cluster.freeze(3);
            }
            assert_shrinks_after(&mut cluster, LEASE_SECS, "ORDERS", 1, 0);
        }
    }

    /// The leader change restarts the lease, so it is still listed when the fault begins.
    #[test]
    fn fault_holds_a_lease_unless_it_was_overdue_by_an_interval() {
        for (delay_secs, expected) in [(1, 1), (12, 0)] {
            let mut cluster = ScriptedCluster::start(3, &[]);
            cluster.deploy("ORDERS", 1, 1);
            cluster.silence("ORDERS", 0..1, Accepting);
            cluster.run_secs(12);
            cluster.node(1).transfer_leadership();
            cluster.run_secs(delay_secs);
            assert_eq!(cluster.listed("ORDERS"), 1);
            cluster.freeze(1);
            cluster.run_secs(LEASE_SECS + SLACK_SECS);
            assert_eq!(cluster.listed("ORDERS"), expected, "after {delay_secs} s");
        }
    }

    #[test]
    fn clock_jump_before_a_fault_does_not_make_a_lease_lapse() {
        let mut cluster = ScriptedCluster::start(3, &[]);
        cluster.deploy("ORDERS", 1, 3);
        cluster.silence("ORDERS", 0..1, Accepting);
        cluster.node(1).shift_wall_clock(3_600_000);
        cluster.deploy("OTHER", 1, 1);
        cluster.freeze(3);
        cluster.run_secs(2 * LEASE_SECS);
        assert_eq!(cluster.listed("ORDERS"), 1);
    }
}

mod gaps {
    use super::*;

    /// Enough leases are silent for self-preservation, which must ignore them.
    #[test]
    fn every_gap_holds_only_the_floor_and_only_for_the_backoff() {
        for (size, stopped) in GAPS {
            let mut cluster = ScriptedCluster::start(size, &[]);
            cluster.deploy("ORDERS", 6, 1);
            cluster.deploy("STOCK", 4, 1);
            cluster.silence("ORDERS", 0..6, Accepting);
            cluster.silence("STOCK", 0..2, Accepting);
            cluster.stop_for(stopped, GAP_SECS);
            cluster.leader();
            cluster.run_secs(LEASE_SECS + 1);
            assert_eq!(cluster.listed("STOCK"), 2, "{stopped:?}");
            assert_eq!(preserved_scopes(&mut cluster), json!([]), "{stopped:?}");
            assert_shrinks_after(&mut cluster, GAP_SECS - 1, "ORDERS", 6, 0);
        }
    }

    #[test]
    fn power_loss_that_sets_the_clocks_back_is_a_gap() {
        let mut cluster = ScriptedCluster::start(3, &[]);
        cluster.deploy("ORDERS", 1, 1);
        cluster.silence("ORDERS", 0..1, Accepting);
        (1..=3).for_each(|id| cluster.node(id).kill());
        (1..=3).for_each(|id| cluster.node(id).shift_wall_clock(-3_600_000));
        cluster.stop_for(&[1, 2, 3], GAP_SECS);
        cluster.leader();
        assert_shrinks_after(&mut cluster, LEASE_SECS + 10 * INTERVAL_SECS, "ORDERS", 1, 0);
    }

    #[test]
    fn floor_ends_one_interval_after_half_have_returned() {
        let mut cluster = ScriptedCluster::start(3, &[]);
        cluster.deploy("ORDERS", 4, 1);
        cluster.silence("ORDERS", 0..4, Accepting);
        cluster.stop_for(&[1, 2, 3], GAP_SECS);
        cluster.run_secs(LEASE_SECS + INTERVAL_SECS);
        cluster.resume("ORDERS", 0..2);
        cluster.run_secs(INTERVAL_SECS);
        cluster.resume("ORDERS", 2..3);
        assert_shrinks_after(&mut cluster, INTERVAL_SECS, "ORDERS", 4, 3);
    }

    #[test]
    fn replaced_instances_get_one_lease() {
        let mut cluster = ScriptedCluster::start(3, &[]);
        cluster.deploy("ORDERS", 6, 1);
        cluster.silence("ORDERS", 0..6, Dropping);
        cluster.stop_for(&[1, 2, 3], GAP_SECS);
        cluster.run_secs(INTERVAL_SECS);
        cluster.deploy("ORDERS", 6, 1);
        assert_shrinks_after(&mut cluster, LEASE_SECS - 2 * INTERVAL_SECS, "ORDERS", 12, 6);
    }

    #[test]
    fn gap_outlasts_a_leader_that_dies_immediately() {
        for stopped in [&[1, 2][..], &[2, 3], &[1, 2, 3]] {
            for lifetime_ms in [0, 150, 4000] {
                let mut cluster = ScriptedCluster::start(3, &[]);
                cluster.deploy("ORDERS", 1, 1);
                cluster.silence("ORDERS", 0..1, Accepting);
                cluster.stop_for(stopped, GAP_SECS);
                let leader = cluster.leader();
                cluster.run_ms(lifetime_ms);
                cluster.node(leader).kill();
                cluster.run_secs(LEASE_SECS + GAP_SECS - 1);
                assert_eq!(cluster.listed("ORDERS"), 1, "{stopped:?}, {lifetime_ms} ms");
            }
        }
    }

    #[test]
    fn gap_outlasts_another_restart() {
        let mut cluster = ScriptedCluster::start(1, &[]);
        cluster.deploy("ORDERS", 10, 1);
        cluster.silence("ORDERS", 0..8, Accepting);
        cluster.stop_for(&[1], GAP_SECS);
        cluster.run_secs(2);
        cluster.stop_for(&[1], 0);
        assert_shrinks_after(&mut cluster, LEASE_SECS + GAP_SECS, "ORDERS", 10, 2);
    }

    #[test]
    fn floor_takes_over_the_leases_that_were_preserved_before_a_gap() {
        for (size, stopped) in GAPS {
            let mut cluster = ScriptedCluster::start(size, &[]);
            cluster.deploy("ORDERS", 6, 1);
            cluster.silence("ORDERS", 0..6, Accepting);
            cluster.run_secs(2 * LEASE_SECS);
            cluster.stop_for(stopped, GAP_SECS);
            cluster.run_secs(LEASE_SECS + GAP_SECS - 1);
            assert_eq!(cluster.listed("ORDERS"), 6, "{stopped:?}");
        }
    }

    #[test]
    fn restarted_follower_that_takes_over_sees_no_gap() {
        let mut cluster = ScriptedCluster::start(3, &[]);
        cluster.deploy("ORDERS", 1, 1);
        cluster.stop_for(&[2], GAP_SECS + 3);
        cluster.run_secs(1);
        cluster.node(3).kill();
        cluster.run_ms(1200);
        cluster.node(1).transfer_leadership();
        cluster.run_secs(SLACK_SECS);
        assert_eq!(cluster.leader(), 2);
        assert_eq!(cluster.with_registry(|registry| registry.path_faults().to_vec()), []);
    }
}

mod probes {
    use super::*;

    #[test]
    fn one_witness_confirms_refusals_but_not_timeouts() {
        for (victims, port, expected) in
            [(5, Refusing, 1), (6, Refusing, 6), (3, Dropping, 3), (4, Dropping, 6)]
        {
            let mut cluster = ScriptedCluster::start(3, &[PROBES]);
            cluster.deploy("ORDERS", 6, 2);
            cluster.silence("ORDERS", 0..victims, port);
            cluster.run_secs(2 * LEASE_SECS);
            assert_eq!(cluster.listed("ORDERS"), expected, "{victims} are {port:?}");
        }
    }

    #[test]
    fn one_witness_marks_the_expired_instances_that_died_with_a_node() {
        for frozen in [1, 3] {
            let mut cluster = ScriptedCluster::start(3, &[PROBES]);
            cluster.deploy("ORDERS", 1, frozen);
            cluster.deploy("ORDERS", 2, 2);
            cluster.deploy("STOCK", 2, 2);
            cluster.silence("ORDERS", 0..2, Dropping);
            cluster.silence("STOCK", 0..2, Dropping);
            cluster.freeze(frozen);
            assert_shrinks_after(&mut cluster, LEASE_SECS, "ORDERS", 3, 1);
            cluster.run_secs(HOLD_SECS);
            assert_eq!(cluster.listed("STOCK"), 2, "it has no witness");
        }
    }

    #[test]
    fn accepting_port_holds_a_lease_on_any_node_only_during_a_fault() {
        type Fault = fn(&mut ScriptedCluster);
        let faults: [(Fault, u64); 3] = [
            (|cluster| cluster.freeze(3), HOLD_SECS),
            (|cluster| cluster.node(3).set_overloaded(true), HOLD_SECS),
            (|_| {}, 0),
        ];
        for (inject, hold_secs) in faults {
            let mut cluster = ScriptedCluster::start(3, &[PROBES]);
            cluster.deploy("ORDERS", 3, 2);
            cluster.silence("ORDERS", 0..1, Accepting);
            inject(&mut cluster);
            assert_shrinks_after(&mut cluster, LEASE_SECS + hold_secs, "ORDERS", 3, 2);
        }
    }

    #[test]
    fn accepting_port_holds_nothing_once_its_address_is_reused() {
        let mut cluster = ScriptedCluster::start(3, &[PROBES]);
        cluster.deploy("ORDERS", 3, 2);
        cluster.silence("ORDERS", 0..1, Accepting);
        cluster.freeze(3);
        cluster.run_secs(2 * LEASE_SECS);
        let holds = cluster.get("/api/holds");
        assert_eq!(holds["holds"][0]["hold"]["reason"], "outage of node 3, while its port accepts probes");
        cluster.deploy_at_address_of("STOCK", "ORDERS");
        cluster.run_secs(SLACK_SECS);
        assert_eq!(cluster.listed("ORDERS"), 2);
    }

    /// The baselines survive the restart, so a refusal counts once the heartbeat is late. A timeout needs the lease to expire.
    #[test]
    fn after_a_gap_ports_decide_instead_of_the_floor() {
        for (port, marked_secs) in
            [(Refusing, INTERVAL_SECS + 2 * SLACK_SECS), (Dropping, LEASE_SECS + SLACK_SECS)]
        {
            let mut cluster = ScriptedCluster::start(3, &[PROBES]);
            cluster.deploy("ORDERS", 3, 2);
            cluster.deploy("STOCK", 3, 2);
            cluster.silence("ORDERS", 0..2, port);
            cluster.silence("STOCK", 0..1, Accepting);
            cluster.stop_for(&[1, 2, 3], GAP_SECS);
            cluster.leader();
            cluster.run_secs(marked_secs);
            assert_eq!(cluster.listed("ORDERS"), 1, "{port:?}");
            assert_shrinks_after(&mut cluster, LEASE_SECS + GAP_SECS - marked_secs, "STOCK", 3, 2);
        }
    }

    #[test]
    fn repeated_brief_pauses_do_not_hold_a_lease_for_long() {
        let mut cluster = ScriptedCluster::start(3, &[PROBES]);
        cluster.deploy("ORDERS", 3, 2);
        cluster.silence("ORDERS", 0..1, Accepting);
        for _ in 0..5 {
            cluster.freeze(3);
            cluster.run_secs(2);
            cluster.node(3).set_cpu(CpuAllocation::Unlimited);
            cluster.run_secs(10);
        }
        assert_eq!(cluster.listed("ORDERS"), 2);
    }

    #[test]
    fn closed_port_is_hidden_only_while_half_accept() {
        let mut cluster = ScriptedCluster::start(3, &[PROBES]);
        cluster.deploy("ORDERS", 6, 2);
        for (ids, port, expected) in [
            (0..3, Refusing, 3),
            (3..4, Refusing, 6),
            (2..4, Accepting, 4),
            (0..2, Dropping, 6),
            (0..2, Refusing, 4),
            (0..2, Accepting, 6),
        ] {
            cluster.set_ports("ORDERS", ids.clone(), port);
            cluster.run_secs(2 * INTERVAL_SECS + SLACK_SECS);
            assert_eq!(cluster.listed("ORDERS"), expected, "{ids:?} are {port:?}");
        }
    }

    #[test]
    fn last_instance_is_held_until_its_port_refuses() {
        for (lease_holds, held) in [("true", 1), ("false", 0)] {
            let mut cluster = ScriptedCluster::start(1, &[PROBES, ("lease_holds", lease_holds)]);
            cluster.deploy("ORDERS", 1, 1);
            cluster.silence("ORDERS", 0..1, Accepting);
            cluster.run_secs(LEASE_SECS + SLACK_SECS);
            assert_eq!(cluster.listed("ORDERS"), held);
            assert_eq!(cluster.get_text("/api/holds").matches("lack of another UP instance").count(), held);
            cluster.silence("ORDERS", 0..1, Refusing);
            cluster.run_secs(INTERVAL_SECS + SLACK_SECS);
            assert_eq!(cluster.with_registry(Registry::instance_count), 0);
        }
    }

    #[test]
    fn instance_without_a_baseline_keeps_its_hold() {
        let mut cluster = ScriptedCluster::start(3, &[PROBES]);
        cluster.deploy("ORDERS", 1, 3);
        cluster.deploy_unreachable("ORDERS", 3);
        cluster.deploy("ORDERS", 3, 2);
        cluster.silence("ORDERS", 0..2, Refusing);
        cluster.freeze(3);
        cluster.run_secs(2 * LEASE_SECS);
        assert_eq!(cluster.listed("ORDERS"), 4);
    }

    #[test]
    fn instance_that_never_accepts_is_named_in_a_warning() {
        let mut cluster = ScriptedCluster::start(1, &[PROBES]);
        cluster.deploy("ORDERS", 2, 1);
        cluster.deploy_unreachable("ORDERS", 1);
        cluster.deploy_unreachable("STOCK", 1);
        cluster.run_secs(30);
        assert_eq!(cluster.get("/api/alerts")["alerts"], json!([]));
        cluster.run_secs(45);
        let alerts = cluster.get("/api/alerts")["alerts"].take();
        assert_eq!(alerts.as_array().map(Vec::len), Some(1), "{alerts}");
        assert_eq!(
            alerts[0]["description"],
            "Its other instances accept probes, but not 2 at 127.2.0.102:8080."
        );
    }

    #[test]
    fn partition_that_heals_host_by_host_removes_nothing() {
        for port in [Refusing, Dropping] {
            let mut cluster = ScriptedCluster::start(3, &[PROBES]);
            cluster.deploy("ORDERS", 4, 2);
            cluster.silence("ORDERS", 0..4, port);
            cluster.freeze(3);
            cluster.run_secs(2 * LEASE_SECS);
            for id in 0..4 {
                cluster.resume("ORDERS", id..id + 1);
                cluster.run_ms(900);
            }
            cluster.run_secs(LEASE_SECS);
            assert_eq!(cluster.listed("ORDERS"), 4, "{port:?}");
        }
    }
}

mod self_preservation {
    use super::*;

    #[test]
    fn crashed_majority_of_an_application_is_held_and_reported() {
        let mut cluster = ScriptedCluster::start(3, &[]);
        cluster.deploy("ORDERS", 20, 2);
        cluster.silence("ORDERS", 0..11, Refusing);
        cluster.run_secs(LEASE_SECS + SLACK_SECS);
        let scope = preserved_scopes(&mut cluster)[0].take();
        assert_eq!([&scope["scope"], &scope["application"]], ["application", "ORDERS"], "{scope}");
        assert_eq!([&scope["held"], &scope["silent"], &scope["leases"]], [11, 11, 20], "{scope}");
        assert!(scope["since_ms"].as_i64() > Some(0), "{scope}");
        assert_eq!(
            scope["reason"],
            "11 of 20 leases of application ORDERS missed heartbeats at the same time"
        );
        assert_eq!(scope["held_instances"][3]["application"], "ORDERS", "{scope}");
        assert!(
            cluster
                .get_text("/metrics")
                .contains("rs_registry_self_preservation_held{application=\"ORDERS\"} 11")
        );

        assert_shrinks_after(&mut cluster, HOLD_SECS - SLACK_SECS, "ORDERS", 20, 9);
        assert_eq!(preserved_scopes(&mut cluster), json!([]));
        assert!(
            cluster
                .get_text("/metrics")
                .contains("rs_registry_self_preservation_in_force{application=\"\"} 0")
        );
    }

    #[test]
    fn cut_off_instances_outlast_restarts_and_clock_jumps() {
        type Operation = fn(&mut ScriptedCluster);
        let operations: [(&str, Operation); 4] = [
            ("a failover", |cluster| cluster.node(1).kill()),
            ("a brief stop of all nodes", |cluster| cluster.stop_for(&[1, 2, 3], 6)),
            ("a clock jump", |cluster| cluster.node(1).shift_wall_clock(3_600_000)),
            ("a rolling restart", |cluster| {
                for id in 1..=3 {
                    cluster.node(id).terminate();
                    cluster.run_secs(2);
                    cluster.node(id).start();
                    cluster.run_secs(1);
                }
            }),
        ];
        for (case, operation) in operations {
            let mut cluster = ScriptedCluster::start(3, &[]);
            cluster.deploy("ORDERS", 8, 2);
            cluster.deploy("SMALL", 2, 2);
            cluster.silence("ORDERS", 0..8, Dropping);
            cluster.silence("SMALL", 0..2, Dropping);
            cluster.run_secs(2 * LEASE_SECS + INTERVAL_SECS);
            operation(&mut cluster);
            cluster.run_secs(2 * LEASE_SECS);
            assert_eq!(preserved_scopes(&mut cluster)[0]["scope"], "cluster", "{case}");

            cluster.resume("ORDERS", 0..8);
            cluster.resume("SMALL", 0..2);
            cluster.run_secs(INTERVAL_SECS + 1);
            assert_eq!(preserved_scopes(&mut cluster), json!([]), "{case}");
            assert_eq!(cluster.with_registry(Registry::instance_count), 10, "{case}");
        }
    }

    #[test]
    fn describe_predicts_whether_an_application_is_preserved() {
        for (case, enabled, size, crashed, hold_secs) in [
            ("below the floor", "true", 6, 4, HOLD_SECS),
            ("half is healthy", "true", 6, 3, 0),
            ("too small", "true", 5, 5, 0),
            ("disabled", "false", 20, 20, 0),
        ] {
            let mut cluster = ScriptedCluster::start(1, &[("self_preservation", enabled)]);
            cluster.deploy("OTHERS", 12, 1);
            cluster.deploy("ORDERS", size, 1);
            assert_eq!(cluster.get("/api/cluster")["self_preservation"]["enabled"].to_string(), enabled);
            cluster.silence("ORDERS", 0..crashed, Refusing);
            let late_secs = INTERVAL_SECS + 1;
            cluster.run_secs(late_secs);
            let lease = lease(&mut cluster, "ORDERS");
            let predicted_ms =
                lease["removal"]["at_ms"].as_u64().unwrap() - lease["renewed_ms"].as_u64().unwrap();
            assert_eq!(predicted_ms, (LEASE_SECS + hold_secs) * 1000, "{case}: {lease}");
            assert_shrinks_after(
                &mut cluster,
                LEASE_SECS + hold_secs - late_secs,
                "ORDERS",
                size,
                size - crashed,
            );
        }
    }
}

#[test]
fn describe_predicts_the_holds_of_a_healthy_only_instance() {
    let mut cluster = ScriptedCluster::start(3, &[PROBES]);
    cluster.deploy("ORDERS", 1, 2);
    for hold in ["lack of another UP instance", "outage of node 3, with too few healthy instances"] {
        let lease = lease(&mut cluster, "ORDERS");
        let expected = format!("its lease expires unless it is renewed, after a hold because of {hold}");
        assert_eq!(lease["removal"]["reason"], expected);
        assert_eq!(lease["hold"], Value::Null);
        cluster.freeze(3);
        cluster.run_secs(SLACK_SECS);
    }
}

#[test]
fn double_leases_doubles_only_renewed_leases() {
    let mut cluster = ScriptedCluster::start(1, &[("double_leases", "true")]);
    let [renewed, registered] = ["renewed", "registered"].map(|id| Document::new("ORDERS", id).lease_secs(6));
    cluster.expect(1, &renewed.register(), 204);
    cluster.expect(1, &renewed.renew(), 200);
    cluster.expect(1, &registered.register(), 204);
    cluster.run_secs(5);
    assert_eq!(cluster.listed("ORDERS"), 2);
    cluster.run_secs(2);
    assert_eq!(cluster.status(1, &registered), None);
    assert!(cluster.status(1, &renewed).is_some());

    let detail = cluster.get("/api/instances/ORDERS/renewed");
    assert_eq!(detail["lease"]["effective_duration_ms"], 12_000, "{detail}");
    let snapshot = cluster.get("/api/watch");
    assert_eq!(snapshot["events"][0]["instance"]["lease"]["effective_duration_ms"], 12_000, "{snapshot}");
    cluster.expect(1, &Request::put("/eureka/apps/ORDERS/renewed/metadata?a=b"), 200);
    let change = cluster.get(&format!("/api/watch?position={}", snapshot["position"].as_str().unwrap()));
    assert_eq!(change["events"][0]["instance"]["lease"]["effective_duration_ms"], 12_000, "{change}");
    // As in Eureka, the change has renewed the lease.
    assert_shrinks_after(&mut cluster, 12, "ORDERS", 1, 0);
}
