//! What an operator is sent in each situation, with default timers. `docs/operate/monitoring.md` has the short form.
//!
//! Critical means that callers of some application may have nothing to call, or that a zone or the registry has failed.
//! A change to the rules must keep both halves: [`INCIDENTS`] are announced, and [`ROUTINE_WORK`] adds no page.
//! Each situation sends the same messages with and without probes.

use rs_registry_core::registry::Status::{Down, Starting};

use super::MINUTE;
use super::fleet::Fleet;
use super::probes::Probes;

struct Situation {
    name: &'static str,
    applications: &'static [(&'static str, &'static str)],
    events: fn(&mut Fleet),
    /// The start of each message that starts or escalates an alert. `*` matches any text.
    messages: &'static [&'static str],
    /// The keys of the alerts that a receiver considers open in the end.
    open: &'static [&'static str],
}

/// Hosts `c` and `f` make up zone 3.
const SPREAD: &[(&str, &str)] = &[("A", "abc"), ("B", "abc"), ("C", "def")];
const WITH_LOCAL_APP: &[(&str, &str)] = &[("A", "abc"), ("B", "abc"), ("C", "def"), ("PAY", "f")];
/// Zone 3 has 15 instances, of which one is on host `o`.
const LARGE: &[(&str, &str)] =
    &[("A", "abcdefghijkl"), ("B", "abcdefghijkl"), ("C", "abcdefghijkl"), ("D", "abcdefo")];
const ONE_HOST_PER_ZONE: &[(&str, &str)] = &[("A", "abc"), ("B", "abc"), ("C", "abc")];

const OUTAGE: &str = "critical: A has no healthy instances";
const NODE_WARNING: &str = "warning: Node 3 is unreachable";
const ZONE_AND_APP: &str = "critical: Zone 3 is down*node 3*No healthy instances: PAY.";
const APP: &str = "application A";
const NODE: &str = "node_lost Node 3";
const ZONE: &str = "zone_lost Zone 3";
const HEARTBEATS: &str = "all_silent All instances";

/// Replaces instance `a` with each of `ids` in turn. Each lives for `up_s`, and the next starts `down_s` later.
fn crash_loop(fleet: &mut Fleet, ids: &str, up_s: i64, down_s: i64) {
    fleet.kill("A", "a");
    for id in ids.split_inclusive(|_| true) {
        fleet.wait(down_s);
        fleet.start("A", id);
        fleet.wait(up_s);
        fleet.kill("A", id);
    }
}

fn require(fleet: &mut Fleet, minimum: u32, app: &str, ids: &str) {
    fleet.min_instances = Some(minimum);
    fleet.start(app, ids);
    fleet.wait(MINUTE);
}

fn start_host(fleet: &mut Fleet, host: &str) {
    for (app, _) in ONE_HOST_PER_ZONE {
        fleet.start(app, host);
    }
}

/// Runs a declared job, which is killed.
fn run_job(fleet: &mut Fleet, id: &str) {
    require(fleet, 0, "A", id);
    fleet.kill("A", id);
    fleet.wait(3 * MINUTE);
}

#[rustfmt::skip]
const INCIDENTS: &[Situation] = &[
    Situation {
        name: "all instances crash",
        applications: &[("A", "ab")],
        events: |f| { f.kill("A", "ab"); f.wait(70); },
        messages: &[OUTAGE], open: &[APP],
    },
    Situation {
        name: "all six instances crash, and self-preservation holds them",
        applications: &[("A", "abcdef"), ("B", "gh")],
        events: |f| { f.kill("A", "abcdef"); f.wait(4 * MINUTE); },
        messages: &[OUTAGE], open: &[APP],
    },
    Situation {
        name: "the last instance keeps reporting DOWN",
        applications: &[("A", "a")],
        events: |f| for _ in 0..5 { f.report("A", "a", Down); f.wait(10); },
        messages: &[OUTAGE], open: &[APP],
    },
    Situation {
        name: "a release never becomes UP",
        applications: &[("A", "a")],
        events: |f| { f.report("A", "x", Starting); f.shut_down("A", "a", 12); f.wait(10); },
        messages: &[OUTAGE], open: &[APP],
    },
    Situation {
        name: "a degraded application is replaced by instances that never renew",
        applications: &[("A", "ab")],
        events: |f| {
            f.report("A", "b", Down); f.wait(70);
            f.start("A", "xy"); f.kill("A", "xy"); f.shut_down("A", "ab", 0); f.wait(40);
        },
        messages: &["warning: A has 1 of 2", OUTAGE], open: &[APP],
    },
    Situation {
        name: "three of five crash",
        applications: &[("A", "abcde")],
        events: |f| { f.kill("A", "abc"); f.wait(2 * MINUTE); },
        messages: &["warning: A has 2 of 5"], open: &[APP],
    },
    Situation {
        name: "four of six crash, are held, and expire",
        applications: &[("A", "abcdef")],
        events: |f| { f.kill("A", "abcd"); f.wait(13 * MINUTE); },
        messages: &["warning: A has 2 of 6"], open: &[APP],
    },
    Situation {
        name: "one of three required instances crashes, and so does its replacement",
        applications: &[],
        events: |f| { require(f, 3, "A", "abc"); crash_loop(f, "x", 0, 2 * MINUTE); f.wait(2 * MINUTE); },
        messages: &["warning: A has 2 of 3 required"], open: &[APP],
    },
    Situation {
        name: "three of four crash after a scale-in",
        applications: &[("A", "abcde")],
        events: |f| { f.kill("A", "e"); f.wait(3 * MINUTE); f.kill("A", "bcd"); f.wait(4 * MINUTE); },
        messages: &["warning: A has 1 of 5"], open: &[APP],
    },
    Situation {
        name: "three of four crash behind an open warning",
        applications: &[("A", "abcde")],
        events: |f| {
            f.report("A", "e", Down); f.wait(70);
            f.kill("A", "bcd"); f.world.change_leader(); f.wait(4 * MINUTE);
        },
        messages: &["warning: A has 4 of 5", "warning: A has 1 of 5"], open: &[APP],
    },
    Situation {
        name: "a crash loop before the first heartbeat",
        applications: &[("A", "a")],
        events: |f| crash_loop(f, "bcdefghijk", 5, 15),
        messages: &["warning: A has", OUTAGE], open: &[APP],
    },
    Situation {
        name: "one of five is in a fast crash loop under its own ID",
        applications: &[("A", "abcde")],
        events: |f| crash_loop(f, "aaaaaaaaaa", 5, 15),
        messages: &["warning: A has 4 of 5"], open: &[APP],
    },
    Situation {
        name: "a crash loop of a few minutes, and its repair",
        applications: &[("A", "a")],
        events: |f| { crash_loop(f, "bcdef", 3 * MINUTE, 2 * MINUTE); f.start("A", "f"); f.wait(3 * MINUTE); },
        messages: &[OUTAGE, OUTAGE], open: &[],
    },
    Situation {
        name: "separate outages each page and resolve promptly",
        applications: &[("A", "a")],
        events: |f| { crash_loop(f, "bc", 6 * MINUTE, 2 * MINUTE); f.wait(2 * MINUTE); f.start("A", "d"); f.wait(65); },
        messages: &[OUTAGE, OUTAGE, OUTAGE], open: &[],
    },
    Situation {
        name: "a job runs during the outage of a service",
        applications: &[("A", "a")],
        events: |f| { f.kill("A", "a"); f.wait(2 * MINUTE); run_job(f, "x"); },
        messages: &[OUTAGE], open: &[APP],
    },
    Situation {
        name: "a new service crashes beside its job",
        applications: &[],
        events: |f| { f.start("A", "a"); require(f, 0, "A", "x"); f.kill("A", "a"); f.wait(3 * MINUTE); },
        messages: &[OUTAGE], open: &[APP],
    },
    Situation {
        name: "a host is lost, and every application still serves",
        applications: SPREAD,
        events: |f| { f.kill_hosts("a"); f.wait(3 * MINUTE); },
        messages: &["warning: Host * is down"], open: &["host_lost Host 10.0.0.97"],
    },
    Situation {
        name: "a host is lost with an application's only instance",
        applications: &[("A", "a"), ("B", "abcd")],
        events: |f| { f.kill_hosts("a"); f.wait(3 * MINUTE); },
        messages: &[OUTAGE, "warning: Host * is down"], open: &[APP, "host_lost Host 10.0.0.97"],
    },
    Situation {
        name: "a zone fails",
        applications: SPREAD,
        events: |f| { f.kill_hosts("cf"); f.wait(3 * MINUTE); },
        messages: &["critical: Zone 3 is down"], open: &[ZONE],
    },
    Situation {
        name: "14 of a zone's 15 instances die",
        applications: LARGE,
        events: |f| { f.kill_hosts("cfil"); f.wait(70); },
        messages: &["critical: Zone 3 is down. 14 missing heartbeats; 1 still healthy. Hosts: host-c"], open: &[ZONE],
    },
    Situation {
        name: "14 of a zone's 15 instances stay missing, also across a restart",
        applications: LARGE,
        events: |f| { f.kill_hosts("cfil"); f.wait(3 * MINUTE); f.world.restart(); f.wait(4 * MINUTE); },
        messages: &["critical: Zone 3 is down"], open: &[ZONE],
    },
    Situation {
        name: "a zone fails, and its instances are soon replaced elsewhere",
        applications: ONE_HOST_PER_ZONE,
        events: |f| { f.kill_hosts("c"); f.wait(20); start_host(f, "d"); f.wait(3 * MINUTE); },
        messages: &["critical: Zone 3 is down"], open: &[],
    },
    Situation {
        name: "a one-host zone takes 80 s to restart its services",
        applications: ONE_HOST_PER_ZONE,
        events: |f| { f.kill_hosts("c"); f.wait(80); start_host(f, "c"); f.wait(90); },
        messages: &["critical: Zone 3 is down"], open: &[],
    },
    Situation {
        name: "one of five is in a crash loop under new IDs",
        applications: &[("A", "abcde")],
        events: |f| crash_loop(f, "fghijklmno", 5, 15),
        messages: &["warning: A has"], open: &[APP],
    },
    Situation {
        name: "a zone fails with its node, for longer than its leases are held",
        applications: WITH_LOCAL_APP,
        events: |f| { f.freeze_node(3); f.kill_hosts("cf"); f.wait(14 * MINUTE); },
        messages: &[ZONE_AND_APP, NODE_WARNING], open: &[NODE, ZONE],
    },
    Situation {
        name: "a zone fails with its node, and then an application elsewhere",
        applications: WITH_LOCAL_APP,
        events: |f| { f.freeze_node(3); f.kill_hosts("cf"); f.wait(3 * MINUTE); f.kill("A", "ab"); f.wait(130); },
        messages: &[ZONE_AND_APP, NODE_WARNING, "critical: *No healthy instances: A, PAY."], open: &[HEARTBEATS, NODE, ZONE],
    },
    Situation {
        name: "a zone's node freezes, and its clients return slowly",
        applications: WITH_LOCAL_APP,
        events: |f| { f.freeze_node(3); f.wait(4 * MINUTE); f.resume_node(50); f.wait(4 * MINUTE); },
        messages: &[ZONE_AND_APP, NODE_WARNING], open: &[],
    },
    Situation {
        name: "a node freezes behind a load balancer",
        applications: &[("A", "a"), ("B", "b"), ("C", "c"), ("D", "de"), ("E", "fgh")],
        events: |f| { f.has_load_balancer = true; f.freeze_node(3); f.wait(6 * MINUTE); f.resume_node(35); f.wait(6 * MINUTE); },
        messages: &["critical: *node 3", NODE_WARNING], open: &[],
    },
    Situation {
        name: "a node freezes, and every application still serves",
        applications: &[("A", "abc"), ("B", "abc")],
        events: |f| { f.freeze_node(3); f.wait(4 * MINUTE); },
        messages: &[NODE_WARNING], open: &[NODE],
    },
    Situation {
        name: "an application crashes while a node is frozen",
        applications: &[("A", "ab"), ("B", "de")],
        events: |f| { f.freeze_node(3); f.wait(3 * MINUTE); f.kill("A", "ab"); f.wait(130); },
        messages: &[NODE_WARNING, "critical: *node 3*No healthy instances: A."], open: &[HEARTBEATS, NODE],
    },
    Situation {
        name: "a node stays down",
        applications: &[],
        events: |f| { f.node(3).is_unreachable = true; f.wait(130); },
        messages: &[NODE_WARNING], open: &[NODE],
    },
    Situation {
        name: "the network to the registry is cut",
        applications: SPREAD,
        events: |f| { f.is_cut_off = true; f.wait(3 * MINUTE); f.is_cut_off = false; f.wait(90); },
        messages: &["critical: All instances are missing heartbeats"], open: &[],
    },
    Situation {
        name: "an application does not return from a second network cut",
        applications: SPREAD,
        events: |f| for lost in ["", "abc"] { f.is_cut_off = true; f.wait(2 * MINUTE); f.kill("A", lost); f.is_cut_off = false; f.wait(80); },
        messages: &["critical: All instances", "critical: All instances", OUTAGE], open: &[APP],
    },
];

/// The messages here are those of the failure that the work repairs, or of an application that is left without instances.
#[rustfmt::skip]
const ROUTINE_WORK: &[Situation] = &[
    Situation {
        name: "a rolling deployment",
        applications: &[("A", "ab")],
        events: |f| for (old, new) in [("a", "x"), ("b", "y")] { f.start("A", new); f.shut_down("A", old, 40); },
        messages: &[], open: &[],
    },
    Situation {
        name: "a rolling deployment without deregistration",
        applications: &[("A", "ab")],
        events: |f| { for (old, new) in [("a", "x"), ("b", "y")] { f.start("A", new); f.wait(20); f.kill("A", old); } f.wait(3 * MINUTE); },
        messages: &[], open: &[],
    },
    Situation {
        name: "a degraded application is deployed",
        applications: &[("A", "abcde")],
        events: |f| {
            f.report("A", "e", Down); f.wait(70);
            f.start("A", "vwxyz"); f.shut_down("A", "abcde", 5); f.wait(90);
        },
        messages: &["warning: A has 4 of 5"], open: &[],
    },
    Situation {
        name: "an application is deployed after it lost one of two",
        applications: &[("A", "ab")],
        events: |f| { f.kill("A", "b"); f.wait(3 * MINUTE); f.start("A", "xy"); f.shut_down("A", "a", 0); f.wait(90); },
        messages: &[], open: &[],
    },
    Situation {
        name: "a lost host is replaced",
        applications: SPREAD,
        events: |f| {
            require(f, 3, "B", "abc");
            f.kill_hosts("a"); f.wait(3 * MINUTE);
            f.start("B", "g"); f.min_instances = None; f.start("A", "g"); f.wait(90);
        },
        messages: &["warning: Host * is down"], open: &[],
    },
    Situation {
        name: "the last instance shuts down gracefully in 12 s",
        applications: &[("A", "a")],
        events: |f| { f.shut_down("A", "a", 12); f.wait(2 * MINUTE); },
        messages: &["warning: A has no instances"], open: &[APP],
    },
    Situation {
        name: "the only instance restarts",
        applications: &[("A", "a")],
        events: |f| { f.shut_down("A", "a", 12); f.wait(10); f.start("A", "a"); f.wait(90); },
        messages: &[], open: &[],
    },
    Situation {
        name: "a one-host zone restarts its services in 25 s",
        applications: ONE_HOST_PER_ZONE,
        events: |f| { f.kill_hosts("c"); f.wait(25); start_host(f, "c"); f.wait(2 * MINUTE); },
        messages: &[], open: &[],
    },
    Situation {
        name: "a host restarts its services in 25 s",
        applications: LARGE,
        events: |f| { f.kill_hosts("i"); f.wait(25); start_host(f, "i"); f.wait(2 * MINUTE); },
        messages: &[], open: &[],
    },
    Situation {
        name: "a required instance is killed, and restarts as STARTING",
        applications: &[],
        events: |f| {
            require(f, 3, "A", "abc"); f.wait(2 * MINUTE);
            f.kill("A", "a"); f.wait(25); f.report("A", "a", Starting); f.wait(30); f.start("A", "a"); f.wait(90);
        },
        messages: &[], open: &[],
    },
    Situation {
        name: "a deployment at the minimum kills each instance before it starts the next",
        applications: &[],
        events: |f| {
            require(f, 3, "A", "abc");
            for (old, new) in [("a", "x"), ("b", "y"), ("c", "z")] { f.kill("A", old); f.wait(25); f.start("A", new); }
            f.wait(2 * MINUTE);
        },
        messages: &[], open: &[],
    },
    Situation {
        name: "scale-in without deregistration",
        applications: &[("A", "abcde")],
        events: |f| { f.kill("A", "de"); f.wait(4 * MINUTE); },
        messages: &[], open: &[],
    },
    Situation {
        name: "scale-in to min-instances without deregistration",
        applications: &[],
        events: |f| { require(f, 3, "A", "abcde"); f.kill("A", "de"); f.wait(4 * MINUTE); },
        messages: &[], open: &[],
    },
    Situation {
        name: "blue/green without deregistration",
        applications: &[("A", "abc")],
        events: |f| { f.start("A", "xyz"); f.wait(3 * MINUTE); f.kill("A", "abc"); f.wait(13 * MINUTE); },
        messages: &[], open: &[],
    },
    Situation {
        name: "the registry restarts node by node",
        applications: &[("A", "abc")],
        events: |f| for id in 1..=3 { f.restart_node(id, 90); },
        messages: &[], open: &[],
    },
    Situation {
        name: "a node's machine reboots, and its clients hang meanwhile",
        applications: WITH_LOCAL_APP,
        events: |f| { f.freeze_node(3); f.wait(MINUTE); f.resume_node(5); f.wait(90); },
        messages: &[], open: &[],
    },
    Situation {
        name: "a job follows the advice and sets min-instances=0",
        applications: &[],
        events: |f| { f.start("A", "a"); f.wait(MINUTE); f.kill("A", "a"); f.wait(3 * MINUTE); run_job(f, "b"); },
        messages: &[OUTAGE], open: &[],
    },
    Situation {
        name: "a job of over an hour does so under the same ID",
        applications: &[("A", "a")],
        events: |f| { f.kill("A", "a"); f.wait(3 * MINUTE); run_job(f, "a"); },
        messages: &[OUTAGE], open: &[],
    },
];

fn starts_with_pattern(text: &str, pattern: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(rest) = text.strip_prefix(parts.next().unwrap()) else { return false };
    parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

#[test]
fn incidents_are_announced_and_routine_work_is_quiet() {
    let mut failures = Vec::new();
    for Situation { name, applications, events, messages, open } in INCIDENTS.iter().chain(ROUTINE_WORK) {
        for probes in Probes::ALL {
            let mut fleet = Fleet::new(applications);
            fleet.world.probes = probes;
            events(&mut fleet);
            let sent = &fleet.announcements;
            let is_expected = sent.len() == messages.len()
                && sent.iter().zip(*messages).all(|(text, pattern)| starts_with_pattern(text, pattern));
            let evaluation = fleet.world.evaluate();
            let recorded: Vec<&str> = evaluation.records().map(|(key, _)| key).collect();
            if !is_expected || recorded != *open {
                failures.push(format!("{name}, {probes:?}: sent {sent:#?}, and left {recorded:?} open"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn self_preservation_is_listed_unless_the_application_is_down() {
    let mut fleet = Fleet::new(&[("A", "abcdef")]);
    fleet.kill("A", "abcd");
    fleet.wait(2 * MINUTE);
    assert_eq!(fleet.world.alerts(), ["warning degraded A", "info self_preservation A"]);
    fleet.kill("A", "ef");
    fleet.wait(2 * MINUTE);
    assert_eq!(fleet.world.alerts(), ["critical outage A"]);
}
