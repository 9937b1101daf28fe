//! Judges faults by what [Spring clients](super::spring_client) experience, with two invariants:
//!
//! - Two consecutive polls of a node that is up to date make a caller's cache equal to the registry. After the faults
//!   end, that bounds its staleness by its backoff and two intervals. If the node serves provisional changes, the cache
//!   equals its full page instead. Half of the callers keep a cookie for each node, as Netflix's client does. A node
//!   can only tell that one has been away if it had polled regularly before.
//! - Within the hold limit, a registry fault never leaves a live application without a listed instance.
//!
//! The instances are in a lane, so that self-preservation never holds them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::{HeaderValue, Method, header};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_core::registry::{AppName, Registry};
use rs_registry_support::runtime::lock;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::time::sleep;

use super::client::ClientContext;
use super::fleet::LAPTOP_LANE;
use super::host::SimHost;
use super::invariants::InvariantChecker;
use super::network::NodeId;
use super::spring_client::{CallError, INTERVAL, SpringTransport};

/// Each is the only instance of its application.
const SERVICES: usize = 8;
const CALLERS: usize = 8;
const LEASE_SECS: u64 = 3 * INTERVAL.as_secs();
/// The application that the callers read. Its only instance is replaced repeatedly, which preserves the hash code.
const CALLEE: &str = "CALLEE";
const REPLACEMENT_INTERVAL_MS: Range<u64> = 10_000..25_000;
/// A caller misses deltas if log time jumps forward while it is paused or cut off.
const CALLER_GAP_MS: Range<u64> = 2000..12_000;
const POLLS_TO_CONVERGE: usize = 2;
/// The polls from which a node learns a caller's interval, and how far apart they may be.
const REGULAR_POLLS: usize = 4;
const MAX_REGULAR_GAP_MS: u64 = 2100;

#[derive(Clone, Default)]
struct CallerCache {
    instances: BTreeSet<String>,
    /// What each poll read since the last failure or loss of the cookie.
    polls: Vec<PageVersion>,
}

/// The visits of a caller that keeps a cookie for each node.
#[derive(Default)]
struct Visits {
    /// The node and the time of the last successful poll.
    last: Option<(NodeId, u64)>,
    /// By node, how many regular polls its last visit ended with.
    regular_polls: BTreeMap<NodeId, usize>,
    /// Whether it has returned to a node that cannot know of its absence, and has not made a full fetch since.
    is_unverifiable: bool,
}

impl Visits {
    fn record(&mut self, node: NodeId, now_ms: u64, was_full_fetch: bool) {
        let previous = self.last.replace((node, now_ms));
        let has_returned = previous.is_some_and(|(previous, _)| previous != node);
        let is_regular = previous
            .is_some_and(|(previous, at_ms)| previous == node && now_ms - at_ms <= MAX_REGULAR_GAP_MS);
        self.is_unverifiable |=
            has_returned && self.regular_polls.get(&node).is_some_and(|polls| *polls < REGULAR_POLLS);
        self.is_unverifiable &= !was_full_fetch;
        let polls = self.regular_polls.entry(node).or_default();
        *polls = if is_regular { *polls + 1 } else { 1 };
    }
}

#[derive(Clone, PartialEq)]
enum PageVersion {
    /// The node's log index.
    Committed(u64),
    /// The ETag, which a delta lacks if it forces a full fetch.
    Provisional(Option<HeaderValue>),
}

#[derive(Default)]
struct ModelState {
    /// The highest log index that a node has been seen to apply.
    index: u64,
    callee_instances: BTreeSet<String>,
    callee_changed_at: u64,
    caches: BTreeMap<usize, CallerCache>,
    /// By application, when its last acknowledged heartbeat was sent.
    heartbeats_ms: BTreeMap<AppName, u64>,
    listed: BTreeSet<AppName>,
}

#[derive(Clone)]
pub struct CallerModel {
    max_hold_ms: u64,
    state: Arc<Mutex<ModelState>>,
}

impl CallerModel {
    /// Starts the clients. `max_hold_ms` is 0 if holds are disabled.
    pub fn spawn(runtime: &Runtime, context: &ClientContext, seed: u64, max_hold_ms: u64) -> Self {
        let model = Self { max_hold_ms, state: Arc::default() };
        let mut rng = StdRng::seed_from_u64(seed);
        for number in 0..SERVICES {
            let transport = SpringTransport::new(context, rng.random());
            runtime.spawn(model.clone().run_service(number, transport, INTERVAL.mul_f64(rng.random())));
        }
        for number in 0..CALLERS {
            let mut transport = SpringTransport::new(context, rng.random());
            if number >= CALLERS / 2 {
                transport = transport.with_cookie_jars();
            }
            runtime.spawn(model.clone().run_caller(
                number,
                transport,
                StdRng::seed_from_u64(rng.random()),
                context.checker.clone(),
            ));
        }
        runtime.spawn(replace_callee(SpringTransport::new(context, rng.random()), rng));
        model
    }

    pub fn check(&self, now_ms: u64, hosts: &[SimHost], checker: &InvariantChecker) {
        let mut state = lock(&self.state);
        let newest = hosts.iter().filter_map(SimHost::machine).max_by_key(|machine| machine.last_applied());
        let Some(newest) = newest.filter(|machine| machine.last_applied() > state.index) else { return };
        state.index = newest.last_applied();
        newest.with_registry(|registry| {
            state.check_caches(registry, checker);
            state.check_services(now_ms, self.max_hold_ms, registry, checker);
        });
    }

    async fn run_service(self, number: usize, mut transport: SpringTransport, start_delay: Duration) {
        let app = format!("SPRING-{number}");
        sleep(start_delay).await;
        loop {
            let sent_ms = transport.now_ms();
            let result = heartbeat(&mut transport, &app).await;
            if result.is_ok() {
                lock(&self.state).heartbeats_ms.insert(registered_name(&app), sent_ms);
            }
            transport.wait_after(result).await;
        }
    }

    async fn run_caller(
        self,
        number: usize,
        mut transport: SpringTransport,
        mut rng: StdRng,
        checker: InvariantChecker,
    ) {
        let mut cache = CallerCache::default();
        let mut visits = Visits::default();
        loop {
            let generation = transport.generation;
            let result = poll(&mut transport, &mut cache.instances).await;
            if result.is_err() || transport.generation != generation {
                cache.polls.clear();
            }
            if let Ok((version, was_full_fetch)) = &result {
                if transport.has_cookie_jars()
                    && let Some(node) = transport.current_node()
                {
                    visits.record(node, transport.now_ms(), *was_full_fetch);
                }
                cache.polls.push(version.clone());
            }
            if visits.is_unverifiable {
                cache.polls.clear();
            }
            lock(&self.state).caches.insert(number, cache.clone());
            check_provisional_cache(&transport, &cache, &checker).await;
            transport.wait_after(result.map(drop)).await;
            if transport.has_cookie_jars() {
                if rng.random_bool(0.15) {
                    transport.disconnect();
                }
            } else if rng.random_bool(0.2) {
                sleep(Duration::from_millis(rng.random_range(CALLER_GAP_MS))).await;
                if rng.random() {
                    transport.disconnect();
                }
            }
        }
    }
}

impl ModelState {
    fn check_caches(&mut self, registry: &Registry, checker: &InvariantChecker) {
        let registered: BTreeSet<String> =
            registry.instances_of(&registered_name(CALLEE)).map(|(id, _)| id.to_string()).collect();
        if registered != self.callee_instances {
            self.callee_instances.clone_from(&registered);
            self.callee_changed_at = self.index;
        }
        let unchanged = self.callee_changed_at..=self.index;
        for (number, CallerCache { instances, polls }) in &self.caches {
            let polls = polls
                .iter()
                .rev()
                .take_while(|poll| matches!(poll, PageVersion::Committed(index) if unchanged.contains(index)))
                .count();
            if polls >= POLLS_TO_CONVERGE && *instances != registered {
                checker.record_violation(format!(
                    "caller {number} has a stale cache: {instances:?}, not {registered:?}"
                ));
            }
        }
    }

    fn check_services(
        &mut self,
        now_ms: u64,
        max_hold_ms: u64,
        registry: &Registry,
        checker: &InvariantChecker,
    ) {
        for (app, heartbeat_ms) in &self.heartbeats_ms {
            if registry.instances_of(app).next().is_some() {
                self.listed.insert(app.clone());
            } else if self.listed.remove(app) && now_ms < heartbeat_ms + LEASE_SECS * 1000 + max_hold_ms {
                checker
                    .record_violation(format!("{app} has no listed instance; it renewed at {heartbeat_ms}"));
            }
        }
    }
}

fn registered_name(app: &str) -> AppName {
    AppName::parse(&format!("{app}-LANE-{LAPTOP_LANE}")).expect("a valid application name")
}

fn app_path(app: &str) -> String {
    format!("/eureka/lane-{LAPTOP_LANE}/apps/{app}")
}

async fn heartbeat(transport: &mut SpringTransport, app: &str) -> Result<(), CallError> {
    let id = app.to_lowercase();
    if transport.call(Method::PUT, &format!("{}/{id}", app_path(app)), None).await?.status == 404 {
        register(transport, app, &id, LEASE_SECS).await?;
    }
    Ok(())
}

async fn register(
    transport: &mut SpringTransport,
    app: &str,
    id: &str,
    lease_secs: u64,
) -> Result<(), CallError> {
    let document = json!({"instance": {
        "instanceId": id, "app": app, "hostName": id, "ipAddr": "127.0.0.1", "status": "UP",
        "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
        "leaseInfo": {"durationInSecs": lease_secs, "renewalIntervalInSecs": lease_secs / 3},
    }});
    transport.call(Method::POST, &app_path(app), Some(&document)).await.map(drop)
}

/// The leases outlast the run.
async fn replace_callee(mut transport: SpringTransport, mut rng: StdRng) {
    for version in 1..=u32::MAX {
        let id = format!("callee-{version}");
        let mut result = register(&mut transport, CALLEE, &id, 3600).await;
        // A deregistration is never repeated.
        let previous = format!("{}/callee-{}", app_path(CALLEE), version - 1);
        drop(transport.call(Method::DELETE, &previous, None).await);
        while result.is_err() {
            sleep(INTERVAL).await;
            result = register(&mut transport, CALLEE, &id, 3600).await;
        }
        sleep(Duration::from_millis(rng.random_range(REPLACEMENT_INTERVAL_MS))).await;
    }
}

async fn check_provisional_cache(
    transport: &SpringTransport,
    cache: &CallerCache,
    checker: &InvariantChecker,
) {
    let Some(cached @ PageVersion::Provisional(_)) = cache.polls.last() else { return };
    let Ok((full, version)) = fetch(&mut transport.for_current_node(), "apps").await else { return };
    let mut listed = BTreeSet::new();
    apply(&full, &mut listed);
    if cache.polls.len() >= POLLS_TO_CONVERGE && version == *cached && listed != cache.instances {
        checker.record_violation(format!(
            "a caller has the provisional cache {:?}, not {listed:?}",
            cache.instances
        ));
    }
}

/// `DiscoveryClient.fetchRegistry`. Also returns whether it made a full fetch.
async fn poll(
    transport: &mut SpringTransport,
    cache: &mut BTreeSet<String>,
) -> Result<(PageVersion, bool), CallError> {
    if !cache.is_empty() {
        let (delta, version) = fetch(transport, "apps/delta").await?;
        apply(&delta, cache);
        if delta["apps__hashcode"] == format!("UP_{}_", cache.len()) {
            return Ok((version, false));
        }
    }
    let (full, version) = fetch(transport, "apps").await?;
    cache.clear();
    apply(&full, cache);
    Ok((version, true))
}

/// The callers read one application, so that the churn of the others does not repair their caches.
async fn fetch(transport: &mut SpringTransport, page: &str) -> Result<(Value, PageVersion), CallError> {
    let path = format!("/eureka/lane-{LAPTOP_LANE}/only-{CALLEE}/{page}");
    let response = transport.call(Method::GET, &path, None).await?;
    let index = response.headers["x-registry-index"].to_str().expect("text").parse().expect("a log index");
    let mut body: Value = serde_json::from_slice(&response.body).expect("a JSON page");
    let version = if response.headers.contains_key("x-registry-provisional") {
        PageVersion::Provisional(response.headers.get(header::ETAG).cloned())
    } else {
        PageVersion::Committed(index)
    };
    Ok((body["applications"].take(), version))
}

fn apply(page: &Value, cache: &mut BTreeSet<String>) {
    let applications = page["application"].as_array().into_iter().flatten();
    for instance in applications.filter_map(|app| app["instance"].as_array()).flatten() {
        let id = instance["instanceId"].as_str().expect("an instance ID");
        if instance["actionType"] == "DELETED" {
            cache.remove(id);
        } else {
            cache.insert(id.to_owned());
        }
    }
}
