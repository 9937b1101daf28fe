//! What admission does differently for a browser: password prompts, single sign-on and signing out. No request of a
//! Eureka client is affected.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, header};

use crate::auth::{AuthError, Authenticator, IdentitySource, Principal};
use crate::config::BasePath;
use crate::http::response::{HttpResponse, redirect, unauthorized};
use crate::http::routing::{Endpoint, SessionUse};
use crate::http::session::{PASSWORD_QUERY, SIGN_IN_PATH, has_only_session};

/// Shown when the user cancels the browser's login prompt.
pub(super) const UNAUTHORIZED_PAGE: &str = "<!doctype html><html lang=\"en\"><title>rs-registry</title>\
 <h1>Authentication required</h1>\
 <p>This registry requires a username and password. Reload the page to sign in.</p>\
 <p>Ask the registry operator for credentials. Users are defined in <code>auth_file</code>.</p>";

/// Only browsers send this header.
const SEC_FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");

/// Passes the current accounts to the handlers that work with sessions.
pub(super) fn provide_accounts<B>(
    endpoint: &Endpoint,
    request: &mut Request<B>,
    authenticator: &Authenticator,
) {
    if endpoint.session.is_some() {
        request.extensions_mut().insert(authenticator.accounts());
    }
}

/// Responds to the dashboard's link for signing in with a password: prompts until the browser sends one, and then
/// returns to the dashboard. `None` for any other request.
pub(super) fn password_prompt<B>(
    endpoint: &Endpoint,
    request: &Request<B>,
    authenticated: &Result<Option<Arc<Principal>>, AuthError>,
) -> Option<HttpResponse> {
    if endpoint.session != Some(SessionUse::Page) || request.uri().query() != Some(PASSWORD_QUERY) {
        return None;
    }
    Some(match authenticated {
        Ok(None) => redirect("./"),
        Ok(Some(principal)) if principal.source == IdentitySource::User => redirect("./"),
        Ok(Some(_)) | Err(_) => unauthorized(request.headers(), UNAUTHORIZED_PAGE),
    })
}

/// Whether the request only deletes its session cookie, which an expired session may do too.
pub(super) fn is_sign_out(endpoint: &Endpoint, headers: &HeaderMap) -> bool {
    endpoint.session == Some(SessionUse::SignOut) && has_only_session(headers)
}

/// Adapts a rejection to single sign-on: a browser is sent to the sign-in page instead of being prompted for a
/// password.
pub(super) fn offer<B>(
    mut rejection: HttpResponse,
    request: &Request<B>,
    authenticator: &Authenticator,
    base_path: &BasePath,
) -> HttpResponse {
    if request.headers().contains_key(header::AUTHORIZATION) {
        return rejection;
    }
    let Some(fetch_mode) = request.headers().get(SEC_FETCH_MODE) else { return rejection };
    let accounts = authenticator.accounts();
    let Some(option) = accounts.sign_in_options().next() else { return rejection };
    if fetch_mode == "navigate" {
        // A relative link also works behind a proxy that strips a prefix.
        let root = if request.uri().path() == "/" { String::new() } else { option.root_path(base_path) };
        return redirect(&(root + SIGN_IN_PATH));
    }
    if rejection.status() == StatusCode::UNAUTHORIZED {
        rejection.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    rejection
}
