//! Logs clients with a misconfigured Eureka URL. The clients themselves only report that no server responds.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use axum::http::Method;
use rs_registry_support::logging::TextThrottle;
use rs_registry_support::runtime::lock;

use crate::config::Config;
use crate::http::routing::{LeadsTo, Target};

/// Minimum interval between log lines for the same address.
const LOG_INTERVAL: Duration = Duration::from_secs(600);
/// Longer paths are truncated in the log.
const MAX_PATH_CHARS: usize = 200;

static LOGGED: Mutex<TextThrottle> = Mutex::new(TextThrottle::new(LOG_INTERVAL));

/// Eureka API path segments that are followed by names.
const COLLECTIONS: [&str; 4] = ["apps", "instances", "vips", "svips"];

/// Returns the Eureka URL that clients of this node should be configured with.
pub fn right_url(config: &Config) -> String {
    let scheme = if config.client_tls().is_some() { "https" } else { "http" };
    format!("{scheme}://{}/eureka/", config.advertised_http_addr())
}

/// Logs the request if it looks like a Eureka API call to the wrong path.
pub fn log_if_wrong(target: &Target, path: &str, from: SocketAddr, right_url: &str) {
    if has_slash_in_name(target, path) {
        log_slash_in_name(path, from);
    }
    if !seeks_api(target, path) {
        return;
    }
    if let Some(suppressed) = lock(&LOGGED).due(&from.ip().to_string()) {
        let path: String = path.chars().take(MAX_PATH_CHARS).collect();
        tracing::info!(
            target: "rs_registry::http::connection::wrong_url", %from, path, untold = suppressed,
            "client requested the Eureka API at the wrong path: set its service URL to {right_url}"
        );
    }
}

fn log_slash_in_name(path: &str, from: SocketAddr) {
    static LOGGED_SLASHES: Mutex<TextThrottle> = Mutex::new(TextThrottle::new(LOG_INTERVAL));
    if let Some(suppressed) = lock(&LOGGED_SLASHES).due(&from.ip().to_string()) {
        let path: String = path.chars().take(MAX_PATH_CHARS).collect();
        tracing::info!(
            target: "rs_registry::http::connection::wrong_url", %from, path, suppressed,
            "request path has too many segments; if the instance id or name contains a slash, remove it or encode it as %2F"
        );
    }
}

/// Whether the base URL is correct but the rest of the path matches no route.
fn has_slash_in_name(target: &Target, path: &str) -> bool {
    if target.leads_to != LeadsTo::Nothing {
        return false;
    }
    let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    let Some(start) = segments.iter().position(|segment| COLLECTIONS.contains(segment)) else {
        return false;
    };
    let (base, rest) = segments.split_at(start);
    // `apps/apps` comes from a base URL that ends with `apps/`.
    !matches!(rest, [_] | ["apps", "apps", ..])
        && Target::new(&Method::GET, &format!("/{}/apps", base.join("/"))).reads_all()
}

/// Whether an unmatched path is a Eureka path with the wrong prefix: `/apps/A`, `/eureka/eureka/apps/A`, or
/// `/eureka/apps/apps/A`. The last one matches the instance route, which does not allow `POST`.
fn seeks_api(target: &Target, path: &str) -> bool {
    let mut words = path.split('/').filter(|word| !word.is_empty());
    match target.leads_to {
        LeadsTo::Nothing => words.any(|word| word == "apps") && !has_slash_in_name(target, path),
        LeadsTo::OtherMethods(_) => words.find(|word| *word == "apps").and(words.next()) == Some("apps"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_eurekas_paths_behind_a_wrong_prefix_count() {
        let seeks = |method: Method, path: &str| seeks_api(&Target::new(&method, path), path);
        for path in ["/apps/A", "/eureka/eureka/apps/A", "/eureka/apps/apps/A", "/registry/eureka/apps/A"] {
            assert!(seeks(Method::POST, path), "{path}");
        }
        assert!(seeks(Method::GET, "/apps/") && seeks(Method::GET, "/eureka/eureka/apps/delta"));
        for path in
            ["/eureka/apps/A", "/v2/apps/A", "/eureka/apps/A/apps", "/eureka", "/favicon.ico", "/readyz"]
        {
            assert!(!seeks(Method::POST, path) && !seeks(Method::GET, path), "{path}");
        }
    }

    #[test]
    fn a_slash_in_a_name_is_not_blamed_on_the_base_url() {
        let classify = |path: &str| {
            let target = Target::new(&Method::PUT, path);
            (has_slash_in_name(&target, path), seeks_api(&target, path))
        };
        for path in [
            "/eureka/apps/A/host/a:80",
            "/eureka/apps/A/host/a:80/status",
            "/eureka/v2/apps/A/a/b/c/d/e/f/g/h/i",
            "/eureka/hold-900ms/lane-x/apps/A/a/b",
            "/eureka/instances/srv/apps/a",
            "/eureka/vips/team/apps",
        ] {
            assert_eq!(classify(path), (true, false), "{path}");
        }
        for path in
            ["/apps/A/a/b", "/eureka/eureka/apps/A/a", "/eureka/apps/apps/A/a", "/eureka/typo/apps/A/a"]
        {
            assert_eq!(classify(path), (false, true), "{path}");
        }
        assert_eq!(classify("/eureka/apps/A/a%2Fb"), (false, false));
    }
}
