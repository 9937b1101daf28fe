//! `GET /api/dashboard/events`: the state of the node once a second, as server-sent events.
//!
//! Each event is made once for all viewers. A slow viewer misses events: nothing waits for it, and nothing is kept for it.

use crate::http::operators::live::Latest;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Extensions, HeaderName, HeaderValue, StatusCode, header};
use futures_util::{Stream, stream};
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use crate::access::Role;
use crate::audit::Requester;
use crate::dashboard::{Rates, Totals};
use crate::http::answer::{Answer, empty, text, with};
use crate::http::operators::admin;
use crate::http::operators::dashboard::data;
use crate::http::operators::probes;
use crate::http::operators::troubles::judgement;
use crate::http::state::AppState;
use crate::raft;
use crate::registry::Status;
use crate::runtime::blocking;
use crate::runtime::lock;
use crate::troubles::census::LeaseClock;
use crate::troubles::{EventLog, Judgement, Trouble, cluster_troubles};

/// Short enough that no proxy takes the connection for idle.
const INTERVAL: Duration = Duration::from_secs(1);
/// Keeps nginx from buffering the events.
const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
/// After this a viewer has to connect, and to be authenticated, again.
const MAX_DURATION: Duration = Duration::from_secs(300);

/// Sends an event each second while there are viewers.
pub async fn send_dashboard_events(state: Arc<AppState>) {
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let metrics = state.metrics.clone();
    let (mut former, mut at) = (Totals::of(&metrics), ticks.tick().await);
    loop {
        let now = ticks.tick().await;
        let totals = Totals::of(&metrics);
        let rates = state.operators.live.add(Rates::between(&former, &totals, now - at));
        // Also without viewers, since it notices when leases stop running.
        leases_run_since_ms(&state);
        watch_cluster(&state).await;
        (former, at) = (totals, now);
        if state.operators.live.latest.receiver_count() > 0 {
            let node_state = current_state(&state).await;
            state.operators.live.send(event("tick", &json!({"rates": rates, "state": node_state})));
        }
    }
}

/// Answers with the current state, and then an event each second.
pub async fn watch(state: &Arc<AppState>, extensions: &Extensions) -> Answer {
    let Ok(place) = state.operators.live.places.clone().try_acquire_owned() else {
        return with(
            empty(StatusCode::SERVICE_UNAVAILABLE),
            header::RETRY_AFTER,
            HeaderValue::from_static("5"),
        );
    };
    let latest = state.operators.live.latest.subscribe();
    let hello = hello(state, &Requester::of(extensions), &current_state(state).await);
    let mut answer = text(StatusCode::OK, "text/event-stream", Bytes::new());
    *answer.body_mut() = Body::from_stream(events(Some(hello), latest, place));
    let answer = with(data(answer), header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    with(answer, X_ACCEL_BUFFERING, HeaderValue::from_static("no"))
}

fn events(
    hello: Option<Bytes>,
    latest: watch::Receiver<Latest>,
    place: OwnedSemaphorePermit,
) -> impl Stream<Item = Result<Bytes, Infallible>> {
    let until = Instant::now() + MAX_DURATION;
    stream::unfold((hello, latest, place), move |(hello, mut latest, place)| async move {
        if let Some(hello) = hello {
            return Some((Ok(hello), (None, latest, place)));
        }
        timeout_at(until, latest.changed()).await.ok()?.ok()?;
        let latest_event = latest.borrow_and_update().clone();
        match latest_event {
            Latest::Event(event) => Some((Ok(event), (None, latest, place))),
            Latest::Nothing | Latest::End => None,
        }
    })
}

fn hello(state: &AppState, requester: &Requester, node_state: &Value) -> Bytes {
    // Without authentication everybody may do everything.
    let role = requester.principal.as_ref().map_or(Role::Admin, |principal| principal.role);
    let name = requester.principal.as_ref().map(|principal| principal.name.to_string());
    let links = state.config.dashboard_links.iter().map(|link| json!({"name": link.name, "url": link.url}));
    event(
        "hello",
        &json!({
            "cluster_name": state.config.cluster_name,
            "scheme": state.scheme(),
            "links": links.collect::<Vec<_>>(),
            "viewer": {"name": name, "may_write": role >= Role::Write},
            "series": state.operators.live.series(),
            "state": node_state,
        }),
    )
}

/// The node's state, read on a blocking thread: self-preservation may keep many leases, which it goes through.
async fn current_state(state: &Arc<AppState>) -> Value {
    let shared = state.clone();
    blocking(move || node_state(&shared)).await.unwrap_or_default()
}

/// The current log time. Ages must be computed from this: lease timestamps are log time, which can differ from the wall clock.
pub fn now_ms(state: &AppState) -> i64 {
    state.state_machine.log_clock().estimate_ms(state.wall_clock.epoch_ms())
}

fn leases_run_since_ms(state: &AppState) -> Option<i64> {
    let consensus = &state.consensus;
    let leader_term = consensus.knows_leader().then(|| consensus.status().term);
    let mut lease_run = lock(&state.operators.live.lease_run);
    lease_run.update(now_ms(state), leader_term)
}

/// The time and the state of leases, by which instances are judged.
pub fn lease_clock(state: &AppState) -> LeaseClock {
    LeaseClock { now_ms: now_ms(state), run_since_ms: leases_run_since_ms(state) }
}

/// The recent events, with all changes up to now. It may have to note many, so call this from a blocking thread.
pub fn event_log(state: &AppState) -> MutexGuard<'_, EventLog> {
    let mut log = lock(&state.operators.live.event_log);
    log.follow(state.state_machine.changes());
    log
}

/// Notes in the log of events when the leader changes, and when nodes are lost and back. It also keeps the log from falling behind
/// the feed of changes.
async fn watch_cluster(state: &Arc<AppState>) {
    let shared = state.clone();
    let watched = blocking(move || {
        let (now_ms, consensus) = (now_ms(&shared), &shared.consensus);
        let leader = consensus.status().leader_id.filter(|_| consensus.knows_leader());
        let silent = silent_nodes(&shared);
        let answers = shared.cluster.peers.answers().into_iter();
        let unready = answers
            .filter(|(_, (_, answer))| answer.report().is_some_and(|report| report.not_ready.is_some()))
            .map(|(id, _)| id);
        let mut watch = lock(&shared.operators.live.cluster_watch);
        watch.update_unready(now_ms, &unready.collect());
        let mut log = event_log(&shared);
        for event in watch.update(now_ms, leader, &silent) {
            log.note_cluster(now_ms, event);
        }
    });
    // It fails only while the node stops.
    drop(watched.await);
}

/// The nodes that do not answer: the leader if this node leads, and else this node.
fn silent_nodes(state: &AppState) -> BTreeSet<u64> {
    let status = state.consensus.status();
    if status.role == raft::Role::Leader {
        return status.nodes.keys().copied().filter(|id| !status.answers(*id)).collect();
    }
    let answers = state.cluster.peers.answers().into_iter();
    let silent = answers.filter(|(id, (_, answer))| status.nodes.contains_key(id) && !answer.is_reached());
    silent.map(|(id, _)| id).collect()
}

/// What is wrong with the nodes, as this one sees them. `cluster` is as in `/api/cluster`.
pub fn troubles_of_cluster(state: &AppState, cluster: &Value) -> Vec<Trouble> {
    let silent = silent_nodes(state);
    let watch = lock(&state.operators.live.cluster_watch);
    cluster_troubles(cluster, &silent, probes::unready(state).as_deref(), &watch, now_ms(state))
}

fn node_state(state: &AppState) -> Value {
    let cluster = admin::cluster_state(state);
    let Judgement { verdict, troubles } = judgement(state, &cluster);
    let view = state.state_machine.view();
    let statuses =
        Status::ALL.map(|status| (status.as_str().to_owned(), view.statuses().count(status).into()));
    json!({
        "now_ms": now_ms(state),
        "view_index": view.index(),
        "applications": view.application_count(),
        "instances": view.instance_count(),
        "statuses": serde_json::Map::from_iter(statuses),
        "leases_run_since_ms": leases_run_since_ms(state),
        "not_ready": probes::unready(state),
        "verdict": verdict,
        "troubles": troubles,
        "cluster": cluster,
    })
}

/// `data` fits in one line: JSON escapes line breaks.
fn event(name: &str, data: &Value) -> Bytes {
    format!("retry: 1000\nevent: {name}\ndata: {data}\n\n").into()
}
