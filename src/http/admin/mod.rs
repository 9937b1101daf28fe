//! Operator endpoints: health checks, metrics, the dashboard and the admin API.

pub(crate) mod alerts;
mod backup;
mod cluster;
pub(crate) mod dashboard;
mod history;
mod listings;
mod metrics;
mod probes;
mod prometheus;
mod sign_in;

use std::borrow::Cow;
use std::convert::identity;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use rs_registry_api::OPENAPI;

use crate::auth::audit::Requester;
use crate::dashboard::ASSETS;
use crate::http::admin::alerts::AlertAction;
use crate::http::response::{HttpResponse, empty, not_utf8, text};
use crate::http::route_table::NodeAction;
use crate::http::routing::RouteMatch;
use crate::http::state::AppState;
use crate::http::watch::{drain, watchers};

pub(crate) async fn handle(
    state: &Arc<AppState>,
    target: RouteMatch,
    action: NodeAction,
    request: Request<Body>,
) -> HttpResponse {
    let (head, body) = request.into_parts();
    let Ok(names) = target.names(head.uri.path()) else {
        return not_utf8();
    };
    let [first, second] = names.map(Cow::into_owned);
    match action {
        NodeAction::Live => probes::live(state),
        NodeAction::Ready => probes::ready(state, head.uri.query()),
        NodeAction::Actuator => probes::actuator_index(state),
        NodeAction::ActuatorHealth => probes::actuator_health(state),
        NodeAction::ActuatorLiveness => probes::actuator_liveness(state),
        NodeAction::ActuatorInfo => probes::actuator_info(state),
        NodeAction::Cluster => cluster::cluster(state, head.uri.query()).await,
        NodeAction::AddMember => cluster::add_member(state, Request::from_parts(head, body)).await,
        NodeAction::RemoveMember => {
            cluster::remove_member(state, &first, Request::from_parts(head, body)).await
        }
        NodeAction::PromoteMember => {
            cluster::promote_member(state, &first, Request::from_parts(head, body)).await
        }
        NodeAction::SetMemberAddress => {
            cluster::set_member_address(state, &first, Request::from_parts(head, body)).await
        }
        NodeAction::TransferLeadership => {
            cluster::transfer_leader(state, Request::from_parts(head, body)).await
        }
        NodeAction::Backup => backup::backup(state, Request::from_parts(head, body)).await,
        NodeAction::Metrics => metrics::handle(state, &head.headers).await,
        NodeAction::StatusOverrides => {
            listings::overrides_by_instance(state, head.uri.query()).await.unwrap_or_else(HttpResponse::from)
        }
        NodeAction::Holds => {
            listings::list_holds(state, head.uri.query()).await.unwrap_or_else(HttpResponse::from)
        }
        NodeAction::Provisional => {
            listings::list_provisional(state, head.uri.query()).await.unwrap_or_else(HttpResponse::from)
        }
        NodeAction::Overrides => {
            listings::list_overrides(state, head.uri.query()).await.unwrap_or_else(HttpResponse::from)
        }
        NodeAction::Dashboard => {
            let asset = ASSETS.iter().find(|asset| asset.path == head.uri.path());
            asset.map_or_else(
                || empty(StatusCode::NOT_FOUND),
                |asset| dashboard::serve_asset(asset, &head.headers),
            )
        }
        NodeAction::Watch => watchers::handle(state, &head).await,
        NodeAction::Prometheus => prometheus::handle(state, head.uri.query()).await,
        NodeAction::DashboardEvents => dashboard::stream_events(state, &head).await,
        NodeAction::SignOut => dashboard::sign_out(state, &head),
        NodeAction::SignIn => sign_in::sign_in(state, &head).await,
        NodeAction::SignInCallback => sign_in::callback(state, &head).await,
        NodeAction::WhoAmI => sign_in::whoami(&head),
        NodeAction::Drain => drain::drain_many(state, Request::from_parts(head, body)).await,
        NodeAction::Applications => {
            listings::list_applications(state, head.uri.query()).await.unwrap_or_else(identity)
        }
        NodeAction::Application => {
            listings::get_application(state, &first).await.unwrap_or_else(HttpResponse::from)
        }
        NodeAction::Alerts => alerts::list(state, head.uri.query()).await.unwrap_or_else(identity),
        NodeAction::AcknowledgeAlert => {
            update_alert(state, AlertAction::Acknowledge, Request::from_parts(head, body)).await
        }
        NodeAction::UnacknowledgeAlert => {
            update_alert(state, AlertAction::Unacknowledge, Request::from_parts(head, body)).await
        }
        NodeAction::SilenceAlert => {
            update_alert(state, AlertAction::Silence, Request::from_parts(head, body)).await
        }
        NodeAction::UnsilenceAlert => {
            update_alert(state, AlertAction::Unsilence, Request::from_parts(head, body)).await
        }
        NodeAction::LegacyAlerts => alerts::list_legacy(state).await.unwrap_or_else(identity),
        NodeAction::AcknowledgeLegacyAlert => {
            alerts::acknowledge_legacy(state, Request::from_parts(head, body)).await.unwrap_or_else(identity)
        }
        NodeAction::ClearApplication => {
            alerts::clear(state, &first, &Requester::from_extensions(&head.extensions))
                .await
                .unwrap_or_else(HttpResponse::from)
        }
        NodeAction::Changes => history::list_changes(state, head.uri.query()).await,
        NodeAction::Timeline => {
            history::get_timeline(state, &first, head.uri.query()).await.unwrap_or_else(HttpResponse::from)
        }
        NodeAction::OpenApi => text(StatusCode::OK, "application/json", OPENAPI),
        NodeAction::Lanes => listings::list_lanes(state).await,
        NodeAction::Instances => listings::get_instances(state, head.uri.query()).await,
        NodeAction::Readers => listings::list_readers(state, head.uri.query()).await,
        NodeAction::Instance => {
            listings::get_instance(state, &first, &second).await.unwrap_or_else(HttpResponse::from)
        }
    }
}

async fn update_alert(state: &AppState, action: AlertAction, request: Request<Body>) -> HttpResponse {
    alerts::apply_action(state, action, request).await.unwrap_or_else(identity)
}
