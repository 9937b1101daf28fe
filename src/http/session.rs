//! The cookies and paths of single sign-on.

use axum::http::{HeaderMap, HeaderValue, header};

use crate::http::response::HttpResponse;

const SESSION_COOKIE: &str = "__Secure-rs-registry-session";
/// Browsers store up to 4,096 bytes per cookie, so a larger session is split.
const PART_BYTES: usize = 3900;
const MAX_PARTS: usize = 4;

/// Relative to the dashboard.
pub(crate) const SIGN_IN_PATH: &str = "api/dashboard/sign-in";
/// The query with which the dashboard's root asks the browser for a password. A browser then sends it to every path.
pub(crate) const PASSWORD_QUERY: &str = "sign-in=password";

pub(crate) fn cookie<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    let pairs =
        headers.get_all(header::COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut pairs = pairs.filter_map(|pair| std::str::from_utf8(pair).ok()?.trim().split_once('='));
    pairs.find(|(own, _)| *own == name).map(|(_, value)| value)
}

/// An empty value deletes the cookie. Without `max_age_secs`, it lasts until the browser closes.
pub(crate) fn set_cookie(
    response: &mut HttpResponse,
    name: &str,
    value: &str,
    path: &str,
    max_age_secs: Option<u32>,
) {
    let max_age = if value.is_empty() { Some(0) } else { max_age_secs };
    let max_age = max_age.map(|secs| format!("; Max-Age={secs}")).unwrap_or_default();
    // Lax rather than Strict, so that the provider's redirect and links from other sites arrive signed in.
    let cookie = format!("{name}={value}; Path={path}; HttpOnly; Secure; SameSite=Lax{max_age}");
    response
        .headers_mut()
        .extend(HeaderValue::try_from(cookie).ok().map(|value| (header::SET_COOKIE, value)));
}

/// Whether the request has a session, valid or not, and no header that takes precedence.
pub(crate) fn has_only_session(headers: &HeaderMap) -> bool {
    !headers.contains_key(header::AUTHORIZATION) && session(headers).is_some()
}

pub(crate) fn session(headers: &HeaderMap) -> Option<String> {
    headers.get(header::COOKIE)?;
    let parts = (0..MAX_PARTS).map_while(|index| cookie(headers, &format!("{SESSION_COOKIE}-{index}")));
    Some(parts.collect::<String>()).filter(|token| !token.is_empty())
}

/// An empty token ends the session.
pub(crate) fn set_session(response: &mut HttpResponse, token: &str, path: &str) {
    for index in 0..MAX_PARTS {
        let part = token.get(index * PART_BYTES..token.len().min((index + 1) * PART_BYTES));
        set_cookie(response, &format!("{SESSION_COOKIE}-{index}"), part.unwrap_or_default(), path, None);
    }
}
