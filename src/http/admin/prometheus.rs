//! `GET /api/prometheus`: instances as targets for Prometheus `http_sd_configs`. The labels match those of
//! `eureka_sd_configs`, so existing relabeling rules keep working. Secrets are redacted.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use futures_util::{StreamExt, stream};
use rs_registry_api::instances::TargetGroup;
use rs_registry_core::eureka::element_name;
use rs_registry_core::registry::{
    AppName, DataCenter, Instance, InstanceId, InstanceKey, Metadata, Registration, scoped_ipv6,
};
use rs_registry_support::runtime::blocking;

use crate::changes::InstanceFilter;
use crate::http::admin::listings::scan;
use crate::http::error::{ApiError, HttpError};
use crate::http::extract::Query;
use crate::http::response::{HttpResponse, streaming, text};
use crate::http::state::AppState;
use crate::http::watch::watchers::candidates;
use crate::serving::ClientKind;
use crate::state_machine::StateMachine;

const LABEL_PREFIX: &str = "__meta_eureka_app_instance_";
const CHUNK_BYTES: usize = 128 * 1024;

pub(crate) async fn prometheus(
    State(state): State<Arc<AppState>>,
    query: Query,
) -> Result<HttpResponse, ApiError> {
    let mut filter = InstanceFilter::default();
    for (name, values) in query.parameters().pairs() {
        filter.add(&name, &values).map_err(|error| ApiError::InvalidFilter(error.to_string()))?;
    }
    if let Some(reason) = state.serving.current().rejection(ClientKind::NoFailover) {
        // Prometheus keeps its targets on an error, but would accept an empty or stale list.
        return Err(HttpError::NotServing(reason).into());
    }
    let encoder = TargetEncoder { machine: state.state_machine.clone(), filter, last: None };
    let (first, rest) = scan(&state, move || encoder.next_chunk()).await?;
    if rest.is_none() {
        return Ok(text(StatusCode::OK, "application/json", first));
    }
    let rest = stream::try_unfold(rest, move |encoder| continue_listing(state.clone(), encoder));
    Ok(streaming("application/json", Body::from_stream(stream::iter([Ok(first)]).chain(rest))))
}

/// Holds a permit only while it encodes, so that a slow client does not block other listings.
async fn continue_listing(
    state: Arc<AppState>,
    encoder: Option<TargetEncoder>,
) -> io::Result<Option<(Vec<u8>, Option<TargetEncoder>)>> {
    let Some(encoder) = encoder else { return Ok(None) };
    let _permit = state.operators.listings.acquire().await.map_err(io::Error::other)?;
    blocking(move || encoder.next_chunk()).await.map(Some)
}

/// Encodes the JSON array in chunks, because all of it would take more memory than the registry.
struct TargetEncoder {
    /// Each chunk uses the latest view, so that a slow client does not retain an old one.
    machine: StateMachine,
    filter: InstanceFilter,
    /// The last instance of the previous chunk.
    last: Option<InstanceKey>,
}

impl TargetEncoder {
    /// Also returns the encoder of the remaining chunks, if there are any.
    fn next_chunk(mut self) -> (Vec<u8>, Option<Self>) {
        let view = self.machine.view();
        let after = self.last.take();
        let mut is_first = after.is_none();
        let mut chunk = if is_first { b"[".to_vec() } else { Vec::new() };
        for (app, id, instance) in candidates(&view, &self.filter, after.as_ref()) {
            if !self.filter.matches(app, instance.registration()) {
                continue;
            }
            if !std::mem::take(&mut is_first) {
                chunk.push(b',');
            }
            serde_json::to_writer(&mut chunk, &group(app, id, instance.registration()))
                .expect("serializing strings to a Vec cannot fail");
            if chunk.len() >= CHUNK_BYTES {
                self.last = Some(InstanceKey::new(app.clone(), id.clone()));
                break;
            }
        }
        if self.last.is_some() {
            return (chunk, Some(self));
        }
        chunk.push(b']');
        (chunk, None)
    }
}

fn group(app: &AppName, id: &InstanceId, registration: &Registration) -> TargetGroup {
    let instance = registration.instance.decode().redacted();
    let mut labels = BTreeMap::from([
        ("instance".to_owned(), id.to_string()),
        ("__meta_eureka_app_name".to_owned(), app.to_string()),
    ]);
    let endpoint = registration.instance.summary().endpoint();
    if endpoint.is_secure {
        labels.insert("__scheme__".to_owned(), "https".to_owned());
    }
    // Like `eureka_sd_configs`, include instances that have no enabled port.
    let port = endpoint.port.map_or(instance.port.number, i32::from);
    let target = address(&instance.host_name, port);
    add_fields(&mut labels, id, registration, &instance);
    if let DataCenter::Amazon(metadata) = &instance.data_center {
        add_metadata(&mut labels, "datacenterinfo_metadata", metadata);
    }
    add_metadata(&mut labels, "metadata", &instance.metadata);
    TargetGroup { targets: [target], labels }
}

fn add_fields(
    labels: &mut BTreeMap<String, String>,
    id: &InstanceId,
    registration: &Registration,
    instance: &Instance,
) {
    let text = |text: &Option<Box<str>>| text.as_deref().unwrap_or_default().to_owned();
    let data_center = match &instance.data_center {
        DataCenter::MyOwn => "MyOwn",
        DataCenter::Netflix => "Netflix",
        DataCenter::Amazon(_) => "Amazon",
    };
    let fields = [
        ("hostname", instance.host_name.to_string()),
        ("homepage_url", text(&instance.home_page_url)),
        ("statuspage_url", text(&instance.status_page_url)),
        ("healthcheck_url", text(&instance.health_check_url)),
        ("ip_addr", instance.ip_addr.to_string()),
        ("vip_address", text(&instance.vip_address)),
        ("secure_vip_address", text(&instance.secure_vip_address)),
        ("status", registration.served_status().to_string()),
        ("country_id", instance.country_id.to_string()),
        ("id", id.to_string()),
        ("port", instance.port.number.to_string()),
        ("port_enabled", instance.port.enabled.to_string()),
        ("secure_port", instance.secure_port.number.to_string()),
        ("secure_port_enabled", instance.secure_port.enabled.to_string()),
        ("datacenterinfo_name", data_center.to_owned()),
    ];
    labels.extend(fields.map(|(name, value)| (format!("{LABEL_PREFIX}{name}"), value)));
}

/// Label names match `eureka_sd_configs`, which reads XML, where `_` is escaped as `__` and `:` as `_.003a`.
/// Characters that are invalid in a label name then become `_`.
fn add_metadata(labels: &mut BTreeMap<String, String>, prefix: &str, metadata: &Metadata) {
    for (name, value) in metadata.iter() {
        let name = element_name(name).replace(|character: char| !character.is_ascii_alphanumeric(), "_");
        labels.insert(format!("{LABEL_PREFIX}{prefix}_{name}"), value.to_owned());
    }
}

fn address(host: &str, port: i32) -> String {
    // Like Prometheus, put IPv6 addresses in brackets.
    if let Some(address) = scoped_ipv6(host) {
        format!("[{address}]:{port}")
    } else if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::Port;
    use rs_registry_testkit::arbitrary::{key_of, plain_instance, plain_registration};

    use super::*;

    #[test]
    fn metadata_becomes_labels_and_secure_port_is_the_fallback() {
        let key = key_of("ORDERS", "orders-1");
        let mut instance = plain_instance(&key);
        instance.metadata = Metadata::from_pairs([("prometheus.port", "9090"), ("zone", "a")]);
        instance.port = Port { number: 80, enabled: false };
        instance.secure_port = Port { number: 8443, enabled: true };
        instance.host_name = "fd00::1".into();
        let registration = Registration { instance: instance.into(), ..plain_registration(&key) };
        let TargetGroup { targets, labels } = group(&key.app, &key.id, &registration);
        assert_eq!(targets, ["[fd00::1]:8443"]);
        let label = |name: &str| labels.get(name).map(String::as_str);
        assert_eq!(label("__scheme__"), Some("https"));
        assert_eq!(label("__meta_eureka_app_name"), Some("ORDERS"));
        assert_eq!(label("__meta_eureka_app_instance_metadata_prometheus_port"), Some("9090"));
        assert_eq!(label("__meta_eureka_app_instance_status"), Some("UP"));
    }

    #[test]
    fn target_omits_ipv6_zone() {
        assert_eq!(address("2001:db8::7%eth0", 80), "[2001:db8::7]:80");
    }
}
