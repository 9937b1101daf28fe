//! Dispatches the non-Eureka routes to their handlers.

use std::borrow::Cow;
use std::convert::identity;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, StatusCode};

use crate::auth::audit::Requester;
use crate::dashboard::ASSETS;
use crate::http::admin::alerts::{self, AlertAction};
use crate::http::admin::{
    actuator, applications, backup, cluster, dashboard, events, instances, lanes, membership, overrides,
    probes, prometheus, readers, sign_out, troubles,
};
use crate::http::answer::{Answer, empty, not_utf8};
use crate::http::route_table::Page;
use crate::http::routing::Target;
use crate::http::state::AppState;
use crate::http::watch::{drain, watchers};

pub async fn answer(state: &Arc<AppState>, target: Target, page: Page, request: Request<Body>) -> Answer {
    let (head, body) = request.into_parts();
    let Ok(names) = target.names(head.uri.path()) else {
        return not_utf8();
    };
    let [first, second] = names.map(Cow::into_owned);
    match page {
        Page::Live => probes::live(state),
        Page::Ready => probes::ready(state, head.uri.query()),
        Page::Actuator => actuator::index(state),
        Page::ActuatorHealth => actuator::health(state),
        Page::ActuatorLiveness => actuator::liveness(state),
        Page::ActuatorInfo => actuator::info(state),
        Page::Cluster => cluster::cluster(state, head.uri.query()).await,
        Page::AddMember => membership::add(state, Request::from_parts(head, body)).await,
        Page::RemoveMember => membership::remove(state, &first, Request::from_parts(head, body)).await,
        Page::PromoteMember => membership::promote(state, &first, Request::from_parts(head, body)).await,
        Page::SetMemberAddress => {
            membership::set_address(state, &first, Request::from_parts(head, body)).await
        }
        Page::TransferLeadership => membership::transfer_leader(state, Request::from_parts(head, body)).await,
        Page::Backup => backup::backup(state, Request::from_parts(head, body)).await,
        Page::Metrics => cluster::metrics(state, &head.headers).await,
        Page::StatusOverrides => {
            overrides::by_instance(state, head.uri.query()).await.unwrap_or_else(Answer::from)
        }
        Page::Overrides => overrides::list(state, head.uri.query()).await.unwrap_or_else(Answer::from),
        Page::Dashboard => {
            let asset = ASSETS.iter().find(|asset| asset.path == head.uri.path());
            asset
                .map_or_else(|| empty(StatusCode::NOT_FOUND), |asset| dashboard::answer(asset, &head.headers))
        }
        Page::Watch => watchers::answer(state, &head).await,
        Page::Prometheus => prometheus::answer(state, head.uri.query()).await,
        Page::DashboardEvents => events::watch(state, &head.extensions).await,
        Page::SignOut => sign_out::answer(&head),
        Page::Drain => drain::many(state, Request::from_parts(head, body)).await,
        Page::Applications => applications::all(state, head.uri.query()).await.unwrap_or_else(identity),
        Page::Application => applications::one(state, &first).await.unwrap_or_else(Answer::from),
        Page::Alerts => alerts::list(state, head.uri.query()).await.unwrap_or_else(identity),
        Page::AcknowledgeAlert => {
            update_alert(state, AlertAction::Acknowledge, Request::from_parts(head, body)).await
        }
        Page::UnacknowledgeAlert => {
            update_alert(state, AlertAction::Unacknowledge, Request::from_parts(head, body)).await
        }
        Page::SilenceAlert => {
            update_alert(state, AlertAction::Silence, Request::from_parts(head, body)).await
        }
        Page::UnsilenceAlert => {
            update_alert(state, AlertAction::Unsilence, Request::from_parts(head, body)).await
        }
        Page::Troubles => troubles::list(state).await.unwrap_or_else(identity),
        Page::TakeTrouble => {
            troubles::acknowledge(state, Request::from_parts(head, body)).await.unwrap_or_else(identity)
        }
        Page::ForgetGone => {
            alerts::clear(state, &first, &Requester::of(&head.extensions)).await.unwrap_or_else(Answer::from)
        }
        Page::Changes => applications::list_changes(state, head.uri.query()).await,
        Page::Lanes => lanes::list(state).await,
        Page::Instances => instances::list(state, head.uri.query()).await,
        Page::Readers => readers::list(state, head.uri.query()).await,
        Page::Instance => instances::one(state, &first, &second).await.unwrap_or_else(Answer::from),
    }
}

async fn update_alert(state: &AppState, action: AlertAction, request: Request<Body>) -> Answer {
    alerts::act(state, action, request).await.unwrap_or_else(identity)
}
