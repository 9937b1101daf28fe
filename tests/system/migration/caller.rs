//! A Spring application that continuously calls services by name through Spring Cloud LoadBalancer. Each failed
//! call is a violation.
//!
//! It fetches the registry every second and has no load balancer cache, so even a brief gap fails a call.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde::Deserialize;

use super::application::ClientProcess;
use super::drivers::{BOOT_3_DEFAULT_TRANSPORT, BOOT_4_DEFAULT_TRANSPORT, java};
use super::environment::poll_slowly_until;
use super::eureka_server::service_url;
use super::event_log::EventLog;
use super::phased_services::{HEARTBEAT_INTERVAL, LEASE_SECS, SERVICES};

/// The service that the callers themselves provide.
pub const SERVICE: &str = "shop";

const CALL_INTERVAL: Duration = Duration::from_millis(200);

const SETTINGS: [&str; 3] = [
    "-Dspring.profiles.active=caller",
    "-Dspring.cloud.loadbalancer.cache.enabled=false",
    "-Deureka.instance.non-secure-port=0",
];

#[derive(Clone, Copy)]
pub enum SpringBoot {
    V3,
    V4,
}

pub struct Caller {
    pub id: &'static str,
    process: Arc<Mutex<ClientProcess>>,
    calls: CallLoop,
}

/// Joined on drop, so that a failed test cannot exit while the thread still owns the JVM.
struct CallLoop {
    stop: Sender<()>,
    /// Returns the number of calls.
    thread: Option<JoinHandle<usize>>,
}

impl CallLoop {
    fn join(&mut self) -> Option<usize> {
        // Fails only if the thread has already exited.
        let _ = self.stop.send(());
        self.thread.take()?.join().ok()
    }
}

impl Drop for CallLoop {
    fn drop(&mut self) {
        self.join();
    }
}

#[derive(Deserialize)]
struct CallReply {
    failures: Vec<String>,
}

#[derive(Deserialize)]
struct FetchCounts {
    delta: u64,
}

impl Caller {
    /// Starts calling as soon as the application is up, so its first fetch must list the phased services.
    pub fn start(
        id: &'static str,
        version: SpringBoot,
        registry: &[SocketAddr],
        logs: &Path,
        events: &Arc<EventLog>,
    ) -> Self {
        let mut command = match version {
            SpringBoot::V3 => java("boot-3", BOOT_3_DEFAULT_TRANSPORT, &SETTINGS),
            SpringBoot::V4 => java("boot-4", BOOT_4_DEFAULT_TRANSPORT, &SETTINGS),
        };
        let urls: Vec<String> = registry.iter().copied().map(service_url).collect();
        command.env("RENEWAL_SECS", HEARTBEAT_INTERVAL.as_secs().to_string());
        command.env("LEASE_SECS", LEASE_SECS.to_string());
        command.args([SERVICE, id, SERVICE, &urls.join(","), "{}"]);
        let process = ClientProcess::start(&mut command, logs.join(format!("{id}.log")));
        let process = Arc::new(Mutex::new(process));
        events.record(&format!("{id} starts calling"));

        let (stop, stopped) = mpsc::channel();
        let (shared, events) = (process.clone(), events.clone());
        let thread = thread::spawn(move || {
            let (mut calls, mut sees_callers) = (0, false);
            while stopped.recv_timeout(CALL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let mut process = lock(&shared);
                // The first caller registers after its first fetch.
                sees_callers = sees_callers || see(&mut process, SERVICE).is_ok_and(|ids| !ids.is_empty());
                for service in SERVICES.into_iter().chain(sees_callers.then_some(SERVICE)) {
                    calls += 1;
                    let reply = process.query::<CallReply>("call", &["RestTemplate", service, "1"]);
                    for failure in reply.map_or_else(|error| vec![error], |reply| reply.failures) {
                        events.record_violation(&format!("{id} failed to call {service}: {failure}"));
                    }
                }
            }
            calls
        });
        Self { id, process, calls: CallLoop { stop, thread: Some(thread) } }
    }

    /// Waits until the caller routes calls of `service` to exactly these instances.
    pub fn wait_for_instances(&self, service: &str, expected: &[&str]) {
        let mut expected = expected.to_vec();
        expected.sort_unstable();
        poll_slowly_until(&format!("{} sees {expected:?}", self.id), || {
            let mut seen = see(&mut lock(&self.process), service)?;
            seen.sort();
            if seen == expected { Ok(()) } else { Err(format!("{seen:?}")) }
        });
    }

    /// Like [`Self::wait_for_instances`], for every phased service.
    pub fn wait_for_phased_instances(&self, ids: &[&str]) {
        for service in SERVICES {
            let expected: Vec<String> = ids.iter().map(|id| format!("{service}:{id}")).collect();
            self.wait_for_instances(service, &expected.iter().map(String::as_str).collect::<Vec<_>>());
        }
    }

    /// Waits until the caller has begun and completed a fetch, and has had time to call with the result.
    pub fn wait_for_fetch(&self) {
        let fetches = || lock(&self.process).query::<FetchCounts>("fetches", &[]).map(|counts| counts.delta);
        let before = poll_slowly_until("the caller counts its fetches", fetches);
        poll_slowly_until(&format!("{} fetches the registry", self.id), || {
            let after = fetches()?;
            (after >= before + 3).then_some(()).ok_or_else(|| format!("{before}, then {after} fetches"))
        });
    }

    /// Shuts down without failing a call from `successor`, and returns the number of calls made.
    pub fn hand_over_to(self, successor: &Self) -> usize {
        successor.wait_for_instances(SERVICE, &[self.id, successor.id]);
        self.wait_for_instances(SERVICE, &[self.id, successor.id]);
        lock(&self.process).execute("status", &["DOWN"]).expect("report DOWN");
        successor.wait_for_instances(SERVICE, &[successor.id]);
        let process = self.process.clone();
        let calls = self.finish();
        let process = Arc::into_inner(process).expect("the calling thread has exited");
        process.into_inner().unwrap_or_else(PoisonError::into_inner).stop();
        calls
    }

    /// Kills the application, and returns the number of calls made.
    pub fn finish(mut self) -> usize {
        let calls = self.calls.join().expect("the calling thread panicked");
        assert!(calls > 0, "{} made no calls", self.id);
        calls
    }
}

fn see(process: &mut ClientProcess, service: &str) -> Result<Vec<String>, String> {
    process.query("see", &[&service.to_uppercase()])
}

fn lock(process: &Mutex<ClientProcess>) -> MutexGuard<'_, ClientProcess> {
    process.lock().unwrap_or_else(PoisonError::into_inner)
}
