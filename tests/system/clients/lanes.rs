//! Unmodified clients in a lane call that lane's instance, and fall back to the baseline instance when the
//! lane has none. Clients outside the lane never call the lane's instance.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, free_addr, until, until_within};

use super::application::ClientProcess;
use super::client::artifact_path;
use super::deployment::service::ServiceInstance;
use super::drivers::{BOOT_4_DEFAULT_TRANSPORT, fargo, java, javascript, python};
use super::load::{Caller, CallerLoad};

const APP: &str = "stock";
const LANE: &str = "lane-pr-512/";
/// Longer than any drain in these tests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(180);

fn start(cluster: &Cluster, id: &str, host: Ipv4Addr, options: &str, mut command: Command) -> ClientProcess {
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
    ClientProcess::start(&mut command, cluster.scratch(&format!("{id}.log")))
}

/// Starts callers with `options` in their service URLs, each on its own IP address.
fn callers(cluster: &Cluster, options: &str, first_host: u8) -> Vec<Caller> {
    let spring = ["-Dspring.profiles.active=caller", "-Dspring.cloud.loadbalancer.cache.enabled=false"];
    let spring_args: &'static [&'static str] = &["RestTemplate", APP, "1"];
    let other_args: &'static [&'static str] = &[APP, "1"];
    let clients = [
        ("Spring Boot 4.1", java("boot-4", BOOT_4_DEFAULT_TRANSPORT, &spring), spring_args),
        ("py_eureka_client", python(), other_args),
        ("eureka-js-client", javascript("full"), other_args),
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
    (first_host..).zip(clients).map(caller).collect()
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn lane_instance_receives_calls_only_from_its_lane() {
    let cluster = Cluster::start(3);
    let baseline_instance =
        ServiceInstance::start(&cluster, "everybodys", Ipv4Addr::new(127, 0, 2, 1), &["--no-drain"]);
    let baseline = CallerLoad::start(callers(&cluster, "", 1));
    let lane = CallerLoad::start(callers(&cluster, LANE, 11));
    // The Go client makes no service calls, so check the instances it discovers instead.
    let mut go = start(&cluster, "shop-21", Ipv4Addr::new(127, 0, 0, 21), LANE, fargo("json"));
    let mut until_go_sees = |id: &str| {
        until_within(DRAIN_TIMEOUT, &format!("fargo sees {id}"), || {
            let seen: Vec<String> = go.query("see", &["STOCK"])?;
            if seen == [id] { Ok(()) } else { Err(format!("{seen:?}")) }
        });
    };
    let ids = |service: &ServiceInstance| vec![service.id.clone()];
    lane.wait_until_all_call(&ids(&baseline_instance));

    let laptop = ServiceInstance::start_with_options(
        LANE,
        &cluster,
        "laptop",
        Ipv4Addr::new(127, 0, 2, 2),
        &["--no-drain"],
    );
    lane.wait_until_all_call(&ids(&laptop));
    until_go_sees("laptop");
    lane.wait_until_all_call_only(&ids(&laptop));

    let path = format!("/eureka/{LANE}apps/STOCK/laptop/status?value=OUT_OF_SERVICE&wait=readers&settle=2s");
    let drained = Request::put(&path).read_timeout(DRAIN_TIMEOUT).expect(cluster.addrs()[1]);
    assert_eq!(drained.status, 200, "{}", drained.text());
    laptop.stop();
    lane.wait_until_all_call_only(&ids(&baseline_instance));
    until_go_sees("everybodys");
    lane.assert_no_failure();
    baseline.assert_no_failure();
    baseline.assert_called_only(&ids(&baseline_instance));
}

/// Returns how many full registry fetches the client has made.
fn full_fetches(application: &mut ClientProcess) -> u64 {
    let fetches: BTreeMap<String, u64> = application.query("fetches", &[]).expect("fetch counts");
    fetches["full"]
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn java_clients_track_lane_changes_without_full_fetches() {
    let cluster = Cluster::start(1);
    let addr = cluster.addrs()[0];
    let send = |request: Request| assert!(matches!(request.expect(addr).status, 200 | 204));
    let document = |id: &str, ip: &str| {
        Document::new("STOCK", id).set("vipAddress", "stock".into()).set("ipAddr", ip.into()).lease_secs(3600)
    };
    let (baseline, laptop) = (document("own", "10.2.2.2"), document("laptop", "10.2.2.3"));
    send(baseline.register());
    let options = ["", LANE, "else-pr-512/"];
    let mut clients = [31, 32, 33].map(|host| {
        let options = options[usize::from(host - 31)];
        let command = java("boot-4", BOOT_4_DEFAULT_TRANSPORT, &[]);
        start(&cluster, &format!("shop-{host}"), Ipv4Addr::new(127, 0, 0, host), options, command)
    });
    let mut until_seen = |description: &str, expected: [&[&str]; 3]| {
        for (client, expected) in clients.iter_mut().zip(expected) {
            until(description, || match client.query::<Vec<String>>("see", &["STOCK"])? {
                seen if seen == expected => Ok(()),
                seen => Err(format!("got {seen:?}, expected {expected:?}")),
            });
        }
        clients.each_mut().map(full_fetches)
    };
    let (baseline_id, laptop_id): (&[&str], &[&str]) = (&["own"], &["laptop"]);
    let before = until_seen("clients see the baseline instance", [baseline_id; 3]);
    let path = format!("/eureka/{LANE}apps/STOCK");
    let status = |status: &str| Request::put(&format!("{path}/laptop/status?value={status}"));
    for _ in 0..3 {
        send(Request::post(&path).json(laptop.json()));
        until_seen("the lane has an instance", [baseline_id, laptop_id, baseline_id]);
        send(status("DOWN"));
        until_seen("the lane's instance is down", [baseline_id; 3]);
        send(status("UP"));
        send(baseline.cancel());
        until_seen("only the lane has an instance", [&[], laptop_id, laptop_id]);
        send(baseline.register());
        until_seen("the lane and the baseline have an instance", [baseline_id, laptop_id, baseline_id]);
        send(Request::delete(&format!("{path}/laptop")));
        let after = until_seen("the lane is empty", [baseline_id; 3]);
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
            .arg(artifact_path("gateway/gateway.jar"))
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
    fn reply(&self, lane: &str) -> Result<String, String> {
        let reply = Request::get("/stock/who").header("X-Lane", lane).send(self.addr);
        match reply {
            Ok(reply) if reply.status == 200 => Ok(reply.text()),
            other => Err(format!("{other:?}")),
        }
    }

    fn wait_until_served_by(&self, lane: &str, id: &str) {
        until_within(DRAIN_TIMEOUT, &format!("{id} serves {lane:?}"), || match self.reply(lane)? {
            reply if reply == id => Ok(()),
            reply => Err(reply),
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
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn gateway_routes_requests_to_a_lane_by_header() {
    let cluster = Cluster::start(1);
    let _baseline_instance =
        ServiceInstance::start(&cluster, "everybodys", Ipv4Addr::new(127, 0, 2, 1), &["--no-drain"]);
    let gateway = Gateway::start(&cluster);
    gateway.wait_until_served_by("pr-512", "everybodys");
    let laptop = ServiceInstance::start_with_options(
        LANE,
        &cluster,
        "laptop",
        Ipv4Addr::new(127, 0, 2, 2),
        &["--no-drain"],
    );
    gateway.wait_until_served_by("pr-512", "laptop");
    for lane in ["", "pr-5"] {
        assert_eq!(gateway.reply(lane).as_deref(), Ok("everybodys"), "{lane:?}");
    }
    laptop.stop();
    gateway.wait_until_served_by("pr-512", "everybodys");
}
