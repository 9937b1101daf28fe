//! Performs a rolling deployment, replacing each instance of a service with a new one.

use std::mem;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Request, until_within};

use super::application::ClientProcess;
use super::calls::Recorder;
use super::drivers::{BOOT_3_DEFAULT_TRANSPORT, java};
use super::instance::Instance;
use super::registry::{Registry, STARTUP_TIMEOUT};

pub const SERVICE: &str = "orders";
const INSTANCES: usize = 3;

/// Time for a new instance to become `UP`, typical of a Spring Boot application.
const INSTANCE_STARTUP_TIME: Duration = Duration::from_secs(20);

/// Time for a change to propagate through every cache: the Eureka server (30 s), the Spring client (30 s) and
/// its load balancer (35 s). No call can fail after that.
const MAX_CACHE_STALENESS: Duration = Duration::from_secs(95);

/// What happens to an old instance before it is stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shutdown {
    /// Nothing, with Eureka.
    Immediate,
    /// Eureka's usual practice: `OUT_OF_SERVICE`, then a sleep that outlasts every cache.
    Sleep,
    /// `rs-registry drain`.
    Drain,
}

/// A running service and a caller that has discovered all of its instances.
pub struct DeploymentEnv {
    pub shutdown: Shutdown,
    pub registry: Registry,
    pub instances: Vec<Instance>,
    pub caller: ClientProcess,
}

impl DeploymentEnv {
    pub fn start(shutdown: Shutdown) -> Self {
        let registry = if shutdown == Shutdown::Drain { Registry::rs_registry() } else { Registry::eureka() };
        let instances = (1..=INSTANCES).map(|number| start_instance(&registry, number)).collect();
        let mut caller = start_caller(&registry);
        until_within(STARTUP_TIMEOUT, "the caller sees all instances", || {
            let seen: Vec<String> = caller.query("see", &[SERVICE])?;
            if seen.len() == INSTANCES { Ok(()) } else { Err(format!("{seen:?}")) }
        });
        Self { shutdown, registry, instances, caller }
    }
}

/// Replaces the instances one at a time, starting each new one first, then waits for all caches to expire.
pub fn replace_all(shutdown: Shutdown, registry: &Registry, instances: &mut [Instance], recorder: &Recorder) {
    for (index, instance) in instances.iter_mut().enumerate() {
        sleep(INSTANCE_STARTUP_TIME);
        let old = mem::replace(instance, start_instance(registry, INSTANCES + index + 1));
        if shutdown != Shutdown::Immediate {
            recorder.record(Instant::now(), |second| second.drained += 1);
        }
        match shutdown {
            Shutdown::Immediate => {}
            Shutdown::Sleep => {
                let path = format!(
                    "/eureka/apps/{}/{}/status?value=OUT_OF_SERVICE",
                    SERVICE.to_uppercase(),
                    old.id()
                );
                Request::put(&path).retry_until(registry.addrs()[0], &[200]);
                sleep(MAX_CACHE_STALENESS);
            }
            Shutdown::Drain => registry.drain(SERVICE, old.id()),
        }
        recorder.record(Instant::now(), |second| second.stopped += 1);
        old.stop();
    }
    sleep(MAX_CACHE_STALENESS);
}

fn start_instance(registry: &Registry, number: usize) -> Instance {
    Instance::start(registry.addrs()[0], SERVICE, &format!("{SERVICE}-{number}"))
}

/// Starts a Spring application with default Eureka client settings and waits until it has registered.
fn start_caller(registry: &Registry) -> ClientProcess {
    const NAME: &str = "shop";
    let settings = ["-Dspring.profiles.active=caller", "-Deureka.client.registry-fetch-interval-seconds=30"];
    let urls: Vec<String> = registry.addrs().iter().map(|addr| format!("http://{addr}/eureka/")).collect();
    let mut command = java("boot-3", BOOT_3_DEFAULT_TRANSPORT, &settings);
    command.env("RENEWAL_SECS", "30").env("LEASE_SECS", "90");
    command.args([NAME, "shop-1", NAME, &urls.join(","), "{}"]);
    ClientProcess::start(&mut command, registry.log_file(NAME))
}
