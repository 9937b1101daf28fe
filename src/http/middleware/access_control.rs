//! Admission checks that run before a handler: host, per-address rate limit, authentication, role and
//! in-flight limit.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, header};
use percent_encoding::percent_decode_str;
use rs_registry_api::auth::AUTH_ERROR_HEADER;
use tokio::sync::Semaphore;

use super::host_filter::{ForeignHostError, HostFilter};
use super::sign_in::{self, UNAUTHORIZED_PAGE};
use crate::auth::audit::Requester;
use crate::auth::{
    AuthError, AuthVersion, Authenticator, PresentedCredentials, Principal, RateLimiter, Role, bearer_token,
};
use crate::config::{BasePath, Config};
use crate::http::extract::Arrival;
use crate::http::overload::InFlightPermit;
use crate::http::rejection::{log_stream_rejection, with_reason};
use crate::http::request::ConnectedClient;
use crate::http::response::{HttpResponse, empty, retry_after, text, unauthorized};
use crate::http::routing::{Endpoint, SessionUse, Shedding};
use crate::http::session::session;
use crate::http::state::AppState;

/// Fetch metadata header with which browsers mark a request as same-origin or cross-site.
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

const RATE_LIMIT_REASON: &str = "client_requests_per_second is exceeded for this address";

/// Shared by all connections.
pub struct AccessControl {
    /// `None` disables authentication.
    authenticator: Option<Authenticator>,
    host_filter: Option<HostFilter>,
    rate_limiter: Option<RateLimiter>,
    in_flight: Arc<Semaphore>,
    base_path: BasePath,
}

impl AccessControl {
    pub fn new(config: &Config, authenticator: Option<Authenticator>) -> Self {
        let per_second = NonZeroU32::new(config.client_requests_per_second);
        let burst = NonZeroU32::new(config.client_burst);
        let rate_limiter = per_second.map(|rate| RateLimiter::new(rate, burst.unwrap_or(rate)));
        Self {
            authenticator,
            host_filter: HostFilter::new(config),
            rate_limiter,
            in_flight: Arc::new(Semaphore::new(config.max_requests_in_flight)),
            base_path: config.http_base_path.clone(),
        }
    }

    pub fn authenticator(&self) -> Option<&Authenticator> {
        self.authenticator.as_ref()
    }

    /// Admits a request, or returns the rejection response. Hold the permit until the handler returns.
    /// Public routes need no permit.
    pub(crate) async fn admit<B>(
        &self,
        endpoint: &Endpoint,
        request: &mut Request<B>,
        arrival: &Arrival,
        state: &AppState,
    ) -> Result<(InFlightPermit, Requester), HttpResponse> {
        let client = &arrival.connection.client;
        self.check_host(request, client).map_err(|error| deny_host(endpoint, &error))?;
        let required_role = endpoint.access.role(request.method());
        if required_role.is_some() || endpoint.session == Some(SessionUse::SignIn) {
            self.check_rate(client).map_err(too_many_requests)?;
        }
        if let Some(authenticator) = &self.authenticator {
            sign_in::provide_accounts(endpoint, request, authenticator);
        }
        let Some(required_role) = required_role else {
            return Ok((InFlightPermit::Exempt, Requester::default()));
        };
        if required_role > Role::Read && is_cross_site(request.headers()) {
            return Err(with_reason(empty(StatusCode::FORBIDDEN), "cross-site write from a browser"));
        }

        // Subscribe before verifying credentials so that a stream misses no later change.
        let stream_version = match &self.authenticator {
            Some(authenticator) if endpoint.session == Some(SessionUse::Stream) => {
                Some(authenticator.auth_version())
            }
            _ => None,
        };
        let authenticated = self.authenticate(request.headers(), client).await;
        if let Some(response) = sign_in::password_prompt(endpoint, request, &authenticated) {
            return Err(response);
        }
        let principal = match authenticated {
            Ok(principal) => principal,
            Err(_) if sign_in::is_sign_out(endpoint, request.headers()) => {
                return Ok((InFlightPermit::Exempt, Requester::default()));
            }
            Err(rejection) => return Err(self.reject(&rejection, request)),
        };
        // Unit tests and the simulation have no auth file, and pass the principal with the request.
        #[cfg(any(test, feature = "injected-bugs"))]
        let principal = principal.or_else(|| request.extensions().get::<Arc<Principal>>().cloned());
        if let Some(principal) = &principal {
            if principal.role < required_role {
                return Err(deny_for_role(state, endpoint, arrival, principal, required_role));
            }
            if let Some(version) = stream_version {
                request.extensions_mut().insert(version.for_principal(principal));
            }
        }

        // Acquired last, so that requests that wait for a password verification cannot use up the permits.
        let Ok(permit) = self.in_flight.clone().try_acquire_owned() else {
            if endpoint.shedding == Shedding::Renewal {
                state.load_shedder.record_shed_renewal();
            }
            let response = retry_after(StatusCode::SERVICE_UNAVAILABLE, Duration::ZERO);
            return Err(with_reason(response, "max_requests_in_flight is reached"));
        };
        let connection = client.connection.clone();
        let requester = Requester { principal, from: Some(client.from), connection, reason: None };
        Ok((InFlightPermit::Held(permit), requester))
    }

    /// Admits a read-only stream, which does not count toward the in-flight limit. Returns a handle for
    /// detecting permission changes, or `None` if authentication is disabled.
    pub async fn admit_stream(
        &self,
        headers: &HeaderMap,
        client: &ConnectedClient,
    ) -> Result<Option<AuthVersion>, AuthError> {
        let from = client.from;
        if let Err(wait) = self.check_rate(client) {
            log_stream_rejection(from, RATE_LIMIT_REASON);
            return Err(AuthError::RateLimited(wait));
        }
        // Subscribe before verifying credentials so that no later change is missed.
        let permissions = self.authenticator.as_ref().map(Authenticator::auth_version);
        // Every role has read access.
        let principal = self
            .authenticate(headers, client)
            .await
            .inspect_err(|error| log_stream_rejection(from, error))?;
        Ok(permissions.zip(principal).map(|(version, principal)| version.for_principal(&principal)))
    }

    /// A request that names no host passes, because browsers always name one.
    pub(crate) fn check_host<B>(
        &self,
        request: &Request<B>,
        client: &ConnectedClient,
    ) -> Result<(), ForeignHostError> {
        let Some(filter) = &self.host_filter else { return Ok(()) };
        let authority = match request.uri().authority() {
            Some(authority) => Some(authority.as_str().as_bytes()),
            None => request.headers().get(header::HOST).map(HeaderValue::as_bytes),
        };
        authority.map_or(Ok(()), |authority| filter.check(authority, client.from))
    }

    /// Fails with the time until the client's address may send again.
    fn check_rate(&self, client: &ConnectedClient) -> Result<(), Duration> {
        match &self.rate_limiter {
            Some(limiter) => limiter.check(client.from.ip()),
            None => Ok(()),
        }
    }

    async fn authenticate(
        &self,
        headers: &HeaderMap,
        client: &ConnectedClient,
    ) -> Result<Option<Arc<Principal>>, AuthError> {
        let Some(authenticator) = &self.authenticator else {
            return Ok(None);
        };
        let authorization = headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
        let session = if authorization.is_none() { session(headers) } else { None };
        let presented =
            PresentedCredentials { authorization, session, certificate: client.certificate.as_deref() };
        authenticator.authenticate(presented, client.from.ip()).await.map(Some)
    }

    fn reject<B>(&self, rejection: &AuthError, request: &Request<B>) -> HttpResponse {
        let response = rejection_response(rejection, request.headers());
        match &self.authenticator {
            Some(authenticator) => sign_in::offer(response, request, authenticator, &self.base_path),
            None => response,
        }
    }
}

fn too_many_requests(wait: Duration) -> HttpResponse {
    with_reason(retry_after(StatusCode::TOO_MANY_REQUESTS, wait), RATE_LIMIT_REASON)
}

/// Records and rejects a request whose principal lacks the route's role.
fn deny_for_role(
    state: &AppState,
    endpoint: &Endpoint,
    arrival: &Arrival,
    principal: &Principal,
    required_role: Role,
) -> HttpResponse {
    let name = percent_decode_str(arrival.path.application().unwrap_or_default());
    let application = name.decode_utf8().unwrap_or_default().to_uppercase();
    let from = arrival.connection.client.from.ip();
    let forbidden = state.write_permissions.deny_for_role(principal, from, required_role, application);
    with_reason(forbidden_response(endpoint, forbidden.to_string()), forbidden)
}

fn deny_host(endpoint: &Endpoint, error: &ForeignHostError) -> HttpResponse {
    with_reason(forbidden_response(endpoint, error.to_string()), "the host is not a local name")
}

fn forbidden_response(endpoint: &Endpoint, message: String) -> HttpResponse {
    // Clients parse the body of any renewal response as an instance.
    if endpoint.shedding == Shedding::Renewal {
        empty(StatusCode::FORBIDDEN)
    } else {
        text(StatusCode::FORBIDDEN, "text/plain", message)
    }
}

/// Detects cross-site browser requests (CSRF): browsers attach cached credentials to them too. Eureka
/// clients send neither header.
fn is_cross_site(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get(SEC_FETCH_SITE) {
        return !matches!(site.as_bytes(), b"same-origin" | b"none");
    }
    let Some(origin) = headers.get(header::ORIGIN) else {
        return false;
    };
    let authority = |text: &str| text.parse::<Authority>().ok();
    let from = origin.to_str().ok().and_then(|origin| authority(origin.split_once("://")?.1));
    let to = headers.get(header::HOST).and_then(|host| authority(host.to_str().ok()?));
    from.is_none() || from != to
}

fn rejection_response(rejection: &AuthError, headers: &HeaderMap) -> HttpResponse {
    let challenge = || {
        let mut response = unauthorized(headers, UNAUTHORIZED_PAGE);
        if headers.get(header::AUTHORIZATION).is_some_and(|value| bearer_token(value.as_bytes()).is_some()) {
            // RFC 6750. OAuth clients then discard their cached token.
            let challenge = HeaderValue::from_static("Bearer realm=\"rs-registry\", error=\"invalid_token\"");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        response
    };
    let (mut response, code) = match rejection {
        AuthError::MissingCredentials => (challenge(), "missing"),
        AuthError::MalformedCredentials => (challenge(), "malformed"),
        AuthError::InvalidCredentials | AuthError::Rejected(_) => (challenge(), "rejected"),
        AuthError::NoGrant(_) => (empty(StatusCode::FORBIDDEN), "no_grant"),
        AuthError::KeysUnavailable(_) => {
            (retry_after(StatusCode::SERVICE_UNAVAILABLE, Duration::ZERO), "unavailable")
        }
        AuthError::Busy => {
            return with_reason(retry_after(StatusCode::SERVICE_UNAVAILABLE, Duration::ZERO), rejection);
        }
        AuthError::RateLimited(wait) => {
            return with_reason(retry_after(StatusCode::TOO_MANY_REQUESTS, *wait), rejection);
        }
    };
    // The reason is a header, because clients parse the body of a renewal's response.
    let reason = format!("{code}; {rejection}").replace(|c: char| c != ' ' && !c.is_ascii_graphic(), "?");
    if let Ok(reason) = HeaderValue::try_from(reason) {
        response.headers_mut().insert(AUTH_ERROR_HEADER, reason);
    }
    with_reason(response, rejection)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_cross_site_requests() {
        let is_rejected = |request_headers: &[(&'static str, &'static str)]| {
            let headers = request_headers
                .iter()
                .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
            is_cross_site(&headers.chain([(header::HOST, HeaderValue::from_static("n1:8761"))]).collect())
        };
        for (request_headers, expected) in [
            (&[][..], false),
            (&[("sec-fetch-site", "same-origin")], false),
            (&[("sec-fetch-site", "none")], false),
            (&[("sec-fetch-site", "same-site")], true),
            (&[("sec-fetch-site", "cross-site")], true),
            (&[("sec-fetch-site", "cross-site"), ("origin", "http://n1:8761")], true),
            (&[("origin", "http://n1:8761")], false),
            (&[("origin", "https://N1:8761")], false),
            (&[("origin", "http://n1:8762")], true),
            (&[("origin", "http://n1")], true),
            (&[("origin", "null")], true),
            (&[("origin", "http://")], true),
        ] {
            assert_eq!(is_rejected(request_headers), expected, "{request_headers:?}");
        }
    }

    #[test]
    fn retry_after_rounds_up_to_whole_seconds() {
        let seconds =
            |wait| retry_after(StatusCode::TOO_MANY_REQUESTS, wait).headers()[header::RETRY_AFTER].clone();
        assert_eq!(seconds(Duration::ZERO), "1");
        assert_eq!(seconds(Duration::from_millis(1001)), "2");
    }
}
