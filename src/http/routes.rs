//! Every route: a path with its access level, and for each method a handler, a metrics label and a shedding class.
//!
//! Paths are matched after [normalization](super::path), so `/eureka` stands for all of Eureka's prefixes.

use rs_registry_support::metrics::RouteLabel as Label;

use crate::dashboard::ASSETS;
use crate::http::admin::{
    self, alerts, backup, cluster, dashboard, health_checks, history, listings, metrics, prometheus, sign_in,
    statuses,
};
use crate::http::eureka::{instance, read, register, replication};
use crate::http::path::{MAX_SEGMENTS, segments};
use crate::http::routing::RouteAccess::{self, Admin, Home, Open, Operations, Registry};
use crate::http::routing::Shedding::{Direct, Fetch, Listing, Renewal, Watch};
use crate::http::routing::{Route, SessionUse, route};
use crate::http::watch::{drain, watchers};

pub(crate) fn all() -> impl Iterator<Item = Route> {
    [eureka_api(), monitoring(), cluster_api(), registry_api(), alerts_api(), web_ui()].into_iter().flatten()
}

#[rustfmt::skip]
fn eureka_api() -> Vec<Route> {
    vec![
        route("/eureka/apps", Registry).get(read::applications, Label::Apps, Fetch),
        route("/eureka/apps/delta", Registry).get(read::delta, Label::Delta, Fetch),
        route("/eureka/apps/{app}", Registry)
            .get(read::application, Label::App, Fetch)
            .post(register::register, Label::Register, Direct),
        route("/eureka/apps/{app}/{id}", Registry)
            .get(read::instance, Label::Instance, Fetch)
            .put(instance::renew, Label::Renew, Renewal)
            .delete(instance::cancel, Label::Cancel, Direct),
        route("/eureka/apps/{app}/{id}/status", Registry)
            .put(instance::set_status, Label::SetStatus, Direct)
            .delete(instance::remove_status, Label::RemoveStatus, Direct),
        route("/eureka/apps/{app}/{id}/metadata", Registry).put(instance::put_metadata, Label::PutMetadata, Direct),
        route("/eureka/instances/{id}", Registry).get(read::instance_by_id, Label::InstanceById, Fetch),
        route("/eureka/vips/{name}", Registry).get(read::vip, Label::Vip, Fetch),
        route("/eureka/svips/{name}", Registry).get(read::secure_vip, Label::SecureVip, Fetch),
        route("/eureka/peerreplication/batch", Registry).post(replication::replicate, Label::Replicate, Direct),
        route("/eureka/asg/{name}/status", Registry).put(instance::set_asg, Label::Other, Direct),
        route("/eureka/status", Registry).get(read::server_status, Label::ServerStatus, Fetch),
        route("/serverinfo/statusoverrides", Registry).get(listings::status_overrides, Label::StatusOverrides, Direct),
    ]
}

#[rustfmt::skip]
fn monitoring() -> Vec<Route> {
    vec![
        route("/livez", Open).get(health_checks::live, Label::Livez, Direct),
        route("/readyz", Open).get(health_checks::ready, Label::Readyz, Direct),
        route("/metrics", Registry).get(metrics::metrics, Label::Metrics, Direct),
        route("/actuator", Registry).get(health_checks::actuator, Label::Actuator, Direct),
        // Spring Boot health checks send no credentials.
        route("/actuator/health", Open).get(health_checks::actuator_health, Label::Actuator, Direct),
        route("/actuator/health/liveness", Open).get(health_checks::actuator_liveness, Label::Actuator, Direct),
        route("/actuator/health/readiness", Open).get(health_checks::actuator_health, Label::Actuator, Direct),
        route("/actuator/info", Registry).get(health_checks::actuator_info, Label::Actuator, Direct),
        route("/actuator/prometheus", Registry).get(metrics::metrics, Label::Metrics, Direct),
        // Spring Boot 1 and JHipster paths, polled by scripts that wait for a Eureka server.
        route("/health", Open).get(health_checks::actuator_health, Label::Actuator, Direct),
        route("/info", Registry).get(health_checks::actuator_info, Label::Actuator, Direct),
        route("/management/health", Open).get(health_checks::actuator_health, Label::Actuator, Direct),
        route("/management/info", Registry).get(health_checks::actuator_info, Label::Actuator, Direct),
        route("/management/prometheus", Registry).get(metrics::metrics, Label::Metrics, Direct),
    ]
}

#[rustfmt::skip]
fn cluster_api() -> Vec<Route> {
    vec![
        route("/api/cluster", Operations).get(cluster::cluster, Label::Cluster, Direct),
        route("/api/cluster/members", Operations).post(cluster::add_member, Label::Cluster, Direct),
        route("/api/cluster/members/{id}", Operations).delete(cluster::remove_member, Label::Cluster, Direct),
        route("/api/cluster/members/{id}/promote", Operations).post(cluster::promote_member, Label::Cluster, Direct),
        route("/api/cluster/members/{id}/address", Operations).post(cluster::set_member_address, Label::Cluster, Direct),
        route("/api/cluster/transfer-leader", Operations).post(cluster::transfer_leadership, Label::Cluster, Direct),
        // A backup exposes all data and is expensive to produce.
        route("/api/backup", Admin).get(backup::backup, Label::Backup, Direct),
        route("/api/openapi.json", Operations).get(admin::openapi, Label::Other, Direct),
        route("/api/whoami", Operations).get(sign_in::whoami, Label::Other, Direct),
    ]
}

#[rustfmt::skip]
fn registry_api() -> Vec<Route> {
    vec![
        route("/api/instances", Operations).get(listings::instances, Label::Instances, Listing),
        route("/api/instances/{app}/{id}", Operations).get(listings::instance, Label::Instances, Direct),
        route("/api/applications", Operations).get(listings::applications, Label::Instances, Listing),
        route("/api/applications/{app}", Operations).get(listings::application, Label::Instances, Listing),
        route("/api/applications/{app}/timeline", Operations).get(history::timeline, Label::Instances, Direct),
        route("/api/changes", Operations).get(history::changes, Label::Instances, Direct),
        route("/api/lanes", Operations).get(listings::lanes, Label::Instances, Direct),
        route("/api/holds", Operations).get(listings::holds, Label::Instances, Listing),
        route("/api/provisional", Operations).get(listings::provisional, Label::Instances, Direct),
        route("/api/overrides", Operations).get(listings::overrides, Label::Instances, Listing),
        route("/api/readers", Operations).get(listings::readers, Label::Readers, Direct),
        route("/api/drains", Registry).post(drain::drain, Label::SetStatus, Direct),
        route("/api/statuses", Registry).post(statuses::set_statuses, Label::SetStatus, Direct),
        route("/api/watch", Registry).get(watchers::watch, Label::Watch, Watch).session(SessionUse::Stream),
        route("/api/prometheus", Registry).get(prometheus::prometheus, Label::Prometheus, Listing),
    ]
}

#[rustfmt::skip]
fn alerts_api() -> Vec<Route> {
    vec![
        route("/api/alerts", Registry).get(alerts::alerts, Label::Instances, Direct),
        route("/api/alerts/acknowledge", Registry).post(alerts::acknowledge_alert, Label::Instances, Direct),
        route("/api/alerts/unacknowledge", Registry).post(alerts::unacknowledge_alert, Label::Instances, Direct),
        route("/api/alerts/silence", Registry).post(alerts::silence_alert, Label::Instances, Direct),
        route("/api/alerts/unsilence", Registry).post(alerts::unsilence_alert, Label::Instances, Direct),
        route("/api/applications/{app}/gone", Registry).delete(alerts::clear_application, Label::Instances, Direct),
    ]
}

fn web_ui() -> Vec<Route> {
    let mut routes = vec![
        route("/api/dashboard/events", Operations)
            .get(dashboard::dashboard_events, Label::Dashboard, Direct)
            .session(SessionUse::Stream),
        route("/api/dashboard/sign-in", Open)
            .get(sign_in::sign_in, Label::Dashboard, Direct)
            .session(SessionUse::SignIn),
        route("/api/dashboard/callback", Open)
            .get(sign_in::sign_in_callback, Label::Dashboard, Direct)
            .session(SessionUse::SignIn),
        route("/api/dashboard/sign-out", Operations)
            .get(dashboard::sign_out, Label::Dashboard, Direct)
            .session(SessionUse::SignOut),
    ];
    routes.extend(ASSETS.iter().map(|asset| {
        let access = if asset.path == "/" { Home } else { Registry };
        route(asset.path, access)
            .get(dashboard::dashboard, Label::Dashboard, Direct)
            .session(SessionUse::Page)
    }));
    routes
}

/// A 404 inherits the access level and metrics label of its sibling routes.
pub(crate) fn unmatched(path: &str) -> (RouteAccess, Label) {
    let segments: Vec<&str> = segments(path).take(MAX_SEGMENTS + 1).collect();
    let (access, label) = match segments[..] {
        // CONNECT has no path.
        [] => (Home, Label::Dashboard),
        ["actuator", "health", ..] => (Open, Label::Actuator),
        ["actuator", ..] => (Registry, Label::Actuator),
        ["dashboard", ..] => (Registry, Label::Dashboard),
        ["api", "cluster", ..] => (Operations, Label::Cluster),
        ["api", "instances", ..] => (Operations, Label::Instances),
        ["api", "readers", ..] => (Operations, Label::Readers),
        ["api", "dashboard", ..] => (Operations, Label::Dashboard),
        ["api", _, ..] => (Operations, Label::Other),
        _ => (Registry, Label::Other),
    };
    (access, if segments.len() > MAX_SEGMENTS { Label::Other } else { label })
}
