//! Generates continuous calls to a service from applications that discover it through their client library.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rs_registry_testkit::until;
use serde::Deserialize;

use super::application::ClientProcess;

/// Delay between an application's calls: short enough to catch an instance that is briefly unavailable.
const CALL_INTERVAL: Duration = Duration::from_millis(70);

/// Aggregated call results, in the format of the reply to `call`.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
pub struct CallResults {
    /// Number of calls served by each instance.
    pub answers: BTreeMap<String, u32>,
    pub failures: Vec<String>,
}

impl CallResults {
    fn add(&mut self, others: CallResults) {
        for (id, count) in others.answers {
            *self.answers.entry(id).or_default() += count;
        }
        self.failures.extend(others.failures);
    }

    fn count(&self) -> usize {
        self.answers.values().map(|count| *count as usize).sum::<usize>() + self.failures.len()
    }
}

/// An application that can call services.
pub struct Caller {
    pub name: &'static str,
    pub application: ClientProcess,
    /// Arguments for the `call` command.
    pub call: &'static [&'static str],
}

/// A set of running callers, stopped on drop.
pub struct CallerLoad {
    callers: Vec<(&'static str, Arc<Mutex<CallResults>>)>,
    stopped: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl CallerLoad {
    pub fn start(callers: Vec<Caller>) -> Self {
        let mut load = Self { callers: Vec::new(), stopped: Arc::default(), threads: Vec::new() };
        for Caller { name, mut application, call } in callers {
            let calls = Arc::<Mutex<CallResults>>::default();
            load.callers.push((name, calls.clone()));
            let stopped = load.stopped.clone();
            load.threads.push(thread::spawn(move || {
                while !stopped.load(Ordering::Relaxed) {
                    let results = application.query("call", call).unwrap_or_else(|error| CallResults {
                        failures: vec![error],
                        ..CallResults::default()
                    });
                    calls.lock().unwrap_or_else(PoisonError::into_inner).add(results);
                    thread::sleep(CALL_INTERVAL);
                }
            }));
        }
        load
    }

    pub fn count(&self) -> usize {
        self.calls().iter().map(|(_, calls)| calls.count()).sum()
    }

    /// The number of calls that this instance has served.
    pub fn served_by(&self, id: &str) -> u32 {
        self.calls().iter().filter_map(|(_, calls)| calls.answers.get(id)).sum()
    }

    /// Waits until every application has called each of these instances successfully.
    pub fn wait_until_all_call(&self, ids: &[String]) {
        until(&format!("each application calls {ids:?}"), || {
            let lacks = |calls: &CallResults| ids.iter().any(|id| !calls.answers.contains_key(id));
            match self.calls().into_iter().find(|(_, calls)| lacks(calls)) {
                None => Ok(()),
                Some(missing) => Err(format!("{missing:?}")),
            }
        });
    }

    /// Waits until each application calls only these instances.
    pub fn wait_until_all_call_only(&self, ids: &[String]) {
        until(&format!("each application calls only {ids:?}"), || {
            let before = self.calls();
            thread::sleep(10 * CALL_INTERVAL);
            let is_expected = |(calls, (_, before)): (&CallResults, &(&str, CallResults))| {
                let new = |id: &String| calls.answers.get(id) > before.answers.get(id);
                calls.answers.keys().all(|id| new(id) == ids.contains(id))
            };
            let after: Vec<CallResults> = self.calls().into_iter().map(|(_, calls)| calls).collect();
            if after.iter().zip(&before).all(is_expected) { Ok(()) } else { Err(format!("{after:?}")) }
        });
    }

    /// Asserts that no other instance was ever called.
    pub fn assert_called_only(&self, ids: &[String]) {
        let calls = self.calls();
        let is_expected = |(_, calls): &(&str, CallResults)| calls.answers.keys().all(|id| ids.contains(id));
        assert!(calls.iter().all(is_expected), "{calls:#?}");
    }

    pub fn assert_no_failure(&self) {
        let calls = self.calls();
        for (name, calls) in &calls {
            println!("{name}: {} calls, {} failed", calls.count(), calls.failures.len());
        }
        assert!(calls.iter().all(|(_, calls)| calls.failures.is_empty()), "{calls:#?}");
    }

    /// Returns each application's call results so far.
    fn calls(&self) -> Vec<(&'static str, CallResults)> {
        let read = |calls: &Mutex<CallResults>| calls.lock().unwrap_or_else(PoisonError::into_inner).clone();
        self.callers.iter().map(|(name, calls)| (*name, read(calls))).collect()
    }
}

impl Drop for CallerLoad {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // A panic has already been printed, and the missing calls fail the test.
            let _ = thread.join();
        }
    }
}
