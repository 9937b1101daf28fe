//! xDS edge cases: empty and late services, many services per client, high concurrency and crashed instances.

use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Document, Request, until_within};

use super::backend::Backend;
use super::caller::{self, now_us};
use super::{FAILOVER_LIMIT, IN_ZONE, XdsTest, status};

/// More services than any client in the other tests calls.
const SERVICES: usize = 20;
/// Exceeds the default circuit breaker limit of 1,024 concurrent requests.
const CONCURRENT_CALLS: usize = 1200;
/// Less than the 15 s that gRPC clients wait for a resource before treating it as nonexistent.
const LATE_REGISTRATION_DELAY: Duration = Duration::from_secs(8);
const CRASH_DURATION: Duration = Duration::from_secs(2);

impl XdsTest {
    /// The service loses all instances and recovers. Meanwhile, its clients must not block other drains.
    pub fn check_empty_service_recovers(&mut self) {
        let start_us = now_us();
        for backend in &self.backends {
            assert_eq!(backend.cancel(self.addr(0)), 200);
        }
        for caller in &self.callers {
            until_within(FAILOVER_LIMIT, &format!("all calls from {} fail", caller.name), || {
                let calls = caller.calls_since(now_us() - 200_000);
                let all_failed = !calls.is_empty() && calls.iter().all(|call| call.has_failed());
                if all_failed { Ok(()) } else { Err(format!("{:?}", calls.last())) }
            });
        }
        let others = ["b-1", "b-2"].map(|id| Document::new("BILLING", id).lease_secs(600));
        others.iter().for_each(|other| assert_eq!(status(&other.register(), self.addr(0)), 204));
        let path = others[0].path();
        let drain = format!(
            "{path}/status?value=OUT_OF_SERVICE&wait=readers&settle=0s&timeout={}s",
            FAILOVER_LIMIT.as_secs()
        );
        let drained = Request::put(&drain).read_timeout(2 * FAILOVER_LIMIT).expect(self.addr(1));
        assert_eq!(drained.status, 200, "{}", drained.text());

        self.backends.iter().for_each(|backend| assert_eq!(backend.register(self.addr(0)), 204));
        let same_zone: Vec<&str> = self.backends[..IN_ZONE].iter().map(|backend| backend.name).collect();
        self.wait_for_calls_only_to(&same_zone);
        self.outage = start_us..now_us();
        println!(
            "xds: all clients recovered after a {:?} outage",
            Duration::from_micros((now_us() - start_us).unsigned_abs())
        );
    }

    /// The Python client opens one stream per service, all on one connection.
    pub fn check_many_services(&self) {
        let names: Vec<String> = (1..=SERVICES).map(|n| format!("service-{n}")).collect();
        let backend = &self.backends[0];
        names.iter().for_each(|name| assert_eq!(backend.register_as(name, self.addr(0)), 204));
        let targets: Vec<String> = names.iter().map(|name| format!("xds:///{name}")).collect();
        let responses = caller::run_python(&self.cluster, "python/many.py", &targets);
        assert_eq!(responses.split_whitespace().collect::<Vec<_>>(), [backend.name; SERVICES]);
    }

    /// Targets may include a port, as with other resolvers, and Envoy also proxies gRPC calls.
    pub fn check_alternative_targets(&self) {
        let envoy = self.callers.iter().find_map(|caller| caller.listen).expect("an Envoy");
        let targets = ["xds:///service-1:8080".to_owned(), envoy.to_string()];
        let responses = caller::run_python(&self.cluster, "python/many.py", &targets);
        assert_eq!(responses.split_whitespace().count(), 2, "{responses}");
    }

    /// Makes more concurrent calls than Envoy and gRPC allow by default.
    pub fn check_high_concurrency(&self) {
        let envoy = self.callers.iter().find_map(|caller| caller.listen).expect("an Envoy");
        for target in ["xds:///orders".to_owned(), envoy.to_string()] {
            let arguments = [target.clone(), CONCURRENT_CALLS.to_string()];
            let failures = caller::run_python(&self.cluster, "python/crowd.py", &arguments);
            assert_eq!(failures.trim(), "0", "failures among {CONCURRENT_CALLS} calls to {target}");
        }
    }

    /// A client starts before the service that it calls is registered.
    pub fn check_late_service(&self) {
        let (backend, addr) = (&self.backends[0], self.addr(1));
        let printed = thread::scope(|scope| {
            scope.spawn(|| {
                thread::sleep(LATE_REGISTRATION_DELAY);
                assert_eq!(backend.register_as("late", addr), 204);
            });
            caller::run_python(&self.cluster, "python/early.py", &["xds:///late".to_owned()])
        });
        let (failed_after, response) = printed.trim().split_once('\n').unwrap_or_else(|| panic!("{printed}"));
        assert!(
            failed_after.parse::<f64>().is_ok_and(|secs| secs < LATE_REGISTRATION_DELAY.as_secs_f64()),
            "{printed}"
        );
        assert_eq!(response, backend.name);
    }

    /// Envoy detects an unreachable instance and retries another. The run later asserts that no call failed.
    pub fn check_crashed_instance(&self) {
        let crashed = Backend::register_crashed(self.addr(0));
        thread::sleep(CRASH_DURATION);
        assert_eq!(status(&crashed.cancel(), self.addr(0)), 200);
    }
}
