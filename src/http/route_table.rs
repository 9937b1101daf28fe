//! The route table: each path with its access level, and each method with its action and metrics label.
//!
//! To add a route, add an entry here and a variant to [`NodeAction`] or [`EurekaAction`]; the compiler then
//! requires a handler.

use axum::http::Method;
use rs_registry_support::metrics::RouteLabel;

use crate::auth::Role;
use crate::dashboard::ASSETS;

/// Segments in the longest route, including the Eureka prefix: `/eureka/v2/apps/{app}/{id}/status`.
pub(crate) const MAX_SEGMENTS: usize = 6;

/// The HTTP methods that routes distinguish. `HEAD` is served as `GET`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verb {
    Delete,
    Get,
    Options,
    Post,
    Put,
    Other,
}

/// The access level of a path. `GET`, `HEAD` and `OPTIONS` count as reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouteAccess {
    /// No authentication, and exempt from load shedding.
    Open,
    /// Reads require the `read` role; other methods require `write`.
    Registry,
    /// Like `Registry`, but `OPTIONS` is public, because it is HAProxy's default health check.
    Home,
    /// Reads require `read`; other methods require `admin`. Handlers always receive the requester.
    Operations,
    /// All methods require `admin`.
    Admin,
}

/// A route table entry: one path and its methods.
#[derive(Debug, PartialEq, Eq)]
pub struct RoutePath<A: 'static> {
    /// `{name}` matches any segment; [`FILE`] matches a dashboard asset.
    pub segments: &'static [&'static str],
    pub access: RouteAccess,
    pub methods: &'static [RouteMethod<A>],
}

/// One method of a path.
#[derive(Debug, PartialEq, Eq)]
pub struct RouteMethod<A> {
    pub verb: Verb,
    pub action: A,
    pub label: RouteLabel,
}

/// An operation of the Eureka API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EurekaAction {
    Applications,
    Delta,
    Application,
    Instance,
    InstanceById,
    Vip,
    SecureVip,
    ServerStatus,
    Register,
    Renew,
    Cancel,
    SetStatus,
    RemoveStatus,
    PutMetadata,
    Replicate,
    SetAsg,
}

/// A non-Eureka operation: health checks, metrics, the dashboard and the admin API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeAction {
    Live,
    Ready,
    Actuator,
    ActuatorHealth,
    ActuatorLiveness,
    ActuatorInfo,
    Cluster,
    AddMember,
    RemoveMember,
    PromoteMember,
    SetMemberAddress,
    TransferLeadership,
    Backup,
    Metrics,
    StatusOverrides,
    Holds,
    Provisional,
    Overrides,
    Dashboard,
    DashboardEvents,
    SignIn,
    SignInCallback,
    SignOut,
    WhoAmI,
    Instances,
    Instance,
    Drain,
    Readers,
    Watch,
    Prometheus,
    Applications,
    Application,
    Timeline,
    Changes,
    Alerts,
    AcknowledgeAlert,
    UnacknowledgeAlert,
    SilenceAlert,
    UnsilenceAlert,
    LegacyAlerts,
    AcknowledgeLegacyAlert,
    ClearApplication,
    Lanes,
    OpenApi,
}

const FILE: &str = "{file}";

/// Eureka routes, relative to a prefix such as `/eureka`, `/eureka/v2` or `/v2`.
#[rustfmt::skip]
pub(crate) static EUREKA_ROUTES: &[RoutePath<EurekaAction>] = {
    use EurekaAction::*;
    &[
        eureka(&["apps"], &[get(Applications, RouteLabel::Apps)]),
        eureka(&["apps", "delta"], &[get(Delta, RouteLabel::Delta)]),
        eureka(&["apps", "{app}"], &[get(Application, RouteLabel::App), post(Register, RouteLabel::Register)]),
        eureka(&["apps", "{app}", "{id}"], &[
            delete(Cancel, RouteLabel::Cancel),
            get(Instance, RouteLabel::Instance),
            put(Renew, RouteLabel::Renew),
        ]),
        eureka(&["apps", "{app}", "{id}", "status"], &[
            delete(RemoveStatus, RouteLabel::RemoveStatus),
            put(SetStatus, RouteLabel::SetStatus),
        ]),
        eureka(&["apps", "{app}", "{id}", "metadata"], &[put(PutMetadata, RouteLabel::PutMetadata)]),
        eureka(&["instances", "{id}"], &[get(InstanceById, RouteLabel::InstanceById)]),
        eureka(&["vips", "{name}"], &[get(Vip, RouteLabel::Vip)]),
        eureka(&["svips", "{name}"], &[get(SecureVip, RouteLabel::SecureVip)]),
        eureka(&["peerreplication", "batch"], &[post(Replicate, RouteLabel::Replicate)]),
        eureka(&["asg", "{name}", "status"], &[put(SetAsg, RouteLabel::Other)]),
        eureka(&["status"], &[get(ServerStatus, RouteLabel::ServerStatus)]),
    ]
};

/// Non-Eureka routes. `config/base_path.rs` rejects their first segments as a base path, except for the
/// aliases of other servers' endpoints, which resolve to the same handlers under such a base path.
#[rustfmt::skip]
pub(crate) static NODE_ROUTES: &[RoutePath<NodeAction>] = {
    use RouteAccess::{Admin, Home, Open, Operations, Registry};
    &[
        page(&["livez"], Open, &[get(NodeAction::Live, RouteLabel::Livez)]),
        page(&["readyz"], Open, &[get(NodeAction::Ready, RouteLabel::Readyz)]),
        page(&["actuator"], Registry, &[get(NodeAction::Actuator, RouteLabel::Actuator)]),
        // Spring Boot health probes send no credentials.
        page(&["actuator", "health"], Open, &[get(NodeAction::ActuatorHealth, RouteLabel::Actuator)]),
        page(&["actuator", "health", "liveness"], Open, &[get(NodeAction::ActuatorLiveness, RouteLabel::Actuator)]),
        page(&["actuator", "health", "readiness"], Open, &[get(NodeAction::ActuatorHealth, RouteLabel::Actuator)]),
        page(&["actuator", "info"], Registry, &[get(NodeAction::ActuatorInfo, RouteLabel::Actuator)]),
        page(&["actuator", "prometheus"], Registry, &[get(NodeAction::Metrics, RouteLabel::Metrics)]),
        // Spring Boot 1 and JHipster paths, polled by scripts that wait for a Eureka server.
        page(&["health"], Open, &[get(NodeAction::ActuatorHealth, RouteLabel::Actuator)]),
        page(&["info"], Registry, &[get(NodeAction::ActuatorInfo, RouteLabel::Actuator)]),
        page(&["management", "health"], Open, &[get(NodeAction::ActuatorHealth, RouteLabel::Actuator)]),
        page(&["management", "info"], Registry, &[get(NodeAction::ActuatorInfo, RouteLabel::Actuator)]),
        page(&["management", "prometheus"], Registry, &[get(NodeAction::Metrics, RouteLabel::Metrics)]),
        page(&["metrics"], Registry, &[get(NodeAction::Metrics, RouteLabel::Metrics)]),
        page(&["serverinfo", "statusoverrides"], Registry, &[get(NodeAction::StatusOverrides, RouteLabel::StatusOverrides)]),
        page(&["api", "cluster"], Operations, &[get(NodeAction::Cluster, RouteLabel::Cluster)]),
        page(&["api", "cluster", "members"], Operations, &[post(NodeAction::AddMember, RouteLabel::Cluster)]),
        page(&["api", "cluster", "members", "{id}"], Operations, &[delete(NodeAction::RemoveMember, RouteLabel::Cluster)]),
        page(&["api", "cluster", "members", "{id}", "promote"], Operations, &[post(NodeAction::PromoteMember, RouteLabel::Cluster)]),
        page(&["api", "cluster", "members", "{id}", "address"], Operations, &[post(NodeAction::SetMemberAddress, RouteLabel::Cluster)]),
        page(&["api", "cluster", "transfer-leader"], Operations, &[post(NodeAction::TransferLeadership, RouteLabel::Cluster)]),
        // A backup exposes all data and is expensive to produce.
        page(&["api", "backup"], Admin, &[get(NodeAction::Backup, RouteLabel::Backup)]),
        page(&["api", "instances"], Operations, &[get(NodeAction::Instances, RouteLabel::Instances)]),
        page(&["api", "instances", "{app}", "{id}"], Operations, &[get(NodeAction::Instance, RouteLabel::Instances)]),
        page(&["api", "applications"], Operations, &[get(NodeAction::Applications, RouteLabel::Instances)]),
        page(&["api", "applications", "{app}"], Operations, &[get(NodeAction::Application, RouteLabel::Instances)]),
        page(&["api", "applications", "{app}", "timeline"], Operations, &[get(NodeAction::Timeline, RouteLabel::Instances)]),
        page(&["api", "applications", "{app}", "gone"], Registry, &[delete(NodeAction::ClearApplication, RouteLabel::Instances)]),
        page(&["api", "alerts"], Registry, &[get(NodeAction::Alerts, RouteLabel::Instances)]),
        page(&["api", "alerts", "acknowledge"], Registry, &[post(NodeAction::AcknowledgeAlert, RouteLabel::Instances)]),
        page(&["api", "alerts", "unacknowledge"], Registry, &[post(NodeAction::UnacknowledgeAlert, RouteLabel::Instances)]),
        page(&["api", "alerts", "silence"], Registry, &[post(NodeAction::SilenceAlert, RouteLabel::Instances)]),
        page(&["api", "alerts", "unsilence"], Registry, &[post(NodeAction::UnsilenceAlert, RouteLabel::Instances)]),
        page(&["api", "troubles"], Registry, &[
            get(NodeAction::LegacyAlerts, RouteLabel::Instances),
            post(NodeAction::AcknowledgeLegacyAlert, RouteLabel::Instances),
        ]),
        page(&["api", "changes"], Operations, &[get(NodeAction::Changes, RouteLabel::Instances)]),
        page(&["api", "lanes"], Operations, &[get(NodeAction::Lanes, RouteLabel::Instances)]),
        page(&["api", "openapi.json"], Operations, &[get(NodeAction::OpenApi, RouteLabel::Other)]),
        page(&["api", "holds"], Operations, &[get(NodeAction::Holds, RouteLabel::Instances)]),
        page(&["api", "provisional"], Operations, &[get(NodeAction::Provisional, RouteLabel::Instances)]),
        page(&["api", "overrides"], Operations, &[get(NodeAction::Overrides, RouteLabel::Instances)]),
        page(&["api", "drains"], Registry, &[post(NodeAction::Drain, RouteLabel::SetStatus)]),
        page(&["api", "readers"], Operations, &[get(NodeAction::Readers, RouteLabel::Readers)]),
        page(&["api", "watch"], Registry, &[get(NodeAction::Watch, RouteLabel::Watch)]),
        page(&["api", "prometheus"], Registry, &[get(NodeAction::Prometheus, RouteLabel::Prometheus)]),
        page(&["api", "dashboard", "events"], Operations, &[get(NodeAction::DashboardEvents, RouteLabel::Dashboard)]),
        page(&["api", "whoami"], Operations, &[get(NodeAction::WhoAmI, RouteLabel::Other)]),
        page(&["api", "dashboard", "sign-in"], Open, &[get(NodeAction::SignIn, RouteLabel::Dashboard)]),
        page(&["api", "dashboard", "callback"], Open, &[get(NodeAction::SignInCallback, RouteLabel::Dashboard)]),
        page(&["api", "dashboard", "sign-out"], Operations, &[get(NodeAction::SignOut, RouteLabel::Dashboard)]),
        page(&[], Home, &[get(NodeAction::Dashboard, RouteLabel::Dashboard)]),
        page(&["favicon.svg"], Registry, &[get(NodeAction::Dashboard, RouteLabel::Dashboard)]),
        page(&["dashboard", FILE], Registry, &[get(NodeAction::Dashboard, RouteLabel::Dashboard)]),
        page(&["dashboard", "{directory}", FILE], Registry, &[get(NodeAction::Dashboard, RouteLabel::Dashboard)]),
    ]
};

/// Unmatched paths inherit the access level and metrics label of their sibling routes.
pub(crate) fn fallback_access(segments: &[&str]) -> (RouteAccess, RouteLabel) {
    match segments {
        ["actuator", "health", ..] => (RouteAccess::Open, RouteLabel::Actuator),
        ["actuator", ..] => (RouteAccess::Registry, RouteLabel::Actuator),
        ["dashboard", ..] => (RouteAccess::Registry, RouteLabel::Dashboard),
        ["api", "cluster", ..] => (RouteAccess::Operations, RouteLabel::Cluster),
        ["api", "instances", ..] => (RouteAccess::Operations, RouteLabel::Instances),
        ["api", "readers", ..] => (RouteAccess::Operations, RouteLabel::Readers),
        ["api", "dashboard", ..] => (RouteAccess::Operations, RouteLabel::Dashboard),
        ["api", _, ..] => (RouteAccess::Operations, RouteLabel::Other),
        _ => (RouteAccess::Registry, RouteLabel::Other),
    }
}

const fn page(
    segments: &'static [&'static str],
    access: RouteAccess,
    methods: &'static [RouteMethod<NodeAction>],
) -> RoutePath<NodeAction> {
    RoutePath { segments, access, methods }
}

const fn eureka(
    segments: &'static [&'static str],
    methods: &'static [RouteMethod<EurekaAction>],
) -> RoutePath<EurekaAction> {
    RoutePath { segments, access: RouteAccess::Registry, methods }
}

const fn delete<A: Copy>(action: A, label: RouteLabel) -> RouteMethod<A> {
    RouteMethod { verb: Verb::Delete, action, label }
}

const fn get<A: Copy>(action: A, label: RouteLabel) -> RouteMethod<A> {
    RouteMethod { verb: Verb::Get, action, label }
}

const fn post<A: Copy>(action: A, label: RouteLabel) -> RouteMethod<A> {
    RouteMethod { verb: Verb::Post, action, label }
}

const fn put<A: Copy>(action: A, label: RouteLabel) -> RouteMethod<A> {
    RouteMethod { verb: Verb::Put, action, label }
}

impl<A> RoutePath<A> {
    pub fn matches(&self, segments: &[&str]) -> bool {
        let matches = |(pattern, segment): (&&str, &&str)| match *pattern {
            FILE => ASSETS.iter().any(|asset| asset.path.split('/').skip(1).eq(segments.iter().copied())),
            pattern => pattern == *segment || pattern.starts_with('{'),
        };
        self.segments.len() == segments.len() && self.segments.iter().zip(segments).all(matches)
    }

    pub fn verbs(&self) -> impl Iterator<Item = Verb> {
        self.methods.iter().map(|endpoint| endpoint.verb)
    }

    pub fn endpoint(&self, verb: Verb) -> Option<&RouteMethod<A>> {
        self.methods.iter().find(|endpoint| endpoint.verb == verb)
    }
}

impl Verb {
    pub fn of(method: &Method) -> Self {
        match *method {
            Method::GET | Method::HEAD => Self::Get,
            Method::PUT => Self::Put,
            Method::POST => Self::Post,
            Method::DELETE => Self::Delete,
            Method::OPTIONS => Self::Options,
            _ => Self::Other,
        }
    }

    /// The method as listed in an `Allow` header.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Delete => "DELETE",
            Self::Get => "GET, HEAD",
            Self::Options => "OPTIONS",
            Self::Post => "POST",
            Self::Put => "PUT",
            Self::Other => "",
        }
    }
}

impl RouteAccess {
    /// The role that a request requires, or `None` if it is public.
    pub fn role(self, verb: Verb) -> Option<Role> {
        let is_read = matches!(verb, Verb::Get | Verb::Options);
        match self {
            Self::Open => None,
            Self::Home if verb == Verb::Options => None,
            Self::Admin => Some(Role::Admin),
            _ if is_read => Some(Role::Read),
            Self::Operations => Some(Role::Admin),
            Self::Registry | Self::Home => Some(Role::Write),
        }
    }
}
