//! Validates one response from each server first, so the benchmark never measures errors or empty documents.

use std::collections::HashMap;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use flate2::read::GzDecoder;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::connection::{BenchConnection, RawRequest, RequestFailure, ResponseSummary};
use super::fleet::Fleet;
use super::plan::{Resource, Workload};
use super::{BenchError, connection};

/// Netflix Eureka can take 30 s to serve a new registration, and its peers slightly longer.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(75);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum body size after decompression.
const MAX_DECOMPRESSED_BYTES: u64 = 2 * 1024 * 1024 * 1024;

/// Waits until every server returns the instances that the workload reads.
pub(crate) async fn verify_responses(fleet: &Fleet, workload: Workload) -> Result<(), BenchError> {
    for target in fleet.targets() {
        let documents = &fleet.documents;
        let last = fleet.instances.saturating_sub(1);
        let (request, expected): (RawRequest, BodyValidator<'_>) = match workload {
            Workload::Register | Workload::Renew | Workload::Visible => return Ok(()),
            Workload::Fetch { resource: Resource::Apps, gzip } => {
                (connection::read_all(target, gzip), Box::new(|response| apps(response, fleet)))
            }
            Workload::Fetch { resource: Resource::App, gzip } => (
                connection::read_app(target, documents, last, gzip),
                Box::new(|response| check_app_response(response, fleet, last)),
            ),
            Workload::Fetch { resource: Resource::Instance, gzip } => (
                connection::read_instance(target, documents, last, gzip),
                Box::new(|response| instance(response, &documents.id(last))),
            ),
            Workload::Delta { gzip } => (connection::delta(target, gzip), Box::new(delta)),
            Workload::Paced { .. } | Workload::Clients(_) => {
                (connection::delta(target, true), Box::new(delta))
            }
        };
        poll_until_valid(fleet, BenchConnection::new(Arc::clone(target)), &request, &expected).await?;
    }
    Ok(())
}

/// Validates a response body. On failure, the error describes the mismatch.
type BodyValidator<'a> = Box<dyn Fn(&Value) -> Result<(), String> + Send + Sync + 'a>;

async fn poll_until_valid(
    fleet: &Fleet,
    mut connection: BenchConnection,
    request: &RawRequest,
    expected: &BodyValidator<'_>,
) -> Result<(), BenchError> {
    let started = Instant::now();
    loop {
        let url = connection.target().url();
        let reason = match connection.read(request).await {
            Ok((ResponseSummary { status: 403, .. }, _)) => return Err(BenchError::Forbidden { url }),
            // The instance may not be replicated yet.
            Ok((ResponseSummary { status: 404, .. }, _)) => RequestFailure::Status(404).to_string(),
            Ok((response, body)) => match response.error_for_status() {
                Ok(response) => match document(response, &body).and_then(|document| expected(&document)) {
                    Ok(()) => return Ok(()),
                    Err(reason) => reason,
                },
                Err(failure) => return Err(BenchError::Read { url, failure }),
            },
            Err(failure) => return Err(BenchError::Read { url, failure }),
        };
        if started.elapsed() > VISIBILITY_TIMEOUT || fleet.stop_flag.is_set() {
            return Err(BenchError::InstancesNotVisible {
                url,
                waited_secs: started.elapsed().as_secs(),
                reason,
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn document(response: ResponseSummary, body: &[u8]) -> Result<Value, String> {
    let mut plain = Vec::new();
    let bytes = if response.gzip {
        let read = GzDecoder::new(body).take(MAX_DECOMPRESSED_BYTES).read_to_end(&mut plain);
        read.map_err(|error| format!("the body is not gzip: {error}"))?;
        plain.as_slice()
    } else {
        body
    };
    serde_json::from_slice(bytes).map_err(|error| format!("the body is not JSON: {error}"))
}

fn apps(document: &Value, fleet: &Fleet) -> Result<(), String> {
    let documents = &fleet.documents;
    let found: HashMap<&str, usize> = list(&document["applications"]["application"])
        .iter()
        .filter_map(|app| Some((app["name"].as_str()?, list(&app["instance"]).len())))
        .collect();
    for first in (0..documents.apps(fleet.instances)).map(|app| documents.first_instance_of(app)) {
        let (name, expected) = (documents.app(first), documents.app_size(first, fleet.instances));
        check_app_size(&name, found.get(name.as_str()).copied().unwrap_or(0), expected)?;
    }
    Ok(())
}

fn check_app_response(document: &Value, fleet: &Fleet, number: usize) -> Result<(), String> {
    let expected = fleet.documents.app_size(number, fleet.instances);
    check_app_size(&fleet.documents.app(number), list(&document["application"]["instance"]).len(), expected)
}

/// Extra instances are accepted because an earlier run may have left them behind.
fn check_app_size(app: &str, found: usize, expected: usize) -> Result<(), String> {
    if found >= expected {
        Ok(())
    } else {
        Err(format!("{app} has {found} instances, but {expected} were registered"))
    }
}

fn instance(document: &Value, id: &str) -> Result<(), String> {
    let found = &document["instance"]["instanceId"];
    if found == id { Ok(()) } else { Err(format!("got instance {found}, expected {id}")) }
}

fn delta(document: &Value) -> Result<(), String> {
    match &document["applications"]["apps__hashcode"] {
        Value::String(_) => Ok(()),
        _ => Err("the delta has no apps__hashcode".to_owned()),
    }
}

/// Some servers encode a single-element list as the bare element.
fn list(value: &Value) -> &[Value] {
    match value {
        Value::Array(values) => values,
        Value::Null => &[],
        one => std::slice::from_ref(one),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use serde_json::json;

    use super::*;

    #[test]
    fn gzip_body_is_decompressed() {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(b"{\"instance\":{\"instanceId\":\"i-1\"}}").expect("to write");
        let body = encoder.finish().expect("gzip");
        let response = ResponseSummary { status: 200, gzip: true, body_bytes: body.len() as u64 };
        let unpacked = document(response, &body).expect("JSON");
        assert_eq!(instance(&unpacked, "i-1"), Ok(()));
        assert!(instance(&unpacked, "i-2").is_err());
        assert!(document(ResponseSummary { gzip: false, ..response }, &body).is_err());
    }

    #[test]
    fn bare_element_is_treated_as_a_list() {
        assert_eq!(list(&json!([1, 2])).len(), 2);
        assert_eq!(list(&json!({"name": "A"})).len(), 1);
        assert!(list(&Value::Null).is_empty());
    }

    #[test]
    fn delta_requires_a_hash_code() {
        assert_eq!(delta(&json!({"applications": {"apps__hashcode": "", "application": []}})), Ok(()));
        assert!(delta(&json!({"error": 1})).is_err());
    }
}
