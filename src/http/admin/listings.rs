//! Read-only listings: instances, applications, lanes, overrides and readers.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use rs_registry_api::InstanceRef;
use rs_registry_api::applications::{ApplicationList, LaneApplicationSummary, LaneList, LaneSummary};
use rs_registry_api::instances::{HeldInstance, HoldList, InstanceNotFound, LastHeartbeat, LeaseDetail};
use rs_registry_api::readers::{Reader, ReaderList, RestartedNode, UnresponsiveNode};
use rs_registry_core::registry::{AppName, InstanceKey, Registry, Status};
use rs_registry_core::view::View;
use rs_registry_support::runtime::{blocking, millis};
use serde::Serialize;
use tokio::time::{Instant, timeout};

use crate::dashboard::{InstanceQuery, application_detail, detail, list_instances, override_list};
use crate::drain::DrainCallers;
use crate::http::admin::alerts::{DEFAULT_LIMIT, with_monitor};
use crate::http::admin::dashboard::with_nosniff;
use crate::http::admin::history;
use crate::http::error::{ApiError, HttpError};
use crate::http::eureka::read;
use crate::http::extract::{Path, Query};
use crate::http::request::{self, QueryParameters};
use crate::http::response::{HttpResponse, json as json_response, json_error};
use crate::http::state::AppState;
use crate::leases::timeline::HealthClock;
use crate::raft::NodeId;
use crate::readers::{ClusterReaders, Interest, ReaderInfo, ReaderQuery};

/// Maximum time a request waits for a permit before it is rejected.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs `work` on a blocking thread, within the limit on concurrent scans of the registry.
pub(crate) async fn scan<T: Send + 'static>(
    state: &AppState,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let Ok(Ok(_permit)) = timeout(PERMIT_TIMEOUT, state.operators.listings.acquire()).await else {
        return Err(ApiError::Busy("too many concurrent listings"));
    };
    blocking(work).await.map_err(|_| ApiError::Internal)
}

/// Builds a response on a blocking thread, subject to the [`scan`] concurrency limit.
pub(crate) async fn listing(
    state: &Arc<AppState>,
    work: impl FnOnce(&AppState) -> HttpResponse + Send + 'static,
) -> Result<HttpResponse, ApiError> {
    let shared = state.clone();
    scan(state, move || work(&shared)).await
}

pub(crate) async fn instances(
    State(state): State<Arc<AppState>>,
    query: Query,
) -> Result<HttpResponse, ApiError> {
    let query = InstanceQuery::parse(query.parameters().pairs()).map_err(ApiError::invalid)?;
    listing(&state, move |state| {
        let view = state.state_machine.view();
        let clock = state.leases.timeline.clock();
        let mut list = list_instances(&view, &query, clock);
        state.state_machine.with_registry(|registry| {
            let mut holds = state.hold_estimator(registry, clock);
            for row in &mut list.instances {
                row.hold = request::key(&row.app, &row.id).ok().and_then(|key| holds.get(registry, &key));
            }
        });
        as_json(&list)
    })
    .await
}

pub(crate) async fn holds(
    State(state): State<Arc<AppState>>,
    query: Query,
) -> Result<HttpResponse, ApiError> {
    const MAX_LISTED_HOLDS: usize = 1000;
    let app = query.parameters().first("app").map(|app| AppName::parse(&app)).transpose()?;
    let response = listing(&state, move |state| {
        let clock = state.leases.timeline.clock();
        let list = state.state_machine.with_registry(|registry| {
            let mut held = state
                .hold_estimator(registry, clock)
                .all(registry)
                .filter(|(key, _)| app.as_ref().is_none_or(|app| key.app == *app));
            let listed = held.by_ref().take(MAX_LISTED_HOLDS);
            let holds: Vec<_> = listed
                .map(|(key, hold)| HeldInstance { app: key.app.to_string(), id: key.id.to_string(), hold })
                .collect();
            HoldList { now_ms: clock.now_ms, total: holds.len() + held.count(), holds }
        });
        as_json(&list)
    });
    response.await
}

pub(crate) async fn provisional(
    State(state): State<Arc<AppState>>,
    query: Query,
) -> Result<HttpResponse, ApiError> {
    let app = query.parameters().first("app").map(|app| AppName::parse(&app)).transpose()?;
    listing(&state, move |state| as_json(&state.provisional.list(app.as_ref()))).await
}

pub(crate) async fn instance(
    State(state): State<Arc<AppState>>,
    Path((app, id)): Path<(String, String)>,
) -> Result<HttpResponse, ApiError> {
    let key = request::key(&app, &id)?;
    // The history must explain the view, so it is read last. Locking the registry in between waits until the
    // view's last entry has reached the history.
    let machine = &state.state_machine;
    let view = machine.view();
    // Views do not track lease ownership.
    let owner =
        machine.with_registry(|registry| registry.get(&key).map(|registration| registration.lease.owner));
    let history = history::of_instance(&state, key.clone()).await;
    let response = listing(&state, move |state| {
        let clock = state.leases.timeline.clock();
        match detail(&view, &key, owner, clock, history.clone()) {
            Some(mut detail) => {
                state
                    .state_machine
                    .with_registry(|registry| explain_lease(&mut detail.lease, registry, &key, clock, state));
                if let Some(prober) = &state.leases.prober {
                    detail.probe = prober.detail(&key, clock.now_ms);
                    detail.health_check = prober.health_check_detail(&key, clock.now_ms);
                }
                as_json(&detail)
            }
            None => json_response(
                StatusCode::NOT_FOUND,
                &InstanceNotFound { error: "no such instance".to_owned(), history },
            ),
        }
    });
    response.await
}

/// Adds what a view does not know.
fn explain_lease(
    lease: &mut LeaseDetail,
    registry: &Registry,
    key: &InstanceKey,
    clock: HealthClock,
    state: &AppState,
) {
    let mut holds = state.hold_estimator(registry, clock);
    lease.hold = holds.get(registry, key);
    lease.removal = holds.removal(registry, key, state.config.self_preservation_settings());
    let heartbeat = registry.get(key).and_then(|registration| registration.lease.heartbeat);
    lease.heartbeat = heartbeat.map(|heartbeat| LastHeartbeat {
        at_ms: heartbeat.at_ms,
        node_id: (heartbeat.node_id != 0).then_some(heartbeat.node_id),
    });
}

pub(crate) async fn applications(
    State(state): State<Arc<AppState>>,
    query: Query,
) -> Result<HttpResponse, ApiError> {
    let is_fresh = query.parameters().first("fresh").is_some_and(|value| value == "yes");
    with_monitor(&state, move |monitor| {
        let evaluation = if is_fresh { monitor.evaluate_fresh() } else { monitor.evaluate() };
        let health = evaluation.list(None, DEFAULT_LIMIT);
        let overview = Cow::Borrowed(&evaluation.instances.overview);
        as_json(&ApplicationList { health, overview })
    })
    .await
}

pub(crate) async fn application(
    State(state): State<Arc<AppState>>,
    Path(app): Path<String>,
) -> Result<HttpResponse, ApiError> {
    let app = AppName::parse(&app)?;
    let response = listing(&state, move |state| {
        let view = state.state_machine.view();
        let clock = state.leases.timeline.clock();
        let health = state.state_machine.with_registry(Registry::health);
        match application_detail(&app, &health, &view, clock, state.health.is_registry_local) {
            Some(mut application) => {
                application.renewed_elsewhere = state.state_machine.with_registry(|registry| {
                    registry
                        .instances_of(&app)
                        .filter(|(_, instance)| !instance.lease.owner.is_client())
                        .count()
                });
                as_json(&application)
            }
            None => json_error(StatusCode::NOT_FOUND, "no such application"),
        }
    });
    response.await
}

pub(crate) fn as_json(value: &impl Serialize) -> HttpResponse {
    with_nosniff(json_response(StatusCode::OK, value))
}

pub(crate) async fn lanes(State(state): State<Arc<AppState>>) -> Result<HttpResponse, ApiError> {
    listing(&state, |state| {
        as_json(&LaneList {
            now_ms: state.health.now_ms(),
            lanes: lane_summaries(&state.state_machine.view()),
        })
    })
    .await
}

/// Returns all lanes, sorted by name.
fn lane_summaries(view: &View) -> Vec<LaneSummary> {
    let mut lanes: BTreeMap<&str, LaneSummary> = BTreeMap::new();
    for app in view.applications() {
        let Some(lane_app) = app.lane() else { continue };
        let registrations = || app.instances().map(|(_, instance)| instance.registration());
        let since_ms = registrations().map(|it| it.lease.registered_ms).min().unwrap_or_default();
        let name = lane_app.lane.as_str();
        let new = || LaneSummary { name: name.to_owned(), since_ms, applications: Vec::new() };
        let lane = lanes.entry(name).or_insert_with(new);
        lane.since_ms = lane.since_ms.min(since_ms);
        lane.applications.push(LaneApplicationSummary {
            name: lane_app.app.to_string(),
            registered_as: app.name().to_string(),
            instances: app.instance_count(),
            up: registrations().filter(|registration| registration.served_status() == Status::Up).count(),
        });
    }
    lanes.into_values().collect()
}

/// Lists the overrides, optionally filtered by `?app=`.
pub(crate) async fn overrides(
    State(state): State<Arc<AppState>>,
    query: Query,
) -> Result<HttpResponse, ApiError> {
    let app = query.parameters().first("app").map(|app| AppName::parse(&app)).transpose()?;
    let response = listing(&state, move |state| {
        let (machine, now_ms) = (&state.state_machine, state.health.now_ms());
        let waiting = machine.with_registry(Registry::pending_overrides);
        as_json(&override_list(&machine.view(), &waiting, app.as_ref(), now_ms))
    });
    response.await
}

/// `GET /serverinfo/statusoverrides`: overrides by instance ID, in Eureka's format.
pub(crate) async fn status_overrides(
    State(state): State<Arc<AppState>>,
    query: Query,
) -> Result<HttpResponse, HttpError> {
    read::ensure_consistency(&state, &query.parameters()).await?;
    let overrides = |registry: &Registry| {
        let waiting = registry.pending_overrides().into_iter();
        let waiting = waiting.map(|(key, pending)| (key.id.to_string(), pending.status));
        let active = registry
            .registrations()
            .filter_map(|(key, registration)| Some((key.id.to_string(), registration.overridden?)));
        let by_id = waiting.chain(active).map(|(id, status)| (id, Status::as_str(status)));
        by_id.collect::<BTreeMap<String, &'static str>>()
    };
    Ok(json_response(StatusCode::OK, &state.state_machine.with_registry(overrides)))
}

/// `?behind=INDEX` selects readers that have not received that log index. `?name=NAME` selects readers that
/// request that application or VIP by name. `?callers_of=APP` selects readers that a drain of APP waits for.
pub(crate) async fn readers(
    State(state): State<Arc<AppState>>,
    query: Query,
) -> Result<HttpResponse, ApiError> {
    let (mut query, callers_of) = parse(&query.parameters()).map_err(ApiError::invalid)?;
    let peers = &state.peers;
    let cluster_readers = match callers_of {
        Some(app) => {
            let mut callers =
                state.state_machine.with_registry(|registry| DrainCallers::of_application(&app, registry));
            query.applications = vec![app.to_string()];
            callers.query(peers, &state.readers, query).await
        }
        None => peers.readers(&state.readers, query).await,
    };
    Ok(as_json(&reader_list(&cluster_readers, Instant::now())))
}

fn parse(parameters: &QueryParameters<'_>) -> Result<(ReaderQuery, Option<AppName>), String> {
    let (mut query, mut callers_of) = (ReaderQuery::default(), None);
    for (name, value) in parameters.pairs() {
        match name.as_str() {
            "behind" => {
                query.behind = Some(value.parse().map_err(|_| "behind must be a log index".to_owned())?)
            }
            "name" => query.name = value,
            "callers_of" => {
                callers_of =
                    Some(AppName::parse(&value).map_err(|error| format!("invalid callers_of: {error}"))?)
            }
            _ => return Err(format!("unknown parameter {name:?}; expected behind, callers_of or name")),
        }
    }
    Ok((query, callers_of))
}

fn reader_list(readers: &ClusterReaders, now: Instant) -> ReaderList {
    let unresponsive = readers.unresponsive.iter().map(|(id, max_interval)| UnresponsiveNode {
        node_id: *id,
        longest_interval_ms: max_interval.map(millis),
    });
    let restarted = readers.restarted.iter();
    ReaderList {
        readers: readers.behind.iter().map(|(node, reader)| describe_reader(*node, reader, now)).collect(),
        total: readers.total,
        unresponsive: unresponsive.collect(),
        restarted: restarted
            .map(|(id, left)| RestartedNode { node_id: *id, complete_in_ms: millis(*left) })
            .collect(),
    }
}

fn describe_reader(node: NodeId, reader: &ReaderInfo, now: Instant) -> Reader {
    let instances =
        reader.instances.iter().map(|key| InstanceRef { app: key.app.to_string(), id: key.id.to_string() });
    let (mut applications, mut vips) = (Vec::new(), Vec::new());
    for interest in &reader.interests {
        match interest {
            Interest::Everything => {}
            Interest::Applications(names) => applications.extend(names.split('+').map(str::to_owned)),
            Interest::Vip(name) => vips.push(name.to_string()),
        }
    }
    Reader {
        node_id: node,
        id: format!("{:x}", reader.reader.to_u64()),
        name: reader.name(),
        address: reader.address.to_string(),
        agent: reader.agent.clone(),
        instances: instances.collect(),
        reads_everything: reader.interests.contains(&Interest::Everything),
        applications,
        vips,
        interval_ms: reader.interval.map(millis),
        read_ms_ago: millis(now.duration_since(reader.last_read)),
        is_connected: reader.is_connected,
        index: reader.index,
    }
}

#[cfg(test)]
mod tests {

    use rs_registry_core::registry::{
        Change, ChangeCause, Instance, LaneName, Lease, Metadata, Origin, Registration,
    };
    use rs_registry_testkit::arbitrary::{key_of, plain_instance, plain_registration};

    use super::*;

    fn put(app: &str, id: &str, metadata: Metadata, registered_ms: i64) -> Change {
        let key = key_of(app, id);
        let instance = Instance { metadata, ..plain_instance(&key) }.into();
        let lease = Lease { registered_ms, ..Lease::default() };
        let registration = Arc::new(Registration { instance, lease, ..plain_registration(&key) });
        Change::Put { key, registration, previous: None, cause: ChangeCause::Registered(Origin::Client) }
    }

    #[test]
    fn lane_lists_applications_and_oldest_registration() {
        let lane_metadata = |lane: &str, app| LaneName::parse(lane).expect("valid lane name").metadata(app);
        let view = View::default().update(
            &[
                put("BOWLING-LANE-API", "1", Metadata::default(), 1),
                put("ORDERS", "1", Metadata::default(), 2),
                put("ORDERS-LANE-A", "x", lane_metadata("a", "orders"), 9),
                put("ORDERS-LANE-A", "y", lane_metadata("a", "orders"), 7),
                put("PAY-LANE-A", "x", lane_metadata("a", "pay"), 8),
            ],
            1,
        );
        let application = |name: &str, instances| LaneApplicationSummary {
            name: name.to_owned(),
            registered_as: format!("{name}-LANE-A"),
            instances,
            up: instances,
        };
        let applications = vec![application("ORDERS", 2), application("PAY", 1)];
        assert_eq!(lane_summaries(&view), [LaneSummary { name: "a".to_owned(), since_ms: 7, applications }]);
    }

    #[test]
    fn invalid_parameters_produce_helpful_errors() {
        let parse = |query| parse(&QueryParameters::new(Some(query)));
        let expected = ReaderQuery { behind: Some(7), name: "ORDERS".to_owned(), ..ReaderQuery::default() };
        assert_eq!(parse("behind=7&name=ORDERS"), Ok((expected, None)));
        assert_eq!(parse(""), Ok((ReaderQuery::default(), None)));
        assert_eq!(parse("behind=x"), Err("behind must be a log index".to_owned()));
        assert_eq!(
            parse("app=A"),
            Err("unknown parameter \"app\"; expected behind, callers_of or name".to_owned())
        );
    }
}
