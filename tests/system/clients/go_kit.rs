//! Tests go-kit's fargo-based sd/eureka: a Registrar renews a lease and an Instancer polls one application.
//!
//! It cannot use the shared scenario because it reports instances as `host:port`, regardless of status. It
//! calls one random URL per interval, so with one of three nodes down a third of its renewals fail, and a
//! lease must span several intervals.

use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document, until};

use super::application::ClientProcess;
use super::client::artifact_path;
use super::{edge_cases, registry_view};

const PROVIDER: &str = "ORDERS";
const FIRST_PROVIDER_ID: &str = "127.0.0.1:8080";
const SECOND_PROVIDER_ID: &str = "127.0.0.1:8081";

const CONSUMER: &str = "SHOP";
const CONSUMER_ID: &str = "127.0.0.1:8090";

/// Longer than the lease duration, so an instance that stops renewing expires within this period.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(12);

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn go_kit_survives_failover() {
    let mut cluster = Cluster::start(3);
    edge_cases::register(cluster.nodes[0].spec.http);
    let provider = start(&cluster, PROVIDER, FIRST_PROVIDER_ID);
    let mut consumer = start(&cluster, CONSUMER, CONSUMER_ID);
    wait_for_instances(&mut consumer, PROVIDER, &[FIRST_PROVIDER_ID]);
    let odd = edge_cases::addresses();
    wait_for_instances(&mut consumer, edge_cases::APP, &odd.iter().map(String::as_str).collect::<Vec<_>>());

    for index in 0..3 {
        cluster.nodes[index].kill();
        let survivor = cluster.nodes[(index + 1) % 3].spec.http;
        // If the initial registration fails, the first renewal registers the instance.
        let another = start(&cluster, PROVIDER, SECOND_PROVIDER_ID);
        wait_for_instances(&mut consumer, PROVIDER, &[FIRST_PROVIDER_ID, SECOND_PROVIDER_ID]);
        assert_stay_registered(
            survivor,
            &[(PROVIDER, FIRST_PROVIDER_ID), (PROVIDER, SECOND_PROVIDER_ID), (CONSUMER, CONSUMER_ID)],
        );
        edge_cases::renew(survivor);
        // The client tries to deregister only once. If that fails, the lease must expire.
        another.stop();
        wait_for_instances(&mut consumer, PROVIDER, &[FIRST_PROVIDER_ID]);
        cluster.nodes[index].start();
        cluster.nodes[index].wait_ready();
    }

    let addr = cluster.nodes[0].spec.http;
    let lost = Document::new(PROVIDER, FIRST_PROVIDER_ID);
    assert_eq!(
        lost.cancel().expect(addr).status,
        200,
        "deregistering the instance without its client's knowledge"
    );
    until("the client re-registers", || check_registered(addr, PROVIDER, FIRST_PROVIDER_ID));
    provider.stop();
    until("the consumer sees no providers", || match discovered_instances(&mut consumer, PROVIDER) {
        Err(reason) if reason.contains("not found") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    consumer.stop();
    until("the consumer is unlisted", || match registry_view::ids(addr, &format!("/apps/{CONSUMER}")) {
        Err(reason) if reason.ends_with("404") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    cluster.assert_states_equal();
}

fn start(cluster: &Cluster, app: &str, id: &str) -> ClientProcess {
    let (_, port) = id.split_once(':').unwrap_or_else(|| panic!("no port in {id}"));
    let urls: Vec<String> = cluster.addrs().iter().map(|addr| format!("http://{addr}/eureka")).collect();
    let mut command = Command::new(artifact_path("go/gokit"));
    command.args([app, port, &urls.join(",")]);
    ClientProcess::start(&mut command, cluster.scratch(&format!("{app}-{port}.log")))
}

fn discovered_instances(consumer: &mut ClientProcess, app: &str) -> Result<Vec<String>, String> {
    let mut seen: Vec<String> = consumer.query("see", &[app])?;
    seen.sort();
    seen.dedup();
    Ok(seen)
}

fn wait_for_instances(consumer: &mut ClientProcess, app: &str, expected: &[&str]) {
    until(&format!("the consumer sees {expected:?}"), || match discovered_instances(consumer, app)? {
        seen if seen == expected => Ok(()),
        seen => Err(format!("{seen:?}")),
    });
}

fn assert_stay_registered(addr: SocketAddr, instances: &[(&str, &str)]) {
    let start = Instant::now();
    while start.elapsed() < OBSERVATION_PERIOD {
        for (app, id) in instances {
            check_registered(addr, app, id).unwrap_or_else(|error| panic!("{error}"));
        }
    }
}

fn check_registered(addr: SocketAddr, app: &str, id: &str) -> Result<(), String> {
    registry_view::instance(addr, &format!("/apps/{app}/{id}")).map(|_| ())
}
