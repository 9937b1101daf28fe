//! Rolling deployment under continuous load from unmodified clients. Each new instance starts, then the old
//! one is drained and immediately stopped. No call may fail.

pub mod service;

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Request, run_ok, until_within};
use service::{APP, Service};

use super::application::Application;
use super::load::{Caller, Load};
use super::netflix;
use super::program::{DEFAULT_OF_BOOT_3, DEFAULT_OF_BOOT_4, java, javascript, python};

/// Longer than any drain in these tests.
const DRAIN_LIMIT: Duration = Duration::from_secs(180);

/// Controls how quickly callers discover changes and how long they cache stale instances.
struct Callers {
    /// URL options, inserted between the base path and the resource.
    options: &'static str,
    /// Also used as the renewal interval, because py_eureka_client fetches on renewal.
    fetch_secs: u32,
    load_balancer: &'static str,
    settle: &'static str,
}

/// Default client settings. Spring Cloud LoadBalancer caches instances for 35 s.
const BY_DEFAULT: Callers = Callers {
    options: "",
    fetch_secs: 30,
    load_balancer: "-Dspring.cloud.loadbalancer.cache.ttl=35s",
    settle: "40s",
};

const WITHIN_A_SECOND: Callers = Callers {
    options: "hold-900ms/",
    fetch_secs: 1,
    load_balancer: "-Dspring.cloud.loadbalancer.cache.enabled=false",
    settle: "0s",
};

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn no_call_fails_with_default_settings() {
    let mut run = Run::start(&BY_DEFAULT);
    run.replace_all();
    until_within(DRAIN_LIMIT, "10,000 calls are made", || match run.load.count() {
        10_000.. => Ok(()),
        count => Err(count.to_string()),
    });
    run.load.assert_no_failure();
}

#[test]
#[ignore = "needs a client: tests/clients/run.sh"]
fn no_call_fails_when_callers_are_held() {
    let mut run = Run::start(&WITHIN_A_SECOND);
    run.replace_all();
    run.load.assert_no_failure();
}

impl Callers {
    fn start(&self, cluster: &Cluster) -> Vec<Caller> {
        let as_caller = ["-Dspring.profiles.active=caller", self.load_balancer];
        let spring: &'static [&'static str] = &["RestTemplate", APP, "1"];
        let other: &'static [&'static str] = &[APP, "1"];
        // Each caller gets its own IP address, as if on a separate host. The Python client can only send from
        // the first address and is identified by it; JVM clients are identified by their cookies.
        let programs = [
            ("py_eureka_client", python(), other),
            ("Spring Boot 3.5", java("boot-3", DEFAULT_OF_BOOT_3, &as_caller), spring),
            ("Spring Boot 4.1", java("boot-4", DEFAULT_OF_BOOT_4, &as_caller), spring),
            ("Netflix's client", netflix::application(), other),
            ("eureka-js-client", javascript("full"), other),
        ];
        let programs = (1_u8..).zip(programs);
        programs
            .map(|(host, (name, command, call))| Caller {
                name,
                application: self.start_one(cluster, Ipv4Addr::new(127, 0, 0, host), command),
                call,
            })
            .collect()
    }

    fn start_one(&self, cluster: &Cluster, host: Ipv4Addr, mut command: Command) -> Application {
        let id = format!("shop-{}", host.octets()[3]);
        let urls: Vec<String> =
            cluster.addrs().iter().map(|addr| format!("http://{addr}/eureka/{}", self.options)).collect();
        command
            .env("FETCH_SECS", self.fetch_secs.to_string())
            .env("RENEWAL_SECS", self.fetch_secs.to_string())
            .env("LEASE_SECS", "90")
            .env("IP_ADDRESS", host.to_string())
            .args([&id, &id, &id, &urls.join(","), "{}"]);
        Application::start(&mut command, cluster.scratch(&format!("{id}.log")))
    }
}

/// How an old instance is drained.
#[derive(Debug, Clone, Copy)]
enum Way {
    /// With `rs-registry drain`.
    Command,
    /// With the HTTP request that `curl` sends from a `preStop` hook.
    Url,
    /// By sending SIGTERM to `rs-registry run`.
    Signal,
}

const WAYS: [Way; 3] = [Way::Command, Way::Url, Way::Signal];

struct Run {
    // Drop order matters: the callers must stop before the services they call.
    load: Load,
    old: Vec<(Way, Service)>,
    new: Vec<Service>,
    cluster: Cluster,
    settle: &'static str,
}

impl Run {
    fn start(callers: &Callers) -> Self {
        let cluster = Cluster::start(3);
        let start = |way: Way| {
            let flags: &[&str] = match way {
                Way::Signal => &["--settle", callers.settle],
                // The test drains these explicitly.
                Way::Command | Way::Url => &["--no-drain"],
            };
            let id = format!("old-{way:?}").to_lowercase();
            (way, Service::start(&cluster, &id, Ipv4Addr::new(127, 0, 2, way as u8 + 1), flags))
        };
        let old: Vec<(Way, Service)> = WAYS.into_iter().map(start).collect();
        let load = Load::start(callers.start(&cluster));
        Self { load, old, new: Vec::new(), cluster, settle: callers.settle }
    }

    /// Replaces every old instance and prints how long each took to drain and stop.
    fn replace_all(&mut self) {
        self.load.until_all_use(&self.old.iter().map(|(_, old)| old.id.clone()).collect::<Vec<_>>());
        for (way, old) in std::mem::take(&mut self.old) {
            let id = format!("new-{way:?}").to_lowercase();
            let host = Ipv4Addr::new(127, 0, 3, way as u8 + 1);
            self.new.push(Service::start(&self.cluster, &id, host, &["--no-drain"]));
            let start = Instant::now();
            self.drain(way, &old);
            old.stop();
            println!("{way:?}: old instance stopped after {:.2?}", start.elapsed());
        }
        self.load.until_all_use(&self.new.iter().map(|new| new.id.clone()).collect::<Vec<_>>());
    }

    fn drain(&self, way: Way, service: &Service) {
        let document = service.document();
        match way {
            Way::Command => {
                let urls: Vec<String> =
                    self.cluster.addrs().iter().map(|addr| format!("http://{addr}")).collect();
                let urls = urls.join(",");
                run_ok(&["drain", &document.app, &document.id, "--settle", self.settle, "--urls", &urls]);
            }
            Way::Url => {
                let path = format!(
                    "{}/status?value=OUT_OF_SERVICE&wait=readers&settle={}",
                    document.path(),
                    self.settle
                );
                let answer = Request::put(&path).read_timeout(DRAIN_LIMIT).expect(self.cluster.addrs()[1]);
                assert_eq!(answer.status, 200, "{}", answer.text());
            }
            Way::Signal => {}
        }
    }
}
