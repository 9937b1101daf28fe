//! Builds the axum [`Router`] from the [routes](super::routes).
//!
//! axum matches the path and the method to an [`Endpoint`]: a handler, and the policy that the pipeline enforces
//! before it. A handler's state is a [`RequestContext`], which exists only once the request is admitted.

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};

use axum::body::Body;
use axum::extract::{RawPathParams, Request};
use axum::handler::Handler;
use axum::http::Method;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, any_service};
use axum::{Extension, RequestExt, Router};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rs_registry_support::metrics::RouteLabel;
use tower::{ServiceExt, service_fn};

use crate::auth::Role;
use crate::http::extract::RequestContext;
use crate::http::path::{canonical_path, is_eureka};
use crate::http::{fallback, routes};

/// The access level of a path. `GET`, `HEAD` and `OPTIONS` count as reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RouteAccess {
    /// No authentication, and exempt from load shedding.
    Open,
    /// Reads require the `read` role; other methods require `write`.
    Registry,
    /// Like `Registry`, but `OPTIONS` is public, because it is HAProxy's default health check.
    Home,
    /// Reads require `read`; other methods require `admin`.
    Operations,
    /// All methods require `admin`.
    Admin,
}

impl RouteAccess {
    /// The role that a request requires, or `None` if it is public.
    pub(crate) fn role(self, method: &Method) -> Option<Role> {
        let is_read = matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS);
        match self {
            Self::Open => None,
            Self::Home if method == Method::OPTIONS => None,
            Self::Admin => Some(Role::Admin),
            _ if is_read => Some(Role::Read),
            Self::Operations => Some(Role::Admin),
            Self::Registry | Self::Home => Some(Role::Write),
        }
    }
}

/// How a request is treated under [load](super::overload).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shedding {
    /// Never queues. Only `max_requests_in_flight` applies.
    Direct,
    /// Like `Direct`, but a rejection puts a lease at risk.
    Renewal,
    /// Queues if the response is large. The handler takes a [`Fetch`](super::eureka::fetch::Fetch) for that.
    Fetch,
    /// Queues if the registry is large.
    Listing,
    /// Can stay open indefinitely, so it does not count as in flight.
    Watch,
}

/// What a route needs from authentication, beyond its role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionUse {
    /// Can make a browser prompt for a password.
    Page,
    /// Rate limited although it is public, because it calls the identity provider.
    SignIn,
    /// Also admits an expired session, so that its cookie can be deleted.
    SignOut,
    /// Continues for long enough that its credentials must be checked again.
    Stream,
}

type ResponseFuture = BoxFuture<'static, Response>;

/// An async function whose arguments are [extractors](super::extract).
pub(crate) trait RouteHandler<T>: Handler<T, RequestContext, Future = ResponseFuture> {}

impl<T, H: Handler<T, RequestContext, Future = ResponseFuture>> RouteHandler<T> for H {}

/// A handler and its policy.
pub(crate) struct Endpoint {
    pub access: RouteAccess,
    pub label: RouteLabel,
    pub shedding: Shedding,
    pub session: Option<SessionUse>,
    pub handler: Box<dyn Fn(Request, RequestContext) -> ResponseFuture + Send + Sync>,
    #[cfg(test)]
    handler_name: &'static str,
    /// The route's path, or `None` for a 404.
    pub route: Option<&'static str>,
}

impl Endpoint {
    fn new<T, H: RouteHandler<T>>(handler: H, access: RouteAccess, label: RouteLabel) -> Self {
        Self {
            access,
            label,
            shedding: Shedding::Direct,
            session: None,
            handler: Box::new(move |request, context| {
                #[cfg(test)]
                tests::LAST_HANDLER.set(Some(std::any::type_name::<H>()));
                handler.clone().call(request, context)
            }),
            #[cfg(test)]
            handler_name: std::any::type_name::<H>(),
            route: None,
        }
    }
}

/// Like axum's `MethodRouter`, but a handler cannot be added without its policy.
pub(crate) struct Route {
    pub path: &'static str,
    pub access: RouteAccess,
    pub methods: Vec<(Method, Endpoint)>,
}

pub(crate) fn route(path: &'static str, access: RouteAccess) -> Route {
    Route { path, access, methods: Vec::new() }
}

impl Route {
    /// Also serves `HEAD`.
    pub(crate) fn get<T>(self, handler: impl RouteHandler<T>, label: RouteLabel, class: Shedding) -> Self {
        self.on(Method::GET, handler, label, class)
    }

    pub(crate) fn post<T>(self, handler: impl RouteHandler<T>, label: RouteLabel, class: Shedding) -> Self {
        self.on(Method::POST, handler, label, class)
    }

    pub(crate) fn put<T>(self, handler: impl RouteHandler<T>, label: RouteLabel, class: Shedding) -> Self {
        self.on(Method::PUT, handler, label, class)
    }

    pub(crate) fn delete<T>(self, handler: impl RouteHandler<T>, label: RouteLabel, class: Shedding) -> Self {
        self.on(Method::DELETE, handler, label, class)
    }

    /// Applies to the methods added so far.
    pub(crate) fn session(mut self, session: SessionUse) -> Self {
        self.methods.iter_mut().for_each(|(_, endpoint)| endpoint.session = Some(session));
        self
    }

    fn on<T>(
        mut self,
        method: Method,
        handler: impl RouteHandler<T>,
        label: RouteLabel,
        shedding: Shedding,
    ) -> Self {
        let endpoint = Endpoint::new(handler, self.access, label);
        self.methods.push((method, Endpoint { shedding, route: Some(self.path), ..endpoint }));
        self
    }

    /// The `Allow` header, which Eureka sorts. axum's own would omit `OPTIONS`.
    fn allow(&self) -> String {
        let mut names: Vec<&str> = self.methods.iter().map(|(method, _)| method.as_str()).collect();
        names.push("OPTIONS");
        if is_eureka(self.path) {
            names.sort_unstable();
        }
        names.join(", ").replace("GET", "GET, HEAD")
    }

    fn other_methods(&self) -> Endpoint {
        let label = match self.methods.first() {
            Some((_, endpoint)) if !is_eureka(self.path) => endpoint.label,
            _ => RouteLabel::Other,
        };
        let allow = self.allow();
        let handler = move |state, arrival, method| fallback::other_method(state, arrival, method, allow);
        Endpoint { route: Some(self.path), ..Endpoint::new(handler, self.access, label) }
    }
}

/// Builds a router that passes each request to `middleware`, with the endpoint that it matched.
pub(crate) fn router<M, F>(middleware: M) -> Router
where
    M: Fn(Arc<Endpoint>, Request) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Response> + Send + 'static,
{
    let service = |endpoint: Endpoint| {
        let endpoint = Arc::new(endpoint);
        let middleware = middleware.clone();
        service_fn(move |request| middleware(endpoint.clone(), request).map(Ok::<_, Infallible>))
    };
    let mut router = Router::new();
    for route in routes::all() {
        let mut methods = any_service(service(route.other_methods()));
        for (method, endpoint) in route.methods {
            let filter = MethodFilter::try_from(method).expect("routes use standard methods");
            methods = methods.on_service(filter, service(endpoint));
        }
        // Eureka reads `apps/;v=1` as an empty name, which axum does not capture at the end of a path.
        if is_eureka(route.path) && route.path.ends_with('}') {
            router = router.route(route.path.trim_end_matches(|character| character != '/'), methods.clone());
        }
        router = router.route(route.path, methods);
    }
    router.fallback_service(any_service(service_fn(move |request: Request| {
        let (access, label) = routes::unmatched(request.uri().path());
        middleware(Arc::new(Endpoint::new(fallback::not_found, access, label)), request).map(Ok)
    })))
}

/// Matches a path without serving it, and returns the endpoint and its decoded parameters, or `None` if the path is
/// not a valid URI. Never use this for authorization.
pub(crate) fn lookup(method: &Method, path: &str) -> Option<(Arc<Endpoint>, Vec<String>)> {
    async fn report(endpoint: Arc<Endpoint>, mut request: Request) -> Response {
        let parameters = request.extract_parts::<RawPathParams>().await;
        let values: Vec<String> = parameters.iter().flatten().map(|(_, value)| value.to_owned()).collect();
        Extension((endpoint, values)).into_response()
    }
    static ROUTER: LazyLock<Router> = LazyLock::new(|| router(report));
    let request = Request::builder().method(method).uri(path).body(Body::empty()).ok()?;
    let Ok(mut response) = ROUTER.clone().oneshot(request).now_or_never()?;
    response.extensions_mut().remove()
}

/// Normalizes and matches a path, and returns its route and decoded parameters. For fuzzers and benchmarks.
#[doc(hidden)]
pub fn resolve_route(method: &Method, path: &str) -> Option<(&'static str, Vec<String>)> {
    let (endpoint, parameters) = lookup(method, &canonical_path(path))?;
    Some((endpoint.route?, parameters))
}

#[cfg(test)]
mod tests;
