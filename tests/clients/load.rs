//! Generates continuous calls to a service from applications that discover it through their client library.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rs_registry_testkit::until;
use serde::Deserialize;

use super::application::Application;

/// Delay between an application's calls: short enough to catch an instance that is briefly unavailable.
const PAUSE: Duration = Duration::from_millis(70);

/// Aggregated call results, in the format of the reply to `call`.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
pub struct Calls {
    /// Number of calls served by each instance.
    pub answers: BTreeMap<String, u32>,
    pub failures: Vec<String>,
}

impl Calls {
    fn add(&mut self, others: Calls) {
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
    pub application: Application,
    /// Arguments for the `call` command.
    pub call: &'static [&'static str],
}

/// A set of running callers, stopped on drop.
pub struct Load {
    callers: Vec<(&'static str, Arc<Mutex<Calls>>)>,
    is_over: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Load {
    pub fn start(callers: Vec<Caller>) -> Self {
        let mut load = Self { callers: Vec::new(), is_over: Arc::default(), threads: Vec::new() };
        for Caller { name, mut application, call } in callers {
            let calls = Arc::<Mutex<Calls>>::default();
            load.callers.push((name, calls.clone()));
            let is_over = load.is_over.clone();
            load.threads.push(thread::spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    let made = application
                        .ask("call", call)
                        .unwrap_or_else(|error| Calls { failures: vec![error], ..Calls::default() });
                    calls.lock().unwrap_or_else(PoisonError::into_inner).add(made);
                    thread::sleep(PAUSE);
                }
            }));
        }
        load
    }

    pub fn count(&self) -> usize {
        self.calls().iter().map(|(_, calls)| calls.count()).sum()
    }

    /// Waits until every application has called each of these instances successfully.
    pub fn until_all_use(&self, ids: &[String]) {
        until(&format!("each application calls {ids:?}"), || {
            let lacks = |calls: &Calls| ids.iter().any(|id| !calls.answers.contains_key(id));
            match self.calls().into_iter().find(|(_, calls)| lacks(calls)) {
                None => Ok(()),
                Some(missing) => Err(format!("{missing:?}")),
            }
        });
    }

    /// Waits until each application calls only these instances.
    pub fn until_all_use_only(&self, ids: &[String]) {
        until(&format!("each application calls only {ids:?}"), || {
            let before = self.calls();
            thread::sleep(10 * PAUSE);
            let is_right = |(calls, (_, before)): (&Calls, &(&str, Calls))| {
                let new = |id: &String| calls.answers.get(id) > before.answers.get(id);
                calls.answers.keys().all(|id| new(id) == ids.contains(id))
            };
            let after: Vec<Calls> = self.calls().into_iter().map(|(_, calls)| calls).collect();
            if after.iter().zip(&before).all(is_right) { Ok(()) } else { Err(format!("{after:?}")) }
        });
    }

    /// Asserts that no other instance was ever called.
    pub fn assert_only(&self, ids: &[String]) {
        let calls = self.calls();
        let is_right = |(_, calls): &(&str, Calls)| calls.answers.keys().all(|id| ids.contains(id));
        assert!(calls.iter().all(is_right), "{calls:#?}");
    }

    pub fn assert_no_failure(&self) {
        let calls = self.calls();
        for (name, calls) in &calls {
            println!("{name}: {} calls, {} failed", calls.count(), calls.failures.len());
        }
        assert!(calls.iter().all(|(_, calls)| calls.failures.is_empty()), "{calls:#?}");
    }

    /// Returns each application's call results so far.
    fn calls(&self) -> Vec<(&'static str, Calls)> {
        let read = |calls: &Mutex<Calls>| calls.lock().unwrap_or_else(PoisonError::into_inner).clone();
        self.callers.iter().map(|(name, calls)| (*name, read(calls))).collect()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // A panic has already been printed, and the missing calls fail the test.
            let _ = thread.join();
        }
    }
}
