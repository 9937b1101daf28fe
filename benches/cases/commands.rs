//! Converts requests to commands and commands to batches.

use std::hint::black_box;

use axum::http::Method;
use rs_registry::http::{Destination, EurekaAction, QueryParameters, RouteMatch};
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::command::Command;
use rs_registry_core::encoding::{EncodedBatch, EncodedCommands};
use rs_registry_core::eureka::{RequestFormat, ValidatedInstance, decode_document, response_format};
use rs_registry_core::registry::{AppName, InstanceId, InstanceKey, Origin};

use super::service::{DIRTY_MS, SyntheticInstance};

/// Decodes and validates a registration body, as the handler does.
pub fn decode_registration(format: RequestFormat, body: &[u8], app: &str) -> ValidatedInstance {
    decode_document(format, body).unwrap().into_registration(app).unwrap()
}

/// Converts a renewal's path and query to an encoded command, as the handler does.
pub fn encode_renewal_request((path, query): &(String, String)) -> EncodedCommands {
    let target = RouteMatch::new(&Method::PUT, path);
    assert_eq!(target.destination, Destination::Eureka(EurekaAction::Renew), "{path}");
    let [app, id] = target.names(path).unwrap();
    black_box(response_format(Some("application/json, application/*+json"), None).unwrap());
    let key = InstanceKey::new(AppName::parse(&app).unwrap(), InstanceId::parse(&id).unwrap());
    let last_dirty_ms = QueryParameters::new(Some(query)).last_dirty_ms().unwrap();
    EncodedCommands::single(&Command::Renew {
        key,
        last_dirty_ms,
        overridden: None,
        reported: None,
        origin: Origin::Client,
    })
}

pub fn renewal(service: SyntheticInstance) -> Command {
    let last_dirty_ms = Some(DIRTY_MS);
    Command::Renew {
        key: service.key(),
        last_dirty_ms,
        overridden: None,
        reported: None,
        origin: Origin::Client,
    }
}

pub fn registration(service: SyntheticInstance) -> Command {
    let instance =
        decode_registration(RequestFormat::Json, service.json().as_bytes(), &service.app()).instance;
    Command::Register {
        key: service.key(),
        instance: instance.into(),
        last_dirty_ms: Some(DIRTY_MS),
        origin: Origin::Client,
    }
}

/// Encodes commands as a batch for the log.
pub fn batch(commands: impl IntoIterator<Item = Command>, now_ms: i64) -> EncodedBatch {
    let mut encoded = EncodedCommands::default();
    commands.into_iter().for_each(|command| encoded.append(&EncodedCommands::single(&command)));
    encoded.into_batch(now_ms, StorageFormat::FIRST)
}
