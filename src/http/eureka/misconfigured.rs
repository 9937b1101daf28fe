//! Logs a warning for misconfigured registrations, once per application and kind of mistake.

use std::collections::VecDeque;
use std::mem::{Discriminant, discriminant};
use std::sync::Mutex;
use std::time::Duration;

use rs_registry_core::eureka::ValidatedInstance;
use rs_registry_core::registry::{AppName, Misconfiguration};
use rs_registry_support::runtime::lock;
use tokio::time::Instant;

/// At most this many warnings are logged in any [`RETENTION`] period.
const MAX_WARNINGS: usize = 256;
const RETENTION: Duration = Duration::from_secs(24 * 3600);

/// The warnings that this node has logged recently, oldest first.
#[derive(Default)]
pub struct MisconfigurationLog(Mutex<VecDeque<(AppName, Discriminant<Misconfiguration>, Instant)>>);

impl MisconfigurationLog {
    pub fn check(&self, ValidatedInstance { key, instance, .. }: &ValidatedInstance) {
        for problem in Misconfiguration::of(instance).filter(|problem| self.is_new(&key.app, *problem)) {
            tracing::warn!(
                app = %key.app,
                instance = key.id.as_str(),
                %problem,
                advice = problem.advice(),
                "client is misconfigured"
            );
        }
    }

    fn is_new(&self, app: &AppName, problem: Misconfiguration) -> bool {
        let (mut logged, kind) = (lock(&self.0), discriminant(&problem));
        while logged.front().is_some_and(|(_, _, at)| at.elapsed() >= RETENTION) {
            logged.pop_front();
        }
        let is_new =
            logged.len() < MAX_WARNINGS && !logged.iter().any(|entry| entry.0 == *app && entry.1 == kind);
        if is_new {
            logged.push_back((app.clone(), kind, Instant::now()));
        }
        is_new
    }
}
