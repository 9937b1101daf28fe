//! Reads and writes Secrets in the pod's own namespace, as its service account.

use std::collections::BTreeMap;
use std::env;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::{Method, StatusCode};
use rs_registry_support::http_client::{ClientRequest, HttpClient, ServerUrl};
use serde_json::{Value, json};

use crate::setup::files::read_text;

const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// A [`Metadata`] in JSON. It is not a flag, because the chart may run an older image, which would reject that.
const METADATA_VARIABLE: &str = "SECRET_METADATA";
const TIMEOUT: Duration = Duration::from_secs(30);
/// A Secret holds at most 1 MiB.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

#[derive(Clone, Default, serde::Deserialize)]
#[serde(default)]
struct Metadata {
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
}

impl Metadata {
    fn includes(&self, other: &Self) -> bool {
        other.labels.iter().all(|(key, value)| self.labels.get(key) == Some(value))
            && other.annotations.iter().all(|(key, value)| self.annotations.get(key) == Some(value))
    }
}

/// A Secret as it was read, and the changes to it. Not `Debug`, because it holds keys.
#[derive(Clone)]
pub(super) struct Secret {
    pub name: String,
    /// `None` if the Secret does not exist.
    resource_version: Option<String>,
    metadata: Metadata,
    stored: BTreeMap<String, String>,
    /// `None` removes the key.
    changes: BTreeMap<String, Option<String>>,
}

impl Secret {
    pub(super) fn absent(name: String) -> Self {
        Self {
            name,
            resource_version: None,
            metadata: Metadata::default(),
            stored: BTreeMap::new(),
            changes: BTreeMap::new(),
        }
    }

    fn parse(name: String, object: &Value) -> anyhow::Result<Self> {
        let version = object["metadata"]["resourceVersion"].as_str().context("it has no resourceVersion")?;
        let mut secret = Self { resource_version: Some(version.to_owned()), ..Self::absent(name) };
        secret.metadata = serde_json::from_value(object["metadata"].clone())?;
        for (key, encoded) in object["data"].as_object().into_iter().flatten() {
            let bytes = STANDARD.decode(encoded.as_str().unwrap_or_default())?;
            secret.stored.insert(key.clone(), String::from_utf8_lossy(&bytes).into_owned());
        }
        Ok(secret)
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        match self.changes.get(key) {
            Some(changed) => changed.as_deref(),
            None => self.stored.get(key).map(String::as_str),
        }
    }

    pub(super) fn set(&mut self, key: &str, value: String) {
        self.changes.insert(key.to_owned(), Some(value));
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.changes.insert(key.to_owned(), None);
    }

    pub(super) fn get_or_create(
        &mut self,
        key: &str,
        generate: impl FnOnce() -> anyhow::Result<String>,
    ) -> anyhow::Result<String> {
        if let Some(existing) = self.get(key) {
            return Ok(existing.to_owned());
        }
        let value = generate()?;
        self.set(key, value.clone());
        Ok(value)
    }

    pub(super) fn is_modified(&self) -> bool {
        !self.changes.is_empty()
    }

    /// The Secret as a later run would read it.
    #[cfg(test)]
    pub(super) fn stored(mut self) -> Self {
        for (key, change) in std::mem::take(&mut self.changes) {
            match change {
                Some(value) => self.stored.insert(key, value),
                None => self.stored.remove(&key),
            };
        }
        self
    }
}

pub(super) struct SecretsApi {
    client: HttpClient,
    /// The namespace's collection of Secrets.
    url: ServerUrl,
    /// Added to every Secret.
    metadata: Metadata,
}

impl SecretsApi {
    pub(super) fn in_cluster() -> anyhow::Result<Self> {
        let variable =
            |name| env::var(name).with_context(|| format!("cannot read {name}; run this in a pod"));
        let mut host = variable("KUBERNETES_SERVICE_HOST")?;
        if host.contains(':') {
            host = format!("[{host}]");
        }
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let dir = Path::new(SERVICE_ACCOUNT_DIR);
        let namespace = read_text(&dir.join("namespace"))?;
        let url: ServerUrl =
            format!("https://{host}:{port}/api/v1/namespaces/{}/secrets", namespace.trim()).parse()?;
        let metadata = env::var(METADATA_VARIABLE).unwrap_or_else(|_| "{}".to_owned());
        Ok(Self {
            metadata: serde_json::from_str(&metadata)
                .with_context(|| format!("invalid {METADATA_VARIABLE}"))?,
            client: HttpClient::new(Some(&dir.join("ca.crt")), TIMEOUT)?,
            url: url.with_token(read_text(&dir.join("token"))?.trim())?,
        })
    }

    pub(super) async fn get(&self, name: String) -> anyhow::Result<Secret> {
        let context = format!("cannot read the Secret {name}");
        let request = ClientRequest::new(Method::GET, &self.url, format!("/{name}"));
        match self.send(request).await.context(context.clone())? {
            Some(object) => Secret::parse(name, &object).context(context),
            None => Ok(Secret::absent(name)),
        }
    }

    /// Writes the Secrets that have changes or lack metadata, in this order, and returns their names.
    pub(super) async fn save(&self, secrets: [Secret; 2]) -> anyhow::Result<Vec<String>> {
        let mut written = Vec::new();
        for secret in secrets {
            let lacks_metadata =
                secret.resource_version.is_some() && !secret.metadata.includes(&self.metadata);
            if secret.is_modified() || lacks_metadata {
                self.put(&secret).await?;
                written.push(secret.name);
            }
        }
        Ok(written)
    }

    /// Fails if the Secret has changed since it was read, so that concurrent runs cannot replace each other's keys.
    async fn put(&self, secret: &Secret) -> anyhow::Result<()> {
        let context = || format!("cannot write the Secret {}", secret.name);
        let version = match &secret.resource_version {
            Some(version) => Some(version.clone()),
            None => self.create_empty(&secret.name).await.with_context(context)?.resource_version,
        };
        let data: BTreeMap<&String, Option<String>> = secret
            .changes
            .iter()
            .map(|(key, value)| (key, value.as_ref().map(|text| STANDARD.encode(text))))
            .collect();
        let Metadata { labels, annotations } = &self.metadata;
        let metadata = json!({ "resourceVersion": version, "labels": labels, "annotations": annotations });
        let patch = json!({ "metadata": metadata, "data": data });
        self.patch(&secret.name, "application/merge-patch+json", &patch).await.with_context(context)?;
        Ok(())
    }

    /// Uses server-side apply, because RBAC can limit that to certain names, unlike a `POST`.
    async fn create_empty(&self, name: &str) -> anyhow::Result<Secret> {
        let Metadata { labels, annotations } = &self.metadata;
        let metadata = json!({ "name": name, "labels": labels, "annotations": annotations });
        let object = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata });
        let created = Secret::parse(
            name.to_owned(),
            &self.patch(name, "application/apply-patch+yaml", &object).await?,
        )?;
        ensure!(created.stored.is_empty(), "it was created concurrently; run this again");
        Ok(created)
    }

    async fn patch(&self, name: &str, content_type: &'static str, body: &Value) -> anyhow::Result<Value> {
        let request =
            ClientRequest::new(Method::PATCH, &self.url, format!("/{name}?fieldManager=rs-registry"));
        let response = self.send(request.body(content_type, body.to_string())).await?;
        response.context("it was deleted concurrently; run this again")
    }

    /// `None` if the Secret does not exist.
    async fn send(&self, request: ClientRequest<'_>) -> anyhow::Result<Option<Value>> {
        let response = self.client.send(request, TIMEOUT, MAX_RESPONSE_BYTES).await;
        let response =
            response.context("check that network policies let this pod reach the Kubernetes API")?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        if !response.status.is_success() {
            let message = body["message"].as_str().unwrap_or_default();
            bail!("the Kubernetes API responded with {}: {message}", response.status);
        }
        Ok(Some(body))
    }
}
