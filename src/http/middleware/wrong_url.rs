//! Logs clients with a misconfigured Eureka URL. The clients themselves only report that no server responds.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use rs_registry_support::logging::DistinctLogThrottle;
use rs_registry_support::runtime::lock;

use crate::config::Config;
use crate::http::path::{canonical_path, segments};

/// Minimum interval between log lines for the same address.
const LOG_INTERVAL: Duration = Duration::from_secs(600);
/// Longer paths are truncated in the log.
const MAX_PATH_CHARS: usize = 200;

static LOG_THROTTLE: Mutex<DistinctLogThrottle> = Mutex::new(DistinctLogThrottle::new(LOG_INTERVAL));

/// Eureka API path segments that are followed by names.
const COLLECTIONS: [&str; 4] = ["apps", "instances", "vips", "svips"];

/// Returns the Eureka URL that clients of this node should be configured with.
fn expected_url(config: &Config) -> String {
    let scheme = if config.client_tls().is_some() { "https" } else { "http" };
    format!("{scheme}://{}/eureka/", config.advertised_http_addr())
}

/// Logs the request if it looks like a Eureka API call to the wrong path.
pub(crate) fn log_unknown_path(path: &str, from: SocketAddr, config: &Config) {
    if has_slash_in_name(path) {
        log_slash_in_name(path, from);
    } else if has_wrong_prefix(path) {
        log_wrong_prefix(path, from, config);
    }
}

pub(crate) fn log_unsupported_method(path: &str, from: SocketAddr, config: &Config) {
    if repeats_apps(path) {
        log_wrong_prefix(path, from, config);
    }
}

fn log_wrong_prefix(path: &str, from: SocketAddr, config: &Config) {
    let expected_url = expected_url(config);
    if let Some(suppressed) = lock(&LOG_THROTTLE).try_acquire(&from.ip().to_string()) {
        let path: String = path.chars().take(MAX_PATH_CHARS).collect();
        tracing::info!(
            %from, path, suppressed,
            "client requested the Eureka API at the wrong path: set its service URL to {expected_url}"
        );
    }
}

fn log_slash_in_name(path: &str, from: SocketAddr) {
    static SLASH_LOG_THROTTLE: Mutex<DistinctLogThrottle> =
        Mutex::new(DistinctLogThrottle::new(LOG_INTERVAL));
    if let Some(suppressed) = lock(&SLASH_LOG_THROTTLE).try_acquire(&from.ip().to_string()) {
        let path: String = path.chars().take(MAX_PATH_CHARS).collect();
        tracing::info!(
            %from,
            path,
            suppressed,
            "request path has too many segments; if the instance ID or name contains a slash, remove it or \
             encode it as %2F"
        );
    }
}

/// Detects an unescaped slash in a name: the base URL is correct, but the rest of the path matches no route.
fn has_slash_in_name(path: &str) -> bool {
    let segments: Vec<&str> = segments(path).collect();
    let Some(start) = segments.iter().position(|segment| COLLECTIONS.contains(segment)) else {
        return false;
    };
    let (base, rest) = segments.split_at(start);
    // `apps/apps` comes from a base URL that ends with `apps/`.
    !matches!(rest, [_] | ["apps", "apps", ..])
        && canonical_path(&format!("/{}/apps", base.join("/"))) == "/eureka/apps"
}

/// Whether an unmatched path is a Eureka path with the wrong prefix, such as `/apps/A` or `/eureka/eureka/apps/A`.
fn has_wrong_prefix(path: &str) -> bool {
    segments(path).any(|segment| segment == "apps") && !has_slash_in_name(path)
}

/// A registration at `/eureka/apps/apps/A` matches the instance route, which does not allow `POST`.
fn repeats_apps(path: &str) -> bool {
    segments(path).skip_while(|segment| *segment != "apps").nth(1) == Some("apps")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_only_eureka_paths_with_wrong_prefix() {
        for path in ["/apps/", "/apps/A", "/eureka/eureka/apps/delta", "/registry/eureka/apps/A"] {
            assert!(has_wrong_prefix(path), "{path}");
        }
        assert!(!has_wrong_prefix("/eureka") && !has_wrong_prefix("/favicon.ico"));
        assert!(repeats_apps("/eureka/apps/apps/A"));
        assert!(!repeats_apps("/eureka/apps/A/apps") && !repeats_apps("/readyz"));
    }

    #[test]
    fn slash_in_name_is_not_reported_as_wrong_prefix() {
        let classify = |path| (has_slash_in_name(path), has_wrong_prefix(path));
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
    }
}
