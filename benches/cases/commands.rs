//! Converts requests to commands and commands to batches.

use std::hint::black_box;

use axum::http::Method;
use rs_registry::http::{EurekaAction, LeadsTo, Parameters, Target};
use rs_registry_core::cluster::StorageFormat;
use rs_registry_core::command::Command;
use rs_registry_core::encoding::{EncodedBatch, EncodedCommands};
use rs_registry_core::eureka::{Accepted, RequestFormat, decode_document, response_format};
use rs_registry_core::registry::{AppName, InstanceId, Key, Origin};

use super::service::{DIRTY_MS, Service};

/// Decodes and validates a registration body, as the handler does.
pub fn register(format: RequestFormat, body: &[u8], app: &str) -> Accepted {
    decode_document(format, body).unwrap().into_registration(app).unwrap()
}

/// Converts a renewal's path and query to an encoded command, as the handler does.
pub fn command_of_renewal((path, query): &(String, String)) -> EncodedCommands {
    let target = Target::new(&Method::PUT, path);
    assert_eq!(target.leads_to, LeadsTo::Eureka(EurekaAction::Renew), "{path}");
    let [app, id] = target.names(path).unwrap();
    black_box(response_format(Some("application/json, application/*+json"), None).unwrap());
    let key = Key::new(AppName::parse(&app).unwrap(), InstanceId::parse(&id).unwrap());
    let last_dirty_ms = Parameters::new(Some(query)).last_dirty_ms().unwrap();
    EncodedCommands::one(&Command::Renew {
        key,
        last_dirty_ms,
        overridden: None,
        reported: None,
        origin: Origin::Client,
    })
}

pub fn renewal(service: Service) -> Command {
    let last_dirty_ms = Some(DIRTY_MS);
    Command::Renew {
        key: service.key(),
        last_dirty_ms,
        overridden: None,
        reported: None,
        origin: Origin::Client,
    }
}

pub fn registration(service: Service) -> Command {
    let instance = register(RequestFormat::Json, service.json().as_bytes(), &service.app()).instance;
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
    commands.into_iter().for_each(|command| encoded.join(&EncodedCommands::one(&command)));
    encoded.stamped(now_ms, StorageFormat::FIRST)
}
