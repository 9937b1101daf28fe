//! Long polling for `GET apps/delta`: with `hold-…` in the base URL, the request waits for a change.
//!
//! A hold only delays the response, which is always the regular delta: the client may have discarded an
//! earlier one, and Java clients fall back to a full fetch on any other response.

mod client;

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, header};
pub use client::LastSent;
use client::{Awaited, Client};
use prometheus_client::metrics::gauge::Gauge;
use rs_registry_core::eureka::accepts_gzip;
use rs_registry_core::registry::AppName;
use rs_registry_core::view::Bulk;
use rs_registry_support::metrics::GaugeGuard;
use rs_registry_support::runtime::blocking;
use tokio::time::{Instant, sleep_until};

use crate::changes::{Listener, Topic};
use crate::http::request::{self, joined};
use crate::http::route_table::EurekaAction;
use crate::http::routing::{LeadsTo, Target};
use crate::http::state::AppState;
use crate::http::watch::held_requests::{Form, HeldRequests};
use crate::serving::Clients;

/// Why a long poll ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// There was nothing to wait for.
    AtOnce,
    Change,
    TimeOut,
    /// The node stopped serving long polls.
    Released,
    /// The long poll limit was reached.
    Refused,
}

/// A long poll for the delta.
pub struct Hold {
    longest: Duration,
    /// The applications that the client reads; `None` for all.
    names: Option<Vec<AppName>>,
    reads_lanes: bool,
    client: Client,
    form: Form,
}

impl Hold {
    /// Returns `None` unless the request is a delta read with a `hold-` option.
    pub fn new(
        target: &Target,
        path: &str,
        headers: &HeaderMap,
        connection: &LastSent,
        is_known: bool,
        cluster: u32,
    ) -> Option<Self> {
        let longest =
            target.options.hold.filter(|_| target.leads_to == LeadsTo::Eureka(EurekaAction::Delta))?;
        let gzip = accepts_gzip(joined(headers, &header::ACCEPT_ENCODING).as_deref());
        let form = Form { format: request::format(headers).ok()?, gzip };
        let names = target.options.registered_names(path);
        let reads_lanes = target.options.lanes(path).is_some();
        let client = Client::new(headers, connection, is_known, cluster);
        Some(Self { longest, names, reads_lanes, client, form })
    }

    /// The maximum time from request to response.
    pub fn longest(&self) -> Duration {
        self.longest
    }

    /// Waits for a change that the client has not seen, or for the timeout, of which `waited` has already
    /// elapsed.
    pub async fn wait(self, state: &AppState, waited: Duration) {
        let Self { longest, names, reads_lanes, client, form } = self;
        let (held, holds, machine) = (&state.following.held, &state.metrics.holds, &state.state_machine);
        let changes = machine.changes();
        // Subscribe before the first check, so that no change is missed.
        let topics: Vec<Topic> = names.iter().flatten().cloned().map(Topic::App).collect();
        let listener = changes.listen(&topics);
        let reads_baseline = names.is_none() && !reads_lanes;
        let newest = || {
            let view = machine.view();
            if reads_baseline {
                view.newest_change_outside_lanes()
            } else {
                view.newest_change(names.as_deref())
            }
        };
        let end = match client.awaits(newest(), changes.quiet(), longest) {
            Awaited::Nothing => End::AtOnce,
            Awaited::ChangeAfter(index) => {
                // Filtered pages are built per client, so only the baseline delta is pre-encoded.
                if reads_baseline {
                    held.prepare(form);
                }
                let waiting = Waiting { held, listener, count: &holds.held };
                let closed = (state.standing.now().serves(Clients::Stay))
                    .then(|| state.standing.until_closed_to(Clients::Stay));
                waiting.until(|| newest() > index, longest.saturating_sub(waited), closed).await
            }
        };
        let count = match end {
            End::AtOnce => &holds.at_once,
            End::Change => &holds.change,
            End::TimeOut => &holds.time_out,
            End::Released => &holds.released,
            End::Refused => &holds.refused,
        };
        count.inc();
    }
}

/// A long poll that is waiting for a change.
struct Waiting<'h> {
    held: &'h HeldRequests,
    listener: Listener,
    /// Incremented while waiting.
    count: &'h Gauge,
}

impl Waiting<'_> {
    /// Waits until `has_change` is true, `max_wait` elapses or `closed` resolves. Pass `None` for `closed` if
    /// the node has already stopped serving long polls.
    async fn until(
        &self,
        is_there: impl Fn() -> bool,
        longest: Duration,
        closed: Option<impl Future<Output = ()>>,
    ) -> End {
        let deadline = Instant::now() + longest;
        let Some(closed) = closed.filter(|_| !is_there()) else {
            return End::AtOnce;
        };
        let Ok(_place) = self.held.places.try_acquire() else {
            return End::Refused;
        };
        let _count = GaugeGuard::new(self.count);
        tokio::pin!(closed);
        loop {
            tokio::select! {
                _ = self.listener.changed() => if is_there() { return End::Change },
                () = &mut closed => return End::Released,
                () = sleep_until(deadline) => return End::TimeOut,
            }
        }
    }
}

/// Encodes the delta once, before all waiting long polls request it concurrently.
pub async fn encode_awaited_delta(state: Arc<AppState>) {
    let awaited = state.following.held.take_awaited();
    if !awaited.is_empty() {
        let view = state.state_machine.view();
        let encoding = blocking(move || {
            awaited.iter().for_each(|form| drop(view.bulk(Bulk::Delta, form.format, form.gzip)));
        });
        // On failure, the first reader encodes it instead.
        drop(encoding.await);
    }
}

#[cfg(test)]
mod tests;
