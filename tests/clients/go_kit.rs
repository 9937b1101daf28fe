//! Tests go-kit's fargo-based sd/eureka: a Registrar renews a lease and an Instancer polls one application.
//!
//! It cannot use the shared scenario because it reports instances as `host:port`, regardless of status. It
//! calls one random URL per interval, so with one of three nodes down a third of its renewals fail, and a
//! lease must span several intervals.

use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Document, until};

use super::application::Application;
use super::client::built;
use super::{odd_instances, registry_view};

const PROVIDER: &str = "ORDERS";
const FIRST: &str = "127.0.0.1:8080";
const SECOND: &str = "127.0.0.1:8081";

const CONSUMER: &str = "SHOP";
const CONSUMER_ID: &str = "127.0.0.1:8090";

/// Longer than the lease duration, so an instance that stops renewing expires within this period.
const WATCH: Duration = Duration::from_secs(12);

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn go_kit_lives_through_failover() {
    let mut cluster = Cluster::start(3);
    odd_instances::register(cluster.nodes[0].spec.http);
    let provider = start(&cluster, PROVIDER, FIRST);
    let mut consumer = start(&cluster, CONSUMER, CONSUMER_ID);
    until_sees(&mut consumer, PROVIDER, &[FIRST]);
    let odd = odd_instances::addresses();
    until_sees(&mut consumer, odd_instances::APP, &odd.iter().map(String::as_str).collect::<Vec<_>>());

    for place in 0..3 {
        cluster.nodes[place].kill();
        let survivor = cluster.nodes[(place + 1) % 3].spec.http;
        // If the initial registration fails, the first renewal registers the instance.
        let another = start(&cluster, PROVIDER, SECOND);
        until_sees(&mut consumer, PROVIDER, &[FIRST, SECOND]);
        assert_stay(survivor, &[(PROVIDER, FIRST), (PROVIDER, SECOND), (CONSUMER, CONSUMER_ID)]);
        odd_instances::renew(survivor);
        // The client tries to deregister only once. If that fails, the lease must expire.
        another.stop();
        until_sees(&mut consumer, PROVIDER, &[FIRST]);
        cluster.nodes[place].start();
        cluster.nodes[place].wait_ready();
    }

    let addr = cluster.nodes[0].spec.http;
    let lost = Document::new(PROVIDER, FIRST);
    assert_eq!(
        lost.cancel().expect(addr).status,
        200,
        "deregistering the instance without its client's knowledge"
    );
    until("the client re-registers", || shown(addr, PROVIDER, FIRST));
    provider.stop();
    until("the consumer sees no providers", || match see(&mut consumer, PROVIDER) {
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

fn start(cluster: &Cluster, app: &str, id: &str) -> Application {
    let (_, port) = id.split_once(':').unwrap_or_else(|| panic!("no port in {id}"));
    let urls: Vec<String> = cluster.addrs().iter().map(|addr| format!("http://{addr}/eureka")).collect();
    let mut command = Command::new(built("go/gokit"));
    command.args([app, port, &urls.join(",")]);
    Application::start(&mut command, cluster.scratch(&format!("{app}-{port}.log")))
}

fn see(consumer: &mut Application, app: &str) -> Result<Vec<String>, String> {
    let mut seen: Vec<String> = consumer.ask("see", &[app])?;
    seen.sort();
    seen.dedup();
    Ok(seen)
}

fn until_sees(consumer: &mut Application, app: &str, wanted: &[&str]) {
    until(&format!("the consumer sees {wanted:?}"), || match see(consumer, app)? {
        seen if seen == wanted => Ok(()),
        seen => Err(format!("{seen:?}")),
    });
}

fn assert_stay(addr: SocketAddr, instances: &[(&str, &str)]) {
    let start = Instant::now();
    while start.elapsed() < WATCH {
        for (app, id) in instances {
            shown(addr, app, id).unwrap_or_else(|error| panic!("{error}"));
        }
    }
}

fn shown(addr: SocketAddr, app: &str, id: &str) -> Result<(), String> {
    registry_view::instance(addr, &format!("/apps/{app}/{id}")).map(|_| ())
}
