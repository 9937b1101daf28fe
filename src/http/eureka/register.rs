//! `POST apps/{app}`: registers or re-registers an instance.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use rs_registry_core::command::Command;
use rs_registry_core::eureka::{ValidatedInstance, WireFormat, charset, decode_document_with_charset};
use rs_registry_core::registry::{EncodedInstance, LaneName, MAX_INSTANCE_BYTES, Origin, parse_address};

use crate::auth::audit::Requester;
use crate::config::IpNetwork;
use crate::http::error::HttpError;
use crate::http::eureka::extract::PathNames;
use crate::http::eureka::rejection_log;
use crate::http::extract::Arrival;
use crate::http::state::AppState;
use crate::http::{request, request_body};
use crate::propose::WriteMode;

pub(crate) async fn register(
    State(state): State<Arc<AppState>>,
    State(arrival): State<Arc<Arrival>>,
    requester: Requester,
    path: PathNames,
    request: Request,
) -> Result<StatusCode, HttpError> {
    let (head, body) = request.into_parts();
    let headers = &head.headers;
    let format = negotiate(&requester, path.app(), headers)?;
    let app = &arrival.path.options.qualify_app(path.app());
    let lane = arrival.path.options.lane.as_ref();
    let registration = parse_registration(&state, app, lane, headers, format, body).await;
    let registration = registration.inspect_err(|error| rejection_log::log(&requester, app, "", error))?;
    state.misconfigurations.check(&registration);
    let origin = request::origin(headers);
    let is_first_request = head.extensions.get::<request::FirstRequest>().is_some();
    let is_start = origin == Origin::Client && is_first_request && !state.is_listed(&registration.key);
    let start = if is_start { Some(state.start_bursts.record_start()) } else { None };
    let mode = start.as_ref().map_or(WriteMode::Immediate, |start| start.mode);
    let instance = EncodedInstance::from(registration.instance);
    let client = &arrival.connection.client;
    let is_probed = origin == Origin::Client && lane.is_none() && client.heartbeats.is_some();
    let probed = is_probed.then(|| (registration.key.clone(), instance.probe_ip()));
    let command = Command::Register {
        key: registration.key,
        instance,
        last_dirty_ms: registration.last_dirty_ms.or_else(|| default_last_dirty_ms(&state, origin)),
        origin,
    };
    let result = state.write(&requester, command, mode).await;
    if let Err(HttpError::QuotaExceeded(error)) = &result {
        rejection_log::log(&requester, app, "", error);
    }
    result?;
    if let (Some(prober), Some((key, registered))) = (&state.leases.prober, probed) {
        prober.record_registration(&key, registered, client.direct_source(headers));
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Negotiates the response format for a request with a body. Like Eureka, validates Content-Type before Accept.
pub(super) fn negotiate(
    requester: &Requester,
    app: &str,
    headers: &HeaderMap,
) -> Result<WireFormat, HttpError> {
    if headers.contains_key(header::CONTENT_TYPE) {
        request_body::format(headers).inspect_err(|error| rejection_log::log(requester, app, "", error))?;
    }
    request::format(headers)
}

/// The `lastDirtyTimestamp` for a document that has none; `None` makes the registry use log time.
///
/// Eureka peers compare this value with wall clock times, so a log time in the future would make them ignore
/// later registrations of the instance. The wall clock is safe to use only where a registration wins
/// regardless of its timestamp.
fn default_last_dirty_ms(state: &AppState, origin: Origin) -> Option<i64> {
    let machine = &state.state_machine;
    let always_wins = origin == Origin::Client;
    let wall_ms = state.wall_clock.epoch_ms();
    (always_wins && machine.log_clock().ahead_of_ms(wall_ms).is_some()).then_some(wall_ms)
}

async fn parse_registration(
    state: &AppState,
    app: &str,
    lane: Option<&LaneName>,
    headers: &HeaderMap,
    format: WireFormat,
    body: Body,
) -> Result<ValidatedInstance, HttpError> {
    let payload = request_body::read(state, headers, body).await?;
    let content_type = request::joined_header(headers, &header::CONTENT_TYPE);
    let document = decode_document_with_charset(
        payload.format,
        content_type.as_deref().and_then(charset),
        &payload.bytes,
    )
    .map_err(|error| request_body::parse_error(headers, payload.format, error))?;
    let document = match lane {
        Some(lane) => document.in_lane(lane),
        None => document,
    };
    let registration = document
        .into_registration(app)
        .map_err(|rejection| HttpError::InvalidRegistration { rejection, format })?;
    if registration.instance.stored_bytes() > MAX_INSTANCE_BYTES {
        return Err(HttpError::TooLarge);
    }
    if request::origin(headers) == Origin::Client {
        check_address(&registration.instance.ip_addr, &state.config.refused_networks)?;
    }
    Ok(registration)
}

/// The message is the body of the 400 response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "ipAddr {ip_addr} is in {network}, which is listed in refused_networks; register an address that \
     other hosts can reach (Spring Cloud: eureka.instance.ip-address)"
)]
pub struct DeniedAddressError {
    ip_addr: IpAddr,
    network: IpNetwork,
}

/// Rejects an address in any of the `denied` networks. Hostnames always pass.
fn check_address(ip_addr: &str, denied: &[IpNetwork]) -> Result<(), DeniedAddressError> {
    // Java appends the zone ID, as in fe80::1%eth0.
    let Some(ip_addr) = ip_addr.split('%').next().and_then(parse_address) else { return Ok(()) };
    match denied.iter().find(|network| network.contains(ip_addr)) {
        Some(&network) => Err(DeniedAddressError { ip_addr, network }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::CommaList;

    #[test]
    fn addresses_in_denied_networks_are_rejected() {
        let denied: CommaList<IpNetwork> = "127.0.0.0/8,::1/128,172.17.0.0/16,fe80::/10".parse().unwrap();
        let network_of =
            |ip_addr| check_address(ip_addr, &denied).err().map(|error| error.network.to_string());
        assert_eq!(network_of("172.17.0.2").as_deref(), Some("172.17.0.0/16"));
        assert_eq!(network_of("0:0:0:0:0:0:0:1").as_deref(), Some("::1/128"));
        assert_eq!(network_of("fe80:0:0:0:1:2:3:4%eth0").as_deref(), Some("fe80::/10"));
        assert_eq!(network_of("[::ffff:172.17.0.2]").as_deref(), Some("172.17.0.0/16"));
        for allowed in ["172.18.0.2", "10.0.0.1", "2001:db8::1", "localhost", ""] {
            assert_eq!(network_of(allowed), None, "{allowed:?}");
        }
        assert_eq!(check_address("127.0.0.1", &[]), Ok(()));
    }
}
