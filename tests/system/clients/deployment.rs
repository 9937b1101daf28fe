//! Rolling deployment under continuous load from unmodified clients. Each new instance starts, then the old
//! one is drained and immediately stopped. No call may fail.

pub mod service;

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, Request, run_ok, until_within};
use service::{APP, ServiceInstance};

use super::application::ClientProcess;
use super::drivers::{BOOT_3_DEFAULT_TRANSPORT, BOOT_4_DEFAULT_TRANSPORT, java, javascript, python};
use super::load::{Caller, CallerLoad};
use super::netflix;

/// Longer than any drain in these tests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(180);

/// Controls how quickly callers discover changes and how long they cache stale instances.
struct CallerConfig {
    /// URL options, inserted between the base path and the resource.
    options: &'static str,
    /// Also used as the renewal interval, because py_eureka_client fetches on renewal.
    fetch_secs: u32,
    load_balancer: &'static str,
    settle: &'static str,
}

/// Default client settings. Spring Cloud LoadBalancer caches instances for 35 s.
const DEFAULT_CALLERS: CallerConfig = CallerConfig {
    options: "",
    fetch_secs: 30,
    load_balancer: "-Dspring.cloud.loadbalancer.cache.ttl=35s",
    settle: "40s",
};

const LONG_POLLING_CALLERS: CallerConfig = CallerConfig {
    options: "hold-900ms/",
    fetch_secs: 1,
    load_balancer: "-Dspring.cloud.loadbalancer.cache.enabled=false",
    settle: "0s",
};

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn no_call_fails_with_default_settings() {
    let mut run = RollingDeployment::start(&DEFAULT_CALLERS);
    run.replace_all();
    until_within(DRAIN_TIMEOUT, "10,000 calls are made", || match run.load.count() {
        10_000.. => Ok(()),
        count => Err(count.to_string()),
    });
    run.load.assert_no_failure();
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn no_call_fails_with_long_polling_callers() {
    let mut run = RollingDeployment::start(&LONG_POLLING_CALLERS);
    run.replace_all();
    run.load.assert_no_failure();
}

impl CallerConfig {
    fn start(&self, cluster: &Cluster) -> Vec<Caller> {
        let as_caller = ["-Dspring.profiles.active=caller", self.load_balancer];
        let spring: &'static [&'static str] = &["RestTemplate", APP, "1"];
        let other: &'static [&'static str] = &[APP, "1"];
        // Each caller gets its own IP address, as if on a separate host. The Python client can only send from
        // the first address and is identified by it; JVM clients are identified by their cookies.
        let clients = [
            ("py_eureka_client", python(), other),
            ("Spring Boot 3.5", java("boot-3", BOOT_3_DEFAULT_TRANSPORT, &as_caller), spring),
            ("Spring Boot 4.1", java("boot-4", BOOT_4_DEFAULT_TRANSPORT, &as_caller), spring),
            ("Netflix's client", netflix::application(), other),
            ("eureka-js-client", javascript("full"), other),
        ];
        let clients = (1_u8..).zip(clients);
        clients
            .map(|(host, (name, command, call))| Caller {
                name,
                application: self.start_one(cluster, Ipv4Addr::new(127, 0, 0, host), command),
                call,
            })
            .collect()
    }

    fn start_one(&self, cluster: &Cluster, host: Ipv4Addr, mut command: Command) -> ClientProcess {
        let id = format!("shop-{}", host.octets()[3]);
        let urls: Vec<String> =
            cluster.addrs().iter().map(|addr| format!("http://{addr}/eureka/{}", self.options)).collect();
        command
            .env("FETCH_SECS", self.fetch_secs.to_string())
            .env("RENEWAL_SECS", self.fetch_secs.to_string())
            .env("LEASE_SECS", "90")
            .env("IP_ADDRESS", host.to_string())
            .args([&id, &id, &id, &urls.join(","), "{}"]);
        ClientProcess::start(&mut command, cluster.scratch(&format!("{id}.log")))
    }
}

/// How an old instance is drained.
#[derive(Debug, Clone, Copy)]
enum DrainMethod {
    /// With `rs-registry drain`.
    Command,
    /// With the HTTP request that `curl` sends from a `preStop` hook.
    Url,
    /// By sending SIGTERM to `rs-registry run`.
    Signal,
}

const DRAIN_METHODS: [DrainMethod; 3] = [DrainMethod::Command, DrainMethod::Url, DrainMethod::Signal];

struct RollingDeployment {
    // Drop order matters: the callers must stop before the services they call.
    load: CallerLoad,
    old: Vec<(DrainMethod, ServiceInstance)>,
    new: Vec<ServiceInstance>,
    cluster: Cluster,
    settle: &'static str,
}

impl RollingDeployment {
    fn start(callers: &CallerConfig) -> Self {
        let cluster = Cluster::start_on_separate_hosts(3);
        let start = |method: DrainMethod| {
            let flags: &[&str] = match method {
                DrainMethod::Signal => &["--settle", callers.settle],
                // The test drains these explicitly.
                DrainMethod::Command | DrainMethod::Url => &["--no-drain"],
            };
            let id = format!("old-{method:?}").to_lowercase();
            (method, ServiceInstance::start(&cluster, &id, Ipv4Addr::new(127, 0, 2, method as u8 + 1), flags))
        };
        let old: Vec<(DrainMethod, ServiceInstance)> = DRAIN_METHODS.into_iter().map(start).collect();
        let load = CallerLoad::start(callers.start(&cluster));
        Self { load, old, new: Vec::new(), cluster, settle: callers.settle }
    }

    /// Replaces every old instance and prints how long each took to drain and stop.
    fn replace_all(&mut self) {
        self.load.wait_until_all_call(&self.old.iter().map(|(_, old)| old.id.clone()).collect::<Vec<_>>());
        for (method, old) in std::mem::take(&mut self.old) {
            let id = format!("new-{method:?}").to_lowercase();
            let host = Ipv4Addr::new(127, 0, 3, method as u8 + 1);
            self.new.push(ServiceInstance::start(&self.cluster, &id, host, &["--no-drain"]));
            let start = Instant::now();
            self.drain(method, &old);
            old.stop();
            println!("{method:?}: old instance stopped after {:.2?}", start.elapsed());
        }
        self.load.wait_until_all_call(&self.new.iter().map(|new| new.id.clone()).collect::<Vec<_>>());
    }

    fn drain(&self, method: DrainMethod, service: &ServiceInstance) {
        let document = service.document();
        match method {
            DrainMethod::Command => {
                let urls: Vec<String> =
                    self.cluster.addrs().iter().map(|addr| format!("http://{addr}")).collect();
                let urls = urls.join(",");
                run_ok(&["drain", &document.app, &document.id, "--settle", self.settle, "--urls", &urls]);
            }
            DrainMethod::Url => {
                let path = format!(
                    "{}/status?value=OUT_OF_SERVICE&wait=readers&settle={}",
                    document.path(),
                    self.settle
                );
                let response =
                    Request::put(&path).read_timeout(DRAIN_TIMEOUT).expect(self.cluster.addrs()[1]);
                assert_eq!(response.status, 200, "{}", response.text());
            }
            DrainMethod::Signal => {}
        }
    }
}
