//! Unmodified clients in a lane call that lane's instance, and fall back to the baseline instance when the
//! lane has none. Clients outside the lane never call the lane's instance.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, free_addr, until, until_within};

use super::application::Application;
use super::client::built;
use super::deployment::service::Service;
use super::load::{Caller, Load};
use super::program::{DEFAULT_OF_BOOT_4, fargo, java, javascript, python};

const APP: &str = "stock";
const LANE: &str = "lane-pr-512/";
/// Longer than any drain in these tests.
const DRAIN_LIMIT: Duration = Duration::from_secs(180);

fn start(cluster: &Cluster, id: &str, host: Ipv4Addr, options: &str, mut command: Command) -> Application {
    let urls = cluster.addrs();
    let urls: Vec<String> = urls.iter().map(|addr| format!("http://{addr}/eureka/{options}")).collect();
    command
        .env("FETCH_SECS", "1")
        .env("RENEWAL_SECS", "1")
        .env("LEASE_SECS", "90")
        .env("IP_ADDRESS", host.to_string())
        // Spring would otherwise pick an arbitrary port.
        .env("SERVER_PORT", free_addr().port().to_string())
        .args([id, id, id, &urls.join(","), "{}"]);
    Application::start(&mut command, cluster.scratch(&format!("{id}.log")))
}

/// Starts callers with `options` in their service URLs, each on its own IP address.
fn callers(cluster: &Cluster, options: &str, first_host: u8) -> Vec<Caller> {
    let spring = ["-Dspring.profiles.active=caller", "-Dspring.cloud.loadbalancer.cache.enabled=false"];
    let by_spring: &'static [&'static str] = &["RestTemplate", APP, "1"];
    let by_others: &'static [&'static str] = &[APP, "1"];
    let programs = [
        ("Spring Boot 4.1", java("boot-4", DEFAULT_OF_BOOT_4, &spring), by_spring),
        ("py_eureka_client", python(), by_others),
        ("eureka-js-client", javascript("full"), by_others),
    ];
    let caller = |(host, (name, command, call)): (u8, (&'static str, Command, _))| Caller {
        name,
        application: start(
            cluster,
            &format!("shop-{host}"),
            Ipv4Addr::new(127, 0, 0, host),
            options,
            command,
        ),
        call,
    };
    (first_host..).zip(programs).map(caller).collect()
}

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn a_lane_calls_its_own_instance_and_nobody_else_does() {
    let cluster = Cluster::start(3);
    let everybodys = Service::start(&cluster, "everybodys", Ipv4Addr::new(127, 0, 2, 1), &["--no-drain"]);
    let baseline = Load::start(callers(&cluster, "", 1));
    let lane = Load::start(callers(&cluster, LANE, 11));
    // The Go client makes no service calls, so check the instances it discovers instead.
    let mut go = start(&cluster, "shop-21", Ipv4Addr::new(127, 0, 0, 21), LANE, fargo("json"));
    let mut until_go_sees = |id: &str| {
        until_within(DRAIN_LIMIT, &format!("fargo sees {id}"), || {
            let seen: Vec<String> = go.ask("see", &["STOCK"])?;
            if seen == [id] { Ok(()) } else { Err(format!("{seen:?}")) }
        });
    };
    let ids = |service: &Service| vec![service.id.clone()];
    lane.until_all_use(&ids(&everybodys));

    let laptop = Service::start_in(LANE, &cluster, "laptop", Ipv4Addr::new(127, 0, 2, 2), &["--no-drain"]);
    lane.until_all_use(&ids(&laptop));
    until_go_sees("laptop");
    lane.until_all_use_only(&ids(&laptop));

    let path = format!("/eureka/{LANE}apps/STOCK/laptop/status?value=OUT_OF_SERVICE&wait=readers&settle=2s");
    let drained = Request::put(&path).read_timeout(DRAIN_LIMIT).expect(cluster.addrs()[1]);
    assert_eq!(drained.status, 200, "{}", drained.text());
    laptop.stop();
    lane.until_all_use_only(&ids(&everybodys));
    until_go_sees("everybodys");
    lane.assert_no_failure();
    baseline.assert_no_failure();
    baseline.assert_only(&ids(&everybodys));
}

/// Returns how many full registry fetches the client has made.
fn full_fetches(application: &mut Application) -> u64 {
    let fetches: BTreeMap<String, u64> = application.ask("fetches", &[]).expect("fetch counts");
    fetches["full"]
}

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn java_clients_learn_of_lanes_from_the_delta_alone() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let send = |request: Request| assert!(matches!(request.expect(addr).status, 200 | 204));
    let document = |id: &str, ip: &str| {
        Document::new("STOCK", id).set("vipAddress", "stock".into()).set("ipAddr", ip.into()).lease_secs(3600)
    };
    let (own, laptop) = (document("own", "10.2.2.2"), document("laptop", "10.2.2.3"));
    send(own.register());
    let options = ["", LANE, "else-pr-512/"];
    let mut clients = [31, 32, 33].map(|host| {
        let options = options[usize::from(host - 31)];
        let command = java("boot-4", DEFAULT_OF_BOOT_4, &[]);
        start(&cluster, &format!("shop-{host}"), Ipv4Addr::new(127, 0, 0, host), options, command)
    });
    let mut until_seen = |what: &str, wanted: [&[&str]; 3]| {
        for (client, wanted) in clients.iter_mut().zip(wanted) {
            until(what, || match client.ask::<Vec<String>>("see", &["STOCK"])? {
                seen if seen == wanted => Ok(()),
                seen => Err(format!("got {seen:?}, expected {wanted:?}")),
            });
        }
        clients.each_mut().map(full_fetches)
    };
    let (own_id, laptop_id): (&[&str], &[&str]) = (&["own"], &["laptop"]);
    let before = until_seen("clients see the baseline instance", [own_id; 3]);
    let path = format!("/eureka/{LANE}apps/STOCK");
    let status = |status: &str| Request::put(&format!("{path}/laptop/status?value={status}"));
    for _ in 0..3 {
        send(Request::post(&path).json(laptop.json()));
        until_seen("the lane has an instance", [own_id, laptop_id, own_id]);
        send(status("DOWN"));
        until_seen("the lane's instance is down", [own_id; 3]);
        send(status("UP"));
        send(own.cancel());
        until_seen("only the lane has an instance", [&[], laptop_id, laptop_id]);
        send(own.register());
        until_seen("the lane and the baseline have an instance", [own_id, laptop_id, own_id]);
        send(Request::delete(&format!("{path}/laptop")));
        let after = until_seen("the lane is empty", [own_id; 3]);
        assert_eq!(before, after, "a client fell back to a full fetch");
    }
}

/// Spring Cloud Gateway with the routes in `gateway/src/main/resources/application.yaml`. Killed on drop.
struct Gateway {
    process: Child,
    addr: SocketAddr,
}

impl Gateway {
    fn start(cluster: &Cluster) -> Self {
        let addr = free_addr();
        let log = File::create(cluster.scratch("gateway.log")).expect("failed to create the log file");
        let url = format!("http://{}/eureka/with-lanes/", cluster.addrs()[0]);
        let process = Command::new("java")
            .args(["-Xmx128m", "-XX:TieredStopAtLevel=1", "-jar"])
            .arg(built("gateway/gateway.jar"))
            .arg(format!("--server.port={}", addr.port()))
            .arg(format!("--eureka.client.service-url.defaultZone={url}"))
            .args(["--eureka.client.registry-fetch-interval-seconds=1"])
            .args(["--spring.cloud.loadbalancer.cache.enabled=false"])
            .stdout(log)
            .stderr(Stdio::null())
            .spawn();
        Self { process: process.expect("failed to start java"), addr }
    }

    /// Returns the ID of the instance that serves a request for `lane`.
    fn answer(&self, lane: &str) -> Result<String, String> {
        let answer = Request::get("/stock/who").header("X-Lane", lane).send(self.addr);
        match answer {
            Ok(answer) if answer.status == 200 => Ok(answer.text()),
            other => Err(format!("{other:?}")),
        }
    }

    fn until_answered_by(&self, lane: &str, id: &str) {
        until_within(DRAIN_LIMIT, &format!("{id} serves {lane:?}"), || match self.answer(lane)? {
            answer if answer == id => Ok(()),
            answer => Err(answer),
        });
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        // Fails only if the process has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn a_gateway_sends_requests_with_a_header_into_the_lane() {
    let cluster = Cluster::start(1);
    let _everybodys = Service::start(&cluster, "everybodys", Ipv4Addr::new(127, 0, 2, 1), &["--no-drain"]);
    let gateway = Gateway::start(&cluster);
    gateway.until_answered_by("pr-512", "everybodys");
    let laptop = Service::start_in(LANE, &cluster, "laptop", Ipv4Addr::new(127, 0, 2, 2), &["--no-drain"]);
    gateway.until_answered_by("pr-512", "laptop");
    for lane in ["", "pr-5"] {
        assert_eq!(gateway.answer(lane).as_deref(), Ok("everybodys"), "{lane:?}");
    }
    laptop.stop();
    gateway.until_answered_by("pr-512", "everybodys");
}
