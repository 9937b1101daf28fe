//! Admission checks that run before a handler: per-address rate limit, authentication, role and in-flight
//! limit.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, header};
use percent_encoding::percent_decode_str;
use rs_registry_api::auth::AUTH_ERROR_HEADER;
use tokio::sync::Semaphore;

use crate::auth::audit::Requester;
use crate::auth::{
    AuthError, AuthVersion, Authenticator, IdentitySource, PresentedCredentials, Principal, RateLimiter,
    Role, bearer_token,
};
use crate::config::{BasePath, Config};
use crate::http::extract::Arrival;
use crate::http::overload::InFlightPermit;
use crate::http::rejection::{log_stream_rejection, with_reason};
use crate::http::request::ConnectedClient;
use crate::http::response::{HttpResponse, empty, redirect, retry_after, text, unauthorized};
use crate::http::routing::{Endpoint, SessionUse, Shedding};
use crate::http::session::{PASSWORD_QUERY, SIGN_IN_PATH, has_only_session, session};
use crate::http::state::AppState;

/// Shown when the user cancels the browser's login prompt.
const UNAUTHORIZED_PAGE: &str = "<!doctype html><html lang=\"en\"><title>rs-registry</title>\
 <h1>Authentication required</h1>\
 <p>This registry requires a username and password. Reload the page to sign in.</p>\
 <p>Ask the registry operator for credentials. Users are defined in <code>auth_file</code>.</p>";

/// Fetch metadata header with which browsers mark a request as same-origin or cross-site.
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const SEC_FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");

const RATE_LIMIT_REASON: &str = "client_requests_per_second is exceeded for this address";

/// Shared by all connections.
pub struct AccessControl {
    /// `None` disables authentication.
    authenticator: Option<Authenticator>,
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
        let from = client.from;
        let role = endpoint.access.role(request.method());
        let is_renewal = endpoint.shedding == Shedding::Renewal;
        if endpoint.session.is_some()
            && let Some(authenticator) = &self.authenticator
        {
            request.extensions_mut().insert(authenticator.accounts());
        }
        let is_limited = role.is_some() || endpoint.session == Some(SessionUse::SignIn);
        let limiter = if is_limited { self.rate_limiter.as_ref() } else { None };
        if let Some(Err(wait)) = limiter.map(|limiter| limiter.check(from.ip())) {
            return Err(with_reason(retry_after(StatusCode::TOO_MANY_REQUESTS, wait), RATE_LIMIT_REASON));
        }
        let Some(required_role) = role else {
            return Ok((InFlightPermit::Exempt, Requester::default()));
        };
        if required_role > Role::Read && is_cross_site(request.headers()) {
            return Err(with_reason(empty(StatusCode::FORBIDDEN), "cross-site write from a browser"));
        }
        let is_stream = endpoint.session == Some(SessionUse::Stream);
        let version =
            if is_stream { self.authenticator.as_ref().map(Authenticator::auth_version) } else { None };
        let principal = self.authenticate(request.headers(), client).await;
        if endpoint.session == Some(SessionUse::Page) && request.uri().query() == Some(PASSWORD_QUERY) {
            return Err(match principal {
                Ok(principal) if principal.as_ref().is_none_or(|it| it.source == IdentitySource::User) => {
                    redirect("./")
                }
                _ => unauthorized(request.headers(), UNAUTHORIZED_PAGE),
            });
        }
        let is_sign_out = endpoint.session == Some(SessionUse::SignOut);
        if is_sign_out && principal.is_err() && has_only_session(request.headers()) {
            return Ok((InFlightPermit::Exempt, Requester::default()));
        }
        let principal = principal.map_err(|rejection| self.reject(&rejection, request))?;
        // Unit tests and the simulation have no auth file, and pass the principal with the request.
        #[cfg(any(test, feature = "injected-bugs"))]
        let principal = principal.or_else(|| request.extensions().get::<Arc<Principal>>().cloned());
        if let Some((version, principal)) = version.zip(principal.as_ref()) {
            request.extensions_mut().insert(version.for_principal(principal));
        }
        if let Some(principal) = principal.as_ref().filter(|principal| principal.role < required_role) {
            let name = percent_decode_str(arrival.path.application().unwrap_or_default());
            let application = name.decode_utf8().unwrap_or_default().to_uppercase();
            let forbidden =
                state.write_permissions.deny_for_role(principal, from.ip(), required_role, application);
            // Clients parse the body of any renewal response as an instance.
            let response = if is_renewal {
                empty(StatusCode::FORBIDDEN)
            } else {
                text(StatusCode::FORBIDDEN, "text/plain", forbidden.to_string())
            };
            return Err(with_reason(response, forbidden));
        }
        // Acquired last, so that requests that wait for a password verification cannot use up the permits.
        let Ok(permit) = self.in_flight.clone().try_acquire_owned() else {
            if is_renewal {
                state.load_shedder.record_shed_renewal();
            }
            let response = retry_after(StatusCode::SERVICE_UNAVAILABLE, Duration::ZERO);
            return Err(with_reason(response, "max_requests_in_flight is reached"));
        };
        let connection = client.connection.clone();
        Ok((
            InFlightPermit::Held(permit),
            Requester { principal, from: Some(from), connection, reason: None },
        ))
    }

    /// Admits a read-only stream, which does not count toward the in-flight limit. Returns a handle for
    /// detecting permission changes, or `None` if authentication is disabled.
    pub async fn admit_stream(
        &self,
        headers: &HeaderMap,
        client: &ConnectedClient,
    ) -> Result<Option<AuthVersion>, AuthError> {
        let from = client.from;
        if let Some(Err(wait)) = self.rate_limiter.as_ref().map(|limiter| limiter.check(from.ip())) {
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

    /// With single sign-on, a browser is sent to the sign-in page instead of being prompted for a password.
    fn reject<B>(&self, rejection: &AuthError, request: &Request<B>) -> HttpResponse {
        let headers = request.headers();
        let mut response = rejection_response(rejection, headers);
        let mode = headers.get(SEC_FETCH_MODE).filter(|_| !headers.contains_key(header::AUTHORIZATION));
        let Some((mode, authenticator)) = mode.zip(self.authenticator.as_ref()) else { return response };
        match authenticator.accounts().sign_in_options().next() {
            // A relative link also works behind a proxy that strips a prefix.
            Some(_) if mode == "navigate" && request.uri().path() == "/" => response = redirect(SIGN_IN_PATH),
            Some(option) if mode == "navigate" => {
                response = redirect(&(option.root_path(&self.base_path) + SIGN_IN_PATH))
            }
            Some(_) if response.status() == StatusCode::UNAUTHORIZED => {
                response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            }
            _ => {}
        }
        response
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
    let reason = format!("{code}; {rejection}").replace(|it: char| it != ' ' && !it.is_ascii_graphic(), "?");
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
