//! Tests clients against a frozen node, which accepts connections but never responds.
//!
//! With default timeouts, some clients wait longer than their lease lasts. This test uses the timeouts
//! that the manual recommends and JHipster's renewal interval. The clients are mostly idle, so they share one cluster.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document};
use serde_json::json;

use super::application::ClientProcess;
use super::drivers::{BOOT_3_DEFAULT_TRANSPORT, BOOT_4_DEFAULT_TRANSPORT, Transport, java, javascript};
use super::registry_view;
use super::spring::REST_CLIENT;

const SPRING_PAGE: &str = include_str!("../../../docs/clients/clients.md");
const OTHER_CLIENTS_PAGE: &str = include_str!("../../../docs/clients/other-clients.md");
/// Netflix's client cancels a heartbeat after this interval, even if it has not tried every node.
const RENEWAL_SECS: u32 = 5;
const LEASE_SECS: u32 = 15;
/// Long enough that a client blocked on the frozen node loses its lease.
const FREEZE_DURATION: Duration = Duration::from_secs(LEASE_SECS as u64 + 1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Spring transports that support timeouts, with the prefix of their timeout properties.
const SPRING_TRANSPORTS: [(&str, Transport, &str); 3] = [
    ("boot-3", BOOT_3_DEFAULT_TRANSPORT, "eureka.client.rest-template-timeout"),
    ("boot-3", REST_CLIENT, "eureka.client.restclient.timeout"),
    ("boot-4", BOOT_4_DEFAULT_TRANSPORT, "eureka.client.timeout"),
];

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn clients_keep_their_leases_while_a_node_hangs() {
    let mut cluster = Cluster::start(3);
    let mut applications: Vec<(String, ClientProcess)> = Vec::new();
    let connect_timeout_ms = recommended_ms(SPRING_PAGE, "eureka.client.timeout.connect-timeout=");
    let socket_timeout_ms = recommended_ms(SPRING_PAGE, "eureka.client.timeout.socket-timeout=");
    for (line, transport, prefix) in SPRING_TRANSPORTS {
        let settings = [
            format!("-D{prefix}.connect-timeout={connect_timeout_ms}"),
            format!("-D{prefix}.socket-timeout={socket_timeout_ms}"),
            format!("-Deureka.client.registry-fetch-interval-seconds={RENEWAL_SECS}"),
        ];
        let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
        let app = format!("{line}-{}", transport.name).to_uppercase();
        applications.push((app.clone(), start(&cluster, &app, java(line, transport, &settings))));
    }
    let mut node_js = javascript("full");
    node_js
        .env("TIMEOUT_MS", recommended_ms(OTHER_CLIENTS_PAGE, "...options, timeout: "))
        .env("FETCH_SECS", RENEWAL_SECS.to_string());
    applications.push(("JS".to_owned(), start(&cluster, "JS", node_js)));

    // Each client picks its own node, so freeze every node in turn.
    for index in 0..3 {
        cluster.nodes[index].pause();
        let others = [(index + 1) % 3, (index + 2) % 3].map(|other| cluster.nodes[other].spec.http);
        let late = format!("late-{index}");
        // eureka-js-client merges instances with the same host name and port.
        let new_instance =
            Document::new("LATE", &late).set("hostName", json!(late)).set("vipAddress", json!("late-vip"));
        new_instance.register().retry_until(others[0], &[204]);

        let frozen_at = Instant::now();
        while frozen_at.elapsed() < FREEZE_DURATION {
            for (app, _) in &applications {
                for addr in others {
                    registry_view::instance(addr, &format!("/apps/{app}/{}", id(app)))
                        .unwrap_or_else(|error| panic!("while node {} hangs: {error}", index + 1));
                }
            }
            thread::sleep(POLL_INTERVAL);
        }
        for (app, application) in &mut applications {
            let seen: Vec<String> =
                application.query("see", &["LATE"]).unwrap_or_else(|error| panic!("{app}: {error}"));
            assert!(seen.contains(&new_instance.id), "{app} sees {seen:?} while node {} hangs", index + 1);
        }
        cluster.nodes[index].resume();
        cluster.nodes[index].wait_ready();
    }
}

/// Returns the number that follows `prefix` in a page of the manual.
fn recommended_ms(page: &'static str, prefix: &str) -> &'static str {
    let (_, rest) = page.split_once(prefix).unwrap_or_else(|| panic!("the page lacks {prefix}"));
    rest.split_whitespace().next().expect("a value should follow the prefix")
}

fn start(cluster: &Cluster, app: &str, mut command: Command) -> ClientProcess {
    let urls: Vec<String> = cluster.addrs().iter().map(|addr| format!("http://{addr}/eureka/")).collect();
    command.env("RENEWAL_SECS", RENEWAL_SECS.to_string()).env("LEASE_SECS", LEASE_SECS.to_string());
    command.args([app, &id(app), &format!("{}-vip", app.to_lowercase()), &urls.join(","), "{}"]);
    ClientProcess::start(&mut command, cluster.scratch(&format!("{app}.log")))
}

fn id(app: &str) -> String {
    format!("{}-1", app.to_lowercase())
}
