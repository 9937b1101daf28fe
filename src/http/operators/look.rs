//! The last look at all instances. Everybody shares it who asks what is wrong, because it costs the more the more instances there are.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use crate::dashboard::{Overview, overview};
use crate::http::operators::events::{event_log, lease_clock};
use crate::http::state::AppState;
use crate::registry::{KnownTrouble, Registry};
use crate::runtime::lock;
use crate::troubles::census::{LeaseClock, brief_census};
use crate::troubles::groups::groups;
use crate::troubles::{Background, InForce, Preservation, Totals, Trouble, instance_troubles};

/// Everybody who looks within this time sees the same.
const SHARED_FOR: Duration = Duration::from_millis(900);
/// Also without a change, instances fall silent.
const UNCHANGED_FOR: Duration = Duration::from_secs(5);

pub type LastLook = Mutex<Option<Arc<Look>>>;

/// What was found when all instances were last looked at.
pub struct Look {
    at: Instant,
    view_index: u64,
    /// How long it took.
    pub took: Duration,
    pub troubles: Vec<Trouble>,
    pub totals: Totals,
    pub overview: Overview,
}

/// Looks at all instances, unless somebody just has. To be called from a blocking thread.
pub fn look(state: &AppState) -> Arc<Look> {
    let mut last = lock(&state.operators.last_look);
    let view = state.state_machine.view();
    let is_good = |look: &Arc<Look>| {
        let good_for = if look.view_index == view.index() { UNCHANGED_FOR } else { SHARED_FOR };
        look.at.elapsed() < good_for
    };
    if let Some(look) = last.as_ref().filter(|look| is_good(look)) {
        return look.clone();
    }
    let (at, clock) = (Instant::now(), lease_clock(state));
    let (background, events) = (background(state, clock), event_log(state).events());
    let census = brief_census(&view, clock);
    let mut groups = groups(&census, &background.turnovers, clock.now_ms);
    let overview = overview(&view, &groups, events.since_ms, clock);
    // Nobody is called for a laptop.
    groups.retain(|group| !group.is_lanes());
    let look = Arc::new(Look {
        at,
        view_index: view.index(),
        troubles: instance_troubles(&groups, &background, &events, clock.now_ms),
        totals: Totals::of(&groups),
        overview,
        took: at.elapsed(),
    });
    *last = Some(look.clone());
    look
}

/// As [`look`], but never one that was begun earlier: for somebody who acts on the numbers.
pub fn fresh_look(state: &AppState) -> Arc<Look> {
    *lock(&state.operators.last_look) = None;
    look(state)
}

/// What the replicated state knows of troubles.
pub fn known_troubles(state: &AppState) -> BTreeMap<String, KnownTrouble> {
    state.state_machine.with_registry(|registry| {
        registry.known_troubles().map(|(key, known)| (key.to_owned(), known.clone())).collect()
    })
}

fn background(state: &AppState, clock: LeaseClock) -> Background {
    let longest_hold_ms = state.config.self_preservation_settings().longest_hold.as_millis();
    state.state_machine.with_registry(|registry| Background {
        turnovers: registry.turnovers().map(|(app, turnover)| (app.clone(), turnover.clone())).collect(),
        waiting_overrides: registry.waiting_overrides(),
        preservation: Preservation {
            longest_hold_ms: i64::try_from(longest_hold_ms).unwrap_or(i64::MAX),
            run_since_ms: clock.run_since_ms.unwrap_or(clock.now_ms),
            in_force: in_force(registry),
        },
    })
}

fn in_force(registry: &Registry) -> Vec<InForce> {
    let scopes = registry.self_preservation().map(|(scope, in_force)| InForce {
        app: scope.application().map(ToString::to_string),
        since_ms: in_force.since_ms,
        silent: in_force.silence.silent,
        leases: in_force.silence.leases,
    });
    scopes.collect()
}
