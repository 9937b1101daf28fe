//! A sample caller. Like Spring, it returns its cookie, applies deltas to its cache, and makes a full fetch if the
//! hash codes then differ. A drain waits for that fetch.

use std::collections::BTreeMap;

use hyper::Method;
use hyper::header::{self, HeaderValue};
use rs_registry_support::http_client::{ClientRequest, ServerUrl};
use serde::Deserialize;
use tokio::time::sleep;

use super::INTERVAL;
use super::client::StickyClient;

pub(super) struct SampleCaller {
    client: StickyClient,
    agent: HeaderValue,
    cookie: Option<HeaderValue>,
    cache: RegistryCache,
}

impl SampleCaller {
    pub(super) fn new(name: &str, nodes: &[ServerUrl]) -> anyhow::Result<Self> {
        let agent = HeaderValue::try_from(format!("demo-{name}"))?;
        Ok(Self { client: StickyClient::new(nodes)?, agent, cookie: None, cache: RegistryCache::default() })
    }

    pub(super) async fn run(mut self) {
        loop {
            sleep(INTERVAL).await;
            self.refresh().await;
        }
    }

    async fn refresh(&mut self) {
        if !self.cache.statuses.is_empty() {
            let Some(delta) = self.fetch("/eureka/apps/delta").await else { return };
            self.cache.apply(delta.application);
            if self.cache.hash_code() == delta.hash_code {
                return;
            }
        }
        if let Some(registry) = self.fetch("/eureka/apps").await {
            self.cache.statuses.clear();
            self.cache.apply(registry.application);
        }
    }

    async fn fetch(&mut self, path: &str) -> Option<FetchedRegistry> {
        let sending = self.client.send(|node| {
            let request = ClientRequest::new(Method::GET, node, path)
                .header(header::ACCEPT, "application/json")
                .with_header(header::USER_AGENT, self.agent.clone());
            match &self.cookie {
                Some(cookie) => request.with_header(header::COOKIE, cookie.clone()),
                None => request,
            }
        });
        let response = sending.await?;
        let body: FetchResponse = serde_json::from_slice(&response.body).ok()?;
        if let Some(cookie) = response.headers.get(header::SET_COOKIE) {
            self.cookie = Some(cookie.clone());
        }
        Some(body.applications)
    }
}

#[derive(Deserialize)]
struct FetchResponse {
    applications: FetchedRegistry,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FetchedRegistry {
    #[serde(rename = "apps__hashcode")]
    hash_code: String,
    application: Vec<FetchedApplication>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FetchedApplication {
    instance: Vec<FetchedInstance>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct FetchedInstance {
    app: String,
    instance_id: Option<String>,
    host_name: Option<String>,
    status: String,
    action_type: Option<String>,
}

#[derive(Default)]
struct RegistryCache {
    /// By application and instance ID.
    statuses: BTreeMap<(String, String), String>,
}

impl RegistryCache {
    fn apply(&mut self, applications: Vec<FetchedApplication>) {
        for instance in applications.into_iter().flat_map(|application| application.instance) {
            let key = (instance.app, instance.instance_id.or(instance.host_name).unwrap_or_default());
            if instance.action_type.as_deref() == Some("DELETED") {
                self.statuses.remove(&key);
            } else {
                self.statuses.insert(key, instance.status);
            }
        }
    }

    fn hash_code(&self) -> String {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for status in self.statuses.values() {
            *counts.entry(status.as_str()).or_default() += 1;
        }
        counts.iter().map(|(status, count)| format!("{status}_{count}_")).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn hash_code_follows_the_deltas() {
        let mut cache = RegistryCache::default();
        for (id, status, action, expected) in [
            ("1", "UP", "ADDED", "UP_1_"),
            ("2", "UP", "ADDED", "UP_2_"),
            ("2", "DOWN", "MODIFIED", "DOWN_1_UP_1_"),
            ("1", "UP", "DELETED", "DOWN_1_"),
        ] {
            let instance = json!({"app": "A", "instanceId": id, "status": status, "actionType": action});
            cache.apply(serde_json::from_value(json!([{"instance": [instance]}])).unwrap());
            assert_eq!(cache.hash_code(), expected);
        }
    }
}
