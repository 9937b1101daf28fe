//! `GET /api/dashboard/sign-out?from=NAME`: makes the browser forget this user's password. Browsers discard
//! Basic credentials only after a 401, and then prompt for new ones.

use axum::http::request::Parts;

use crate::auth::audit::Requester;
use crate::http::answer::{Answer, ask_who, redirect};
use crate::http::request::Parameters;

/// Shown when the user cancels the login prompt.
const SIGNED_OUT: &str = "<!doctype html><html lang=\"en\"><title>rs-registry</title><h1>You are signed out.</h1>\
    <p><a href=\"../../\">Sign in again</a></p>";

/// Returns 401 for the user who is signing out, and redirects any other user to the dashboard.
pub fn answer(head: &Parts) -> Answer {
    let from = Parameters::new(head.uri.query()).first("from");
    let principal = Requester::of(&head.extensions).principal;
    if principal.is_some_and(|principal| from.as_deref() == Some(&*principal.name)) {
        return ask_who(&head.headers, SIGNED_OUT);
    }
    redirect("../../")
}
