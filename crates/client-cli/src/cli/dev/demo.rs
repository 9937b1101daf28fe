//! The sample fleet of `dev --demo`. Its instances register, renew and fetch like real clients, but serve nothing.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use hyper::header::{self, HeaderValue};
use hyper::{Method, StatusCode};
use rs_registry_support::http_client::{ClientRequest, HttpClient, ServerUrl};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::NodePlan;
use crate::cli::admin_client::{AdminClient, MAX_RESPONSE_BYTES};
use crate::cli::instances::instance_path;
use crate::cli::nodes::{Credentials, TlsArgs};

/// Names and instance counts.
const APPLICATIONS: [(&str, u32); 6] =
    [("gateway", 3), ("orders", 6), ("catalog", 6), ("payments", 3), ("search", 9), ("shipping", 3)];
/// Its instances are replaced one at a time, each with the next version.
const DEPLOYED_APPLICATION: &str = "catalog";
const FIRST_DEPLOYMENT_ROUND: u32 = 4;
const ROUNDS_PER_REPLACEMENT: u32 = 5;
/// The part of a replacement in which the new instance is `STARTING`.
const STARTUP_ROUNDS: u32 = 2;
/// Its first instance reports `DOWN` for a while.
const FAILING_APPLICATION: &str = "payments";
const FAILURE_ROUNDS: Range<u32> = 33..48;
/// The deployment and the failure repeat every ten minutes. Much more often, and the history would collapse their events.
const ROUNDS_PER_CYCLE: u32 = 300;
const ZONES: [&str; 3] = ["zone-a", "zone-b", "zone-c"];
/// The length of a round of heartbeats and fetches.
const INTERVAL: Duration = Duration::from_secs(2);
const LEASE_SECS: u32 = 30;

/// The end of the startup banner.
pub(super) fn suggestions(node: &NodePlan) -> String {
    let url = format!("http://{}", node.local_http_addr());
    format!(
        "# drain a sample instance\n\
         rs-registry drain DEMO-ORDERS orders-1 --settle 1s --urls {url}\n\n\
         In the next two minutes, DEMO-CATALOG is deployed, and an instance of DEMO-PAYMENTS fails and recovers.\n\n\
         Dashboard: {url}/"
    )
}

/// The status of each instance that should be registered in this round, by its number.
fn desired_instances(name: &str, count: u32, round: u32) -> BTreeMap<u32, &'static str> {
    let mut replaced = 0;
    let mut replacement = None;
    if name == DEPLOYED_APPLICATION
        && let Some(elapsed) = round.checked_sub(FIRST_DEPLOYMENT_ROUND)
    {
        let step = elapsed % ROUNDS_PER_CYCLE / ROUNDS_PER_REPLACEMENT;
        replaced = elapsed / ROUNDS_PER_CYCLE * count + step.min(count);
        let status = if elapsed % ROUNDS_PER_REPLACEMENT < STARTUP_ROUNDS { "STARTING" } else { "UP" };
        replacement = (step < count).then_some((replaced + count, status));
    }
    let mut instances: BTreeMap<_, _> = (replaced..replaced + count).map(|number| (number, "UP")).collect();
    instances.extend(replacement);
    if name == FAILING_APPLICATION && FAILURE_ROUNDS.contains(&(round % ROUNDS_PER_CYCLE)) {
        instances.insert(0, "DOWN");
    }
    instances
}

pub(super) struct DemoFleet {
    writer: AdminClient,
    reader: HttpClient,
}

impl DemoFleet {
    pub(super) fn new(plans: &[NodePlan]) -> anyhow::Result<Self> {
        let urls = plans.iter().map(|plan| format!("http://{}", plan.local_http_addr()).parse::<ServerUrl>());
        let writer =
            AdminClient::new(urls.collect::<Result<_, _>>()?, &TlsArgs::default(), &Credentials::default())?;
        Ok(Self { writer, reader: HttpClient::new(None, INTERVAL)? })
    }

    /// Runs until dropped. Like real clients, it ignores failures and tries again in the next round.
    pub(super) async fn run(self) {
        let applications =
            (0..).zip(APPLICATIONS).map(|(index, (name, count))| self.run_application(index, name, count));
        let callers = APPLICATIONS.map(|(name, _)| self.run_caller(name));
        tokio::join!(join_all(applications), join_all(callers));
    }

    async fn run_application(&self, index: u32, name: &str, count: u32) {
        let app = format!("DEMO-{}", name.to_uppercase());
        let path = |number: u32| instance_path(&app, &format!("{name}-{}", number + 1));
        let mut registered = BTreeMap::new();
        let mut round = 0;
        loop {
            let desired = desired_instances(name, count, round);
            for (&number, &status) in &desired {
                if registered.get(&number) == Some(&status)
                    && self.send(Method::PUT, &path(number), None).await != Some(StatusCode::NOT_FOUND)
                {
                    continue;
                }
                // This range is reserved for documentation.
                let ip = format!("192.0.2.{}", 20 * index + number % 20 + 1);
                let document = json!({"instance": {
                    "app": app,
                    "instanceId": format!("{name}-{}", number + 1),
                    "hostName": ip,
                    "ipAddr": ip,
                    "port": {"$": 8080, "@enabled": "true"},
                    "vipAddress": app.to_lowercase(),
                    "status": status,
                    "dataCenterInfo": {"name": "MyOwn"},
                    "leaseInfo": {"renewalIntervalInSecs": INTERVAL.as_secs(), "durationInSecs": LEASE_SECS},
                    "metadata": {"zone": ZONES[number as usize % ZONES.len()], "version": format!("1.{}.0", index + number / count)},
                }});
                let response = self.send(Method::POST, &format!("/eureka/apps/{app}"), Some(&document)).await;
                if response == Some(StatusCode::NO_CONTENT) {
                    registered.insert(number, status);
                }
            }
            if let Some(number) = registered.keys().copied().find(|number| !desired.contains_key(number)) {
                let response = self.send(Method::DELETE, &path(number), None).await;
                if matches!(response, Some(StatusCode::OK | StatusCode::NOT_FOUND)) {
                    registered.remove(&number);
                }
            }
            // The script waits while the cluster starts or elects a leader.
            if registered == desired {
                round += 1;
            }
            sleep(INTERVAL).await;
        }
    }

    async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Option<StatusCode> {
        self.writer.request(method, path, body).await.ok().map(|response| response.status)
    }

    /// Returns its cookie, so that a drain waits for it.
    async fn run_caller(&self, name: &str) {
        let Ok(agent) = HeaderValue::try_from(format!("demo-{name}")) else { return };
        let mut cookie: Option<HeaderValue> = None;
        for node in self.writer.nodes().iter().cycle() {
            loop {
                sleep(INTERVAL).await;
                let request = match cookie.clone() {
                    Some(cookie) => ClientRequest::new(Method::GET, node, "/eureka/apps/delta")
                        .with_header(header::COOKIE, cookie),
                    None => ClientRequest::new(Method::GET, node, "/eureka/apps"),
                };
                let request = request.with_header(header::USER_AGENT, agent.clone());
                let Ok(response) = self.reader.send(request, INTERVAL, MAX_RESPONSE_BYTES).await else {
                    break;
                };
                cookie = response.headers.get(header::SET_COOKIE).cloned().or(cookie);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deployment_and_a_failure_end_within_two_minutes() {
        // Leaves 20 s for the startup and the requests.
        let last_round = u32::try_from(100 / INTERVAL.as_secs()).unwrap();
        let deployed = desired_instances(DEPLOYED_APPLICATION, 6, last_round);
        assert_eq!(deployed, (6..12).map(|number| (number, "UP")).collect());
        let mut statuses: Vec<_> =
            (0..=last_round).map(|round| desired_instances(FAILING_APPLICATION, 3, round)[&0]).collect();
        statuses.dedup();
        assert_eq!(statuses, ["UP", "DOWN", "UP"]);
    }
}
