//! The Eureka REST API. Dispatches each route to its handler.

pub(crate) mod client_read;
mod delta;
mod instance;
pub(crate) mod read;
pub(crate) mod register;
pub(crate) mod rejection_log;
mod replication;
pub(crate) mod reregistrations;
pub(crate) mod start_burst;

use std::borrow::Cow;
use std::sync::Arc;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use client_read::ClientRead;
use rs_registry_core::eureka::accepts_gzip;
use rs_registry_core::view::{FetchKind, PageQuery, Resource};

use crate::auth::audit::Requester;
use crate::http::error::HttpError;
use crate::http::rejection::with_reason;
use crate::http::request::{self, InstancePath, QueryParameters};
use crate::http::request_body;
use crate::http::response::{HttpResponse, empty, not_utf8};
use crate::http::route_table::EurekaAction;
use crate::http::routing::RouteMatch;
use crate::http::state::AppState;
use crate::http::watch::reader_cookie;

pub(crate) async fn handle(
    state: &Arc<AppState>,
    target: &RouteMatch,
    action: EurekaAction,
    requester: &Requester,
    head: &Parts,
    body: Body,
    client: &mut ClientRead,
) -> Result<HttpResponse, HttpError> {
    let headers = &head.headers;
    let parameters = QueryParameters::new(head.uri.query());
    let Ok([name, id]) = target.names(head.uri.path()) else {
        return Ok(not_utf8());
    };
    // Like Eureka, validate Content-Type before Accept.
    let has_body = matches!(action, EurekaAction::Register | EurekaAction::Replicate);
    if has_body && headers.contains_key(header::CONTENT_TYPE) {
        request_body::format(headers).inspect_err(|error| rejection_log::log(requester, &name, "", error))?;
    }
    let format = request::format(headers)?;
    let path = head.uri.path();
    let (lane, lanes) = (target.options.lane(path), target.options.lanes(path));
    // Writes use the lane-qualified name that the instance is registered under.
    let qualified_name = lane.as_ref().map_or(Cow::Borrowed(&*name), |lane| lane.qualify_app(&name).into());
    let instance = InstancePath { app: &qualified_name, id: &id };
    let mut read = async |resource, registered_names| {
        read::ensure_consistency(state, &parameters).await?;
        reader_cookie::check(state, headers)?;
        let gzip = accepts_gzip(request::joined_header(headers, &header::ACCEPT_ENCODING).as_deref());
        let query = PageQuery { resource, lanes: lanes.as_ref().map(Cow::Borrowed), format, gzip };
        let selected = client.take_view(state, target, &head.uri, headers);
        let mut response = read::read(state, &selected, query, registered_names, headers).await;
        client.finish(state, target, headers, &selected, &mut response);
        Ok(response)
    };
    let (name_ref, id_ref) = (|| Cow::Borrowed(&*name), || Cow::Borrowed(&*id));
    match action {
        EurekaAction::Applications | EurekaAction::Delta => {
            let kind = if action == EurekaAction::Delta { FetchKind::Delta } else { FetchKind::Full };
            let (only, names) = (target.options.applications(path), target.options.registered_names(path));
            read(Resource::Bulk { kind, only: only.as_deref().map(Cow::Borrowed) }, names.as_deref()).await
        }
        EurekaAction::Application => read(Resource::Application { app: name_ref() }, None).await,
        EurekaAction::Instance => read(Resource::Instance { app: name_ref(), id: id_ref() }, None).await,
        EurekaAction::InstanceById => read(Resource::InstanceById { id: name_ref() }, None).await,
        EurekaAction::Vip => read(Resource::Vip { name: name_ref() }, None).await,
        EurekaAction::SecureVip => read(Resource::SecureVip { name: name_ref() }, None).await,
        EurekaAction::ServerStatus => {
            read::ensure_consistency(state, &parameters).await?;
            Ok(read::server_status(state, format))
        }
        EurekaAction::Register => {
            Box::pin(register::register(state, requester, &qualified_name, lane.as_ref(), head, format, body))
                .await
        }
        EurekaAction::Renew => instance::renew(state, requester, instance, lane.as_ref(), head, format).await,
        EurekaAction::Cancel => instance::cancel(state, requester, instance, head).await,
        EurekaAction::SetStatus => Box::pin(instance::set_status(state, requester, instance, head)).await,
        EurekaAction::RemoveStatus => instance::remove_status(state, requester, instance, head).await,
        EurekaAction::PutMetadata => {
            let lane_metadata = lane.map(|lane| lane.metadata(&name)).unwrap_or_default();
            Box::pin(instance::put_metadata(state, requester, instance, &lane_metadata, &parameters)).await
        }
        EurekaAction::Replicate => {
            Box::pin(replication::replicate(state, requester, lane.as_ref(), headers, body)).await
        }
        // Sets the status of an AWS Auto Scaling group. Eureka servers outside AWS also return 400.
        EurekaAction::SetAsg => {
            Ok(with_reason(empty(StatusCode::BAD_REQUEST), "Auto Scaling groups are not supported"))
        }
    }
}
