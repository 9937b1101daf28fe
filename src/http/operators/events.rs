//! `GET /api/dashboard/events`: the state of the node once a second, as server-sent events.
//!
//! Each event is made once for all viewers. A slow viewer misses events: nothing waits for it, and nothing is kept for it.

use crate::http::operators::live::Latest;
use std::convert::Infallible;
use std::sync::Arc;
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
use crate::http::operators::alerts::DEFAULT_LIMIT;
use crate::http::operators::dashboard::data;
use crate::http::operators::probes;
use crate::http::operators::troubles::Troubles;
use crate::http::state::AppState;
use crate::registry::Status;
use crate::runtime::blocking;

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

fn node_state(state: &AppState) -> Value {
    let health = state.health.evaluate().list(None, DEFAULT_LIMIT);
    let (view, clock) = (state.state_machine.view(), state.health.lease_clock());
    let statuses =
        Status::ALL.map(|status| (status.as_str().to_owned(), view.statuses().count(status).into()));
    let mut node_state = json!({
        "now_ms": clock.now_ms,
        "view_index": view.index(),
        "applications": view.application_count(),
        "instances": view.instance_count(),
        "statuses": serde_json::Map::from_iter(statuses),
        "leases_run_since_ms": clock.run_since_ms,
        "not_ready": probes::unready(state),
        "health": health,
        "cluster": admin::cluster_state(state),
    });
    if let (Value::Object(fields), Value::Object(released)) =
        (&mut node_state, json!(Troubles::from(&health)))
    {
        fields.extend(released);
    }
    node_state
}

/// `data` fits in one line: JSON escapes line breaks.
fn event(name: &str, data: &Value) -> Bytes {
    format!("retry: 1000\nevent: {name}\ndata: {data}\n\n").into()
}
