//! Single sign-on for the dashboard, and `GET /api/whoami`.
//!
//! `GET /api/dashboard/sign-in` lists the ways to sign in. With `issuer`, it redirects to that provider, which
//! redirects back to `GET /api/dashboard/callback`. Both routes are public.

use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use quick_xml::escape::escape;
use ring::digest::{SHA256, digest};
use rs_registry_api::auth::Identity;
use rs_registry_support::input::printable;
use tokio::sync::Semaphore;

use super::dashboard::with_nosniff;
use super::listings::as_json;
use crate::auth::audit::Requester;
use crate::auth::{ANONYMOUS, Accounts, PendingSignIn, Role, SignInOption, describe_provider_error};
use crate::http::request::QueryParameters;
use crate::http::response::{HttpResponse, json_error, redirect, text, with_header};
use crate::http::session::{PASSWORD_QUERY, SIGN_IN_PATH, cookie, session, set_cookie, set_session};
use crate::http::state::AppState;

const PENDING_COOKIE: &str = "__Secure-rs-registry-sign-in";
const PENDING_SECS: u32 = 600;
const MAX_FRAGMENT_BYTES: usize = 2000;
/// The callback is public and calls the provider.
static REDEMPTIONS: Semaphore = Semaphore::const_new(16);

/// Only the browser knows the fragment of the link that was opened. A link with `data-renew` continues an expired
/// session, at most once in 30 s: a node that rejects the new session would otherwise cause a redirect loop, and a
/// broken provider would hide the password link.
const SCRIPT: &str = "for (const link of document.links) {\
    link.href += 'issuer' in link.dataset ? '&to=' + encodeURIComponent(location.hash) : location.hash; }\
    const renew = document.querySelector('[data-renew]');\
    if (renew && !(Date.now() - sessionStorage.renewedAt < 30000)) {\
    sessionStorage.renewedAt = Date.now(); location.replace(renew.href); }";
/// The dashboard's stylesheet requires authentication, so its colors are repeated here.
const STYLE: &str = ":root { color-scheme: light dark; font: 16px/1.5 system-ui, sans-serif; \
    --ground: #f6f7f6; --ink: #1b2421; --accent: #1f6f60; background: var(--ground); color: var(--ink) }\
    @media (prefers-color-scheme: dark) { :root { --ground: #121715; --ink: #e4ebe8; --accent: #6cc9b3 } }\
    main { max-width: 26rem; margin: 15vh auto; padding: 0 1rem; overflow-wrap: anywhere }\
    h1 { font-size: 1.5rem }\
    a { display: block; margin: .75rem 0; padding: .75rem; border: 1px solid var(--accent); border-radius: .5rem; \
    color: var(--accent); text-align: center; text-decoration: none }\
    a[data-issuer] { background: var(--accent); color: var(--ground) }";

pub(crate) async fn whoami(requester: Requester) -> HttpResponse {
    let identity = requester.principal.map(|principal| principal.identity());
    let (name, source, role) = (ANONYMOUS.to_owned(), "none".to_owned(), Role::Admin.as_str().to_owned());
    no_store(as_json(&identity.unwrap_or(Identity { name, source, role, ..Identity::default() })))
}

/// The auth file, if it offers single sign-on.
pub(super) fn accounts(head: &Parts) -> Option<&Accounts> {
    let accounts = head.extensions.get::<Arc<Accounts>>()?;
    accounts.sign_in_options().next().map(|_| &**accounts)
}

fn not_configured() -> HttpResponse {
    json_error(
        StatusCode::NOT_FOUND,
        "single sign-on is not configured; set client_id in an [[issuer]] of the auth file",
    )
}

pub(crate) async fn sign_in(State(state): State<Arc<AppState>>, head: Parts) -> HttpResponse {
    let Some(accounts) = accounts(&head) else { return not_configured() };
    let parameters = QueryParameters::new(head.uri.query());
    let issuer = parameters.first("issuer");
    let Some(option) = accounts.sign_in_options().find(|it| Some(it.url()) == issuer.as_deref()) else {
        return page(&state, accounts, StatusCode::OK, "", session(&head.headers).as_deref());
    };
    let host = head.headers.get("x-forwarded-host").or(head.headers.get(header::HOST));
    let host = host
        .and_then(|it| it.to_str().ok()?.split(',').next())
        .or(head.uri.authority().map(|it| it.as_str()));
    let root_url =
        option.root_url(host.unwrap_or_default().trim(), state.scheme() == "https", base_path(&state));
    let fragment = fragment(&parameters.first("to").unwrap_or_default()).to_owned();
    match option.begin(format!("{root_url}api/dashboard/callback"), fragment).await {
        Ok((url, pending)) => {
            let mut response = redirect(&url);
            let path = callback_path(&state, option);
            set_cookie(
                &mut response,
                &pending_cookie(&pending.state()),
                &pending.encode(),
                &path,
                Some(PENDING_SECS),
            );
            no_store(response)
        }
        Err(error) => failure(&state, accounts, &error),
    }
}

pub(crate) async fn sign_in_callback(State(state): State<Arc<AppState>>, head: Parts) -> HttpResponse {
    let Some(accounts) = accounts(&head) else { return not_configured() };
    finish(&state, accounts, &head).await.unwrap_or_else(|error| failure(&state, accounts, &error))
}

async fn finish(state: &AppState, accounts: &Accounts, head: &Parts) -> anyhow::Result<HttpResponse> {
    let parameters = QueryParameters::new(head.uri.query());
    let sent_state = parameters.first("state").unwrap_or_default();
    let pending = cookie(&head.headers, &pending_cookie(&sent_state)).and_then(PendingSignIn::decode);
    let pending = pending.filter(|pending| pending.state() == sent_state).context(
        "it took over 10 minutes, was started in another browser, or the dashboard is not served over HTTPS",
    )?;
    let option =
        accounts.sign_in_options().find(|it| it.url() == pending.issuer).context("unknown issuer")?;
    // RFC 9207: another configured provider must not answer for this one.
    ensure!(parameters.first("iss").is_none_or(|it| it == option.url()), "another provider responded");
    let Some(code) = parameters.first("code") else {
        let code = parameters.first("error").unwrap_or_default();
        let error = describe_provider_error(&code, parameters.first("error_description").as_deref());
        bail!("the provider responded with \"{error}\"");
    };
    let _permit = REDEMPTIONS.try_acquire().context("too many concurrent sign-ins; try again")?;
    let (token, root) = (option.finish(&pending, &code).await?, option.root_path(base_path(state)));
    let mut response = redirect(&format!("{root}{}", fragment(&pending.fragment)));
    set_session(&mut response, &token, &root);
    set_cookie(&mut response, &pending_cookie(&sent_state), "", &callback_path(state, option), None);
    Ok(no_store(response))
}

pub(super) fn sign_out(state: &AppState, accounts: &Accounts) -> HttpResponse {
    end_session(state, accounts, page(state, accounts, StatusCode::OK, "You are signed out.", None))
}

fn failure(state: &AppState, accounts: &Accounts, error: &anyhow::Error) -> HttpResponse {
    let reason = printable(&format!("{error:#}"));
    accounts.log_sign_in_failure(&reason);
    page(state, accounts, StatusCode::FORBIDDEN, &format!("Sign-in failed: {reason}."), None)
}

fn end_session(state: &AppState, accounts: &Accounts, mut response: HttpResponse) -> HttpResponse {
    let mut paths: Vec<String> =
        accounts.sign_in_options().map(|it| it.root_path(base_path(state))).collect();
    paths.dedup();
    paths.iter().for_each(|path| set_session(&mut response, "", path));
    response
}

fn base_path(state: &AppState) -> &str {
    &state.config.http_base_path
}

fn callback_path(state: &AppState, option: SignInOption<'_>) -> String {
    option.root_path(base_path(state)) + "api/dashboard/callback"
}

/// Each sign-in has its own cookie, so that several tabs can renew a session concurrently.
fn pending_cookie(state: &str) -> String {
    format!("{PENDING_COOKIE}-{}", state.get(..8).unwrap_or_default())
}

/// The dashboard keeps its view in the fragment, so nothing else is accepted as a destination.
fn fragment(to: &str) -> &str {
    let is_valid =
        to.starts_with('#') && to.len() <= MAX_FRAGMENT_BYTES && to.bytes().all(|it| it.is_ascii_graphic());
    if is_valid { to } else { "" }
}

fn no_store(response: HttpResponse) -> HttpResponse {
    let response = with_header(response, header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    with_header(response, header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"))
}

/// Lists the ways to sign in. It is served only under `api/dashboard/`, so its links are relative to that.
fn page(
    state: &AppState,
    accounts: &Accounts,
    status: StatusCode,
    message: &str,
    session: Option<&str>,
) -> HttpResponse {
    let link = |option: SignInOption<'_>| {
        let name = escape(option.url().split_once("://").map_or("", |(_, name)| name).trim_end_matches('/'));
        let url: String = form_urlencoded::byte_serialize(option.url().as_bytes()).collect();
        let (renew, note) = match (option.is_reachable(), session.is_some_and(|it| option.has_issued(it))) {
            (false, _) => ("", " (unreachable)"),
            (true, true) => (" data-renew", ""),
            (true, false) => ("", ""),
        };
        // The provider redirects to `dashboard_url`, so the pending cookie must be set on that host.
        let root = escape(option.dashboard_url().unwrap_or_else(|| "../../".to_owned()));
        format!(
            "<a href=\"{root}{SIGN_IN_PATH}?issuer={url}\" data-issuer{renew}>Sign in with {name}{note}</a>"
        )
    };
    let html = format!(
        "<!doctype html><html lang=\"en\"><meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <title>Sign in to {name}</title><style>{STYLE}</style><main><h1>Sign in to {name}</h1><p role=\"status\">{}</p>{}\
         <a href=\"../../?{PASSWORD_QUERY}\">Sign in with a password</a></main><script>{SCRIPT}</script>",
        escape(message),
        accounts.sign_in_options().map(link).collect::<String>(),
        name = escape(&state.config.cluster_name),
    );
    let [script, style] =
        [SCRIPT, STYLE].map(|text| BASE64_STANDARD.encode(digest(&SHA256, text.as_bytes())));
    let policy = format!(
        "default-src 'none'; script-src 'sha256-{script}'; style-src 'sha256-{style}'; base-uri 'none'; \
         frame-ancestors 'none'"
    );
    let mut response = no_store(with_nosniff(text(status, "text/html; charset=utf-8", html)));
    response
        .headers_mut()
        .extend(HeaderValue::try_from(policy).ok().map(|it| (header::CONTENT_SECURITY_POLICY, it)));
    response
}
