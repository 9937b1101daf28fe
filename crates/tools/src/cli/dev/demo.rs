//! The sample fleet of `dev --demo`. Its instances register, renew and fetch like real clients, but serve nothing.

use std::time::Duration;

use futures_util::future::join_all;
use hyper::header::{self, HeaderValue};
use hyper::{Method, StatusCode};
use rs_registry_support::http_client::{ClientRequest, HttpClient, ServerUrl};
use serde_json::json;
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
const ROUNDS_PER_REPLACEMENT: u32 = 10;
const ZONES: [&str; 3] = ["zone-a", "zone-b", "zone-c"];
/// For heartbeats and fetches.
const INTERVAL: Duration = Duration::from_secs(2);
const LEASE_SECS: u32 = 30;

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
        for round in 0.. {
            let replaced = if name == DEPLOYED_APPLICATION { round / ROUNDS_PER_REPLACEMENT } else { 0 };
            for number in replaced..replaced + count {
                let renewal = self.writer.request(Method::PUT, &path(number), None).await;
                if !renewal.is_ok_and(|response| response.status == StatusCode::NOT_FOUND) {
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
                    "status": "UP",
                    "dataCenterInfo": {"name": "MyOwn"},
                    "leaseInfo": {"renewalIntervalInSecs": INTERVAL.as_secs(), "durationInSecs": LEASE_SECS},
                    "metadata": {"zone": ZONES[number as usize % ZONES.len()], "version": format!("1.{}.0", index + number / count)},
                }});
                drop(
                    self.writer.request(Method::POST, &format!("/eureka/apps/{app}"), Some(&document)).await,
                );
            }
            if replaced > 0 && round % ROUNDS_PER_REPLACEMENT == 0 {
                drop(self.writer.request(Method::DELETE, &path(replaced - 1), None).await);
            }
            sleep(INTERVAL).await;
        }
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
