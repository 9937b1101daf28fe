//! The route table: each path with its access level, and each method with its action and metrics label.
//!
//! To add a route, add an entry here and a variant to [`NodeAction`] or [`EurekaAction`]; the compiler then
//! requires a handler.

use axum::http::Method;
use rs_registry_support::metrics::Route;

use crate::auth::Role;
use crate::dashboard::ASSETS;

/// Segments in the longest route, including the Eureka prefix: `/eureka/v2/apps/{app}/{id}/status`.
pub const MOST_WORDS: usize = 6;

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
pub enum Access {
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
pub struct Path<A: 'static> {
    /// `{name}` matches any segment; [`FILE`] matches a dashboard asset.
    pub words: &'static [&'static str],
    pub access: Access,
    pub methods: &'static [Endpoint<A>],
}

/// One method of a path.
#[derive(Debug, PartialEq, Eq)]
pub struct Endpoint<A> {
    pub verb: Verb,
    pub action: A,
    pub label: Route,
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
pub enum Page {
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
    Overrides,
    Dashboard,
    DashboardEvents,
    SignOut,
    Instances,
    Instance,
    Drain,
    Readers,
    Watch,
    Prometheus,
    Applications,
    Application,
    Changes,
    Alerts,
    AcknowledgeAlert,
    UnacknowledgeAlert,
    SilenceAlert,
    UnsilenceAlert,
    Troubles,
    TakeTrouble,
    ForgetGone,
    Lanes,
}

const FILE: &str = "{file}";

/// Eureka routes, relative to a prefix such as `/eureka`, `/eureka/v2` or `/v2`.
#[rustfmt::skip]
pub static EUREKA: &[Path<EurekaAction>] = {
    use EurekaAction::*;
    &[
        eureka(&["apps"], &[get(Applications, Route::Apps)]),
        eureka(&["apps", "delta"], &[get(Delta, Route::Delta)]),
        eureka(&["apps", "{app}"], &[get(Application, Route::App), post(Register, Route::Register)]),
        eureka(&["apps", "{app}", "{id}"], &[
            delete(Cancel, Route::Cancel),
            get(Instance, Route::Instance),
            put(Renew, Route::Renew),
        ]),
        eureka(&["apps", "{app}", "{id}", "status"], &[
            delete(RemoveStatus, Route::RemoveStatus),
            put(SetStatus, Route::SetStatus),
        ]),
        eureka(&["apps", "{app}", "{id}", "metadata"], &[put(PutMetadata, Route::PutMetadata)]),
        eureka(&["instances", "{id}"], &[get(InstanceById, Route::InstanceById)]),
        eureka(&["vips", "{name}"], &[get(Vip, Route::Vip)]),
        eureka(&["svips", "{name}"], &[get(SecureVip, Route::SecureVip)]),
        eureka(&["peerreplication", "batch"], &[post(Replicate, Route::Replicate)]),
        eureka(&["asg", "{name}", "status"], &[put(SetAsg, Route::Other)]),
        eureka(&["status"], &[get(ServerStatus, Route::ServerStatus)]),
    ]
};

/// Non-Eureka routes. `config/base_path.rs` rejects their first segments as a base path, except for the
/// aliases of other servers' endpoints, which resolve to the same handlers under such a base path.
#[rustfmt::skip]
pub static PAGES: &[Path<Page>] = {
    use Access::{Admin, Home, Open, Operations, Registry};
    &[
        page(&["livez"], Open, &[get(Page::Live, Route::Livez)]),
        page(&["readyz"], Open, &[get(Page::Ready, Route::Readyz)]),
        page(&["actuator"], Registry, &[get(Page::Actuator, Route::Actuator)]),
        // Spring Boot health probes send no credentials.
        page(&["actuator", "health"], Open, &[get(Page::ActuatorHealth, Route::Actuator)]),
        page(&["actuator", "health", "liveness"], Open, &[get(Page::ActuatorLiveness, Route::Actuator)]),
        page(&["actuator", "health", "readiness"], Open, &[get(Page::ActuatorHealth, Route::Actuator)]),
        page(&["actuator", "info"], Registry, &[get(Page::ActuatorInfo, Route::Actuator)]),
        page(&["actuator", "prometheus"], Registry, &[get(Page::Metrics, Route::Metrics)]),
        // Spring Boot 1 and JHipster paths, polled by scripts that wait for a Eureka server.
        page(&["health"], Open, &[get(Page::ActuatorHealth, Route::Actuator)]),
        page(&["info"], Registry, &[get(Page::ActuatorInfo, Route::Actuator)]),
        page(&["management", "health"], Open, &[get(Page::ActuatorHealth, Route::Actuator)]),
        page(&["management", "info"], Registry, &[get(Page::ActuatorInfo, Route::Actuator)]),
        page(&["management", "prometheus"], Registry, &[get(Page::Metrics, Route::Metrics)]),
        page(&["metrics"], Registry, &[get(Page::Metrics, Route::Metrics)]),
        page(&["serverinfo", "statusoverrides"], Registry, &[get(Page::StatusOverrides, Route::StatusOverrides)]),
        page(&["api", "cluster"], Operations, &[get(Page::Cluster, Route::Cluster)]),
        page(&["api", "cluster", "members"], Operations, &[post(Page::AddMember, Route::Cluster)]),
        page(&["api", "cluster", "members", "{id}"], Operations, &[delete(Page::RemoveMember, Route::Cluster)]),
        page(&["api", "cluster", "members", "{id}", "promote"], Operations, &[post(Page::PromoteMember, Route::Cluster)]),
        page(&["api", "cluster", "members", "{id}", "address"], Operations, &[post(Page::SetMemberAddress, Route::Cluster)]),
        page(&["api", "cluster", "transfer-leader"], Operations, &[post(Page::TransferLeadership, Route::Cluster)]),
        // A backup exposes all data and is expensive to produce.
        page(&["api", "backup"], Admin, &[get(Page::Backup, Route::Backup)]),
        page(&["api", "instances"], Operations, &[get(Page::Instances, Route::Instances)]),
        page(&["api", "instances", "{app}", "{id}"], Operations, &[get(Page::Instance, Route::Instances)]),
        page(&["api", "applications"], Operations, &[get(Page::Applications, Route::Instances)]),
        page(&["api", "applications", "{app}"], Operations, &[get(Page::Application, Route::Instances)]),
        page(&["api", "applications", "{app}", "gone"], Registry, &[delete(Page::ForgetGone, Route::Instances)]),
        page(&["api", "alerts"], Registry, &[get(Page::Alerts, Route::Instances)]),
        page(&["api", "alerts", "acknowledge"], Registry, &[post(Page::AcknowledgeAlert, Route::Instances)]),
        page(&["api", "alerts", "unacknowledge"], Registry, &[post(Page::UnacknowledgeAlert, Route::Instances)]),
        page(&["api", "alerts", "silence"], Registry, &[post(Page::SilenceAlert, Route::Instances)]),
        page(&["api", "alerts", "unsilence"], Registry, &[post(Page::UnsilenceAlert, Route::Instances)]),
        page(&["api", "troubles"], Registry, &[
            get(Page::Troubles, Route::Instances),
            post(Page::TakeTrouble, Route::Instances),
        ]),
        page(&["api", "changes"], Operations, &[get(Page::Changes, Route::Instances)]),
        page(&["api", "lanes"], Operations, &[get(Page::Lanes, Route::Instances)]),
        page(&["api", "overrides"], Operations, &[get(Page::Overrides, Route::Instances)]),
        page(&["api", "drains"], Registry, &[post(Page::Drain, Route::SetStatus)]),
        page(&["api", "readers"], Operations, &[get(Page::Readers, Route::Readers)]),
        page(&["api", "watch"], Registry, &[get(Page::Watch, Route::Watch)]),
        page(&["api", "prometheus"], Registry, &[get(Page::Prometheus, Route::Prometheus)]),
        page(&["api", "dashboard", "events"], Operations, &[get(Page::DashboardEvents, Route::Dashboard)]),
        page(&["api", "dashboard", "sign-out"], Operations, &[get(Page::SignOut, Route::Dashboard)]),
        page(&[], Home, &[get(Page::Dashboard, Route::Dashboard)]),
        page(&["favicon.svg"], Registry, &[get(Page::Dashboard, Route::Dashboard)]),
        page(&["dashboard", FILE], Registry, &[get(Page::Dashboard, Route::Dashboard)]),
    ]
};

/// Unmatched paths inherit the access level and metrics label of their sibling routes.
pub fn unknown(words: &[&str]) -> (Access, Route) {
    match words {
        ["actuator", "health", ..] => (Access::Open, Route::Actuator),
        ["actuator", ..] => (Access::Registry, Route::Actuator),
        ["dashboard", ..] => (Access::Registry, Route::Dashboard),
        ["api", "cluster", ..] => (Access::Operations, Route::Cluster),
        ["api", "instances", ..] => (Access::Operations, Route::Instances),
        ["api", "readers", ..] => (Access::Operations, Route::Readers),
        ["api", "dashboard", ..] => (Access::Operations, Route::Dashboard),
        ["api", _, ..] => (Access::Operations, Route::Other),
        _ => (Access::Registry, Route::Other),
    }
}

const fn page(
    words: &'static [&'static str],
    access: Access,
    methods: &'static [Endpoint<Page>],
) -> Path<Page> {
    Path { words, access, methods }
}

const fn eureka(
    words: &'static [&'static str],
    methods: &'static [Endpoint<EurekaAction>],
) -> Path<EurekaAction> {
    Path { words, access: Access::Registry, methods }
}

const fn delete<A: Copy>(action: A, label: Route) -> Endpoint<A> {
    Endpoint { verb: Verb::Delete, action, label }
}

const fn get<A: Copy>(action: A, label: Route) -> Endpoint<A> {
    Endpoint { verb: Verb::Get, action, label }
}

const fn post<A: Copy>(action: A, label: Route) -> Endpoint<A> {
    Endpoint { verb: Verb::Post, action, label }
}

const fn put<A: Copy>(action: A, label: Route) -> Endpoint<A> {
    Endpoint { verb: Verb::Put, action, label }
}

impl<A> Path<A> {
    pub fn matches(&self, words: &[&str]) -> bool {
        let matches = |(pattern, word): (&&str, &&str)| match *pattern {
            FILE => ASSETS.iter().any(|asset| asset.path.strip_prefix("/dashboard/") == Some(word)),
            pattern => pattern == *word || pattern.starts_with('{'),
        };
        self.words.len() == words.len() && self.words.iter().zip(words).all(matches)
    }

    pub fn verbs(&self) -> impl Iterator<Item = Verb> {
        self.methods.iter().map(|endpoint| endpoint.verb)
    }

    pub fn endpoint(&self, verb: Verb) -> Option<&Endpoint<A>> {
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

impl Access {
    /// The role that a request requires, or `None` if it is public.
    pub fn role(self, verb: Verb) -> Option<Role> {
        let reads = matches!(verb, Verb::Get | Verb::Options);
        match self {
            Self::Open => None,
            Self::Home if verb == Verb::Options => None,
            Self::Admin => Some(Role::Admin),
            _ if reads => Some(Role::Read),
            Self::Operations => Some(Role::Admin),
            Self::Registry | Self::Home => Some(Role::Write),
        }
    }
}
