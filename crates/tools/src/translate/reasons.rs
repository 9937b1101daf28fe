//! Why a Spring key has no counterpart in the generated configuration.

use crate::spring::canonical_key;

/// Keys that produce a warning, because ignoring them makes the result incomplete or less secure.
pub(crate) const NEEDS_ATTENTION: [&str; 6] = [
    "spring.config.import",
    "spring.cloud.config.uri",
    "server.ssl.client-auth",
    "eureka.client.use-dns-for-fetching-service-urls",
    "eureka.shouldUseDns",
    "eureka.server.rate-limiter-enabled",
];

/// Key prefixes and their reason. The first match wins.
const REASONS: &[(&[&str], &str)] = &[
    (&["spring.profiles", "spring.config.activate"], "only selects which documents and files apply"),
    (
        &["spring.config.import", "spring.config.location", "spring.config.additional-location"],
        "imports are not followed; pass the imported files as additional arguments",
    ),
    (
        &["spring.cloud.config.server"],
        "rs-registry is not a config server; keep running Spring Cloud Config separately",
    ),
    (
        &["spring.cloud.config"],
        "the config server is not queried; pass the files that it serves as additional arguments",
    ),
    (
        &["spring.application", "eureka.instance.appname"],
        "nodes do not register themselves as an application",
    ),
    (
        &["spring.security.user.password", "security.user.password"],
        "passwords are never printed; hash it with `rs-registry hash` and put the hash in auth_file",
    ),
    (
        &["spring.security.user.role", "security.user.role"],
        "roles are read, write or admin, and are set in auth_file",
    ),
    (
        &["spring.security.oauth2", "security.oauth2", "jhipster.security"],
        "OAuth2 and JWT are not supported; use basic auth or tokens in auth_file",
    ),
    (&["spring.security", "security."], "authentication is enabled by auth_file, which lists all users"),
    (
        &["server.ssl.client-auth"],
        "client certificates are not verified; use auth_file, or terminate mutual TLS at a proxy",
    ),
    (&["server.ssl.trust"], "client certificates are not verified, so there is no trust store"),
    (
        &["server.ssl.ciphers", "server.ssl.protocol", "server.ssl.enabled-protocols"],
        "TLS 1.2 and 1.3 are always enabled, with fixed cipher suites",
    ),
    (&["server.ssl", "spring.ssl"], "TLS needs only tls_cert_file and tls_key_file, both unencrypted PEM"),
    (&["server.address"], "applies only to the Eureka server's own host"),
    (&["server.compression"], "registry responses are compressed whenever the client accepts gzip"),
    (&["server.shutdown", "spring.lifecycle"], "shutdown is always graceful; see stop_timeout_ms"),
    (
        &["server."],
        "configures the embedded servlet container; see max_connections and max_requests_in_flight",
    ),
    (
        &["eureka.client.use-dns", "eureka.client.eureka-server-dns-name", "eureka.shouldUseDns"],
        "peers are not discovered through DNS TXT records; list them in initial_cluster",
    ),
    (
        &["eureka.client.service-url", "eureka.serviceUrl"],
        "this zone is not listed in eureka.client.availability-zones for the region",
    ),
    (
        &["eureka.client.register-with-eureka", "eureka.client.fetch-registry"],
        "nodes replicate through Raft and are not Eureka clients of each other",
    ),
    (&["eureka.client"], "configures the server's embedded Eureka client, which nodes do not have"),
    (
        &["eureka.instance.lease"],
        "applies only to the server's own registration; each client sets its own lease",
    ),
    (
        &[
            "eureka.server.renewal-threshold",
            "eureka.server.expected-client-renewal",
            "eureka.instance.registry",
        ],
        "self-preservation counts overdue leases instead of renewals per minute",
    ),
    (&["eureka.instance"], "describes the server's own registration; nodes do not register themselves"),
    (&["eureka.server.eviction"], "expired leases are removed within 0.5 s, without an eviction timer"),
    (
        &["eureka.server.response-cache", "eureka.server.use-read-only-response-cache"],
        "there is no response cache delay; writes are visible immediately",
    ),
    (
        &[
            "eureka.server.wait-time-in-ms-when-sync-empty",
            "eureka.server.registry-sync",
            "eureka.numberRegistrySync",
        ],
        "a node restores the registry from its own disk and the Raft log at startup",
    ),
    (
        &["eureka.server.retention-time", "eureka.server.delta-retention", "eureka.server.disable-delta"],
        "the delta is always available and covers 180 s",
    ),
    (
        &["eureka.server.rate-limiter"],
        "rate limits are per client address; set client_requests_per_second and client_burst",
    ),
    (
        &["eureka.server.remote-region"],
        "remote regions are not fetched; to connect two clusters, see docs/sites.md",
    ),
    (
        &[
            "eureka.server.asg",
            "eureka.server.aws",
            "eureka.server.eip",
            "eureka.server.route53",
            "eureka.server.binding",
        ],
        "AWS integration is not supported",
    ),
    (
        &[
            "eureka.server.peer",
            "eureka.server.max-",
            "eureka.server.min-",
            "eureka.server.batch-replication",
            "eureka.server.enable-replicated",
            "eureka.server.number-of-replication",
            "eureka.server.sync-when",
            "eureka.server.my-url",
        ],
        "tunes Eureka's peer replication; nodes replicate through Raft",
    ),
    (&["eureka.dashboard"], "the dashboard is always served at /"),
    (&["eureka.datacenter", "eureka.environment"], "only a label on Eureka's dashboard; see cluster_name"),
    (&["eureka."], "rs-registry has no equivalent setting"),
    (
        &["management.tracing", "management.otlp", "management.zipkin", "spring.zipkin", "spring.sleuth"],
        "traces are exported over OTLP/gRPC; set otlp_endpoint",
    ),
    (
        &["management.", "endpoints.", "info."],
        "configures Actuator; nodes serve /actuator/health, /readyz and /metrics on http_addr",
    ),
    (&["logging.", "debug", "trace"], "configures Java logging; see log_filter and log_format"),
    (
        &["zuul.", "ribbon.", "hystrix.", "spring.cloud.gateway"],
        "rs-registry is not a gateway and does not proxy requests",
    ),
    (&["jhipster."], "configures JHipster's administration UI, which rs-registry does not include"),
    (&["spring."], "configures the Spring application rather than the registry"),
];

/// `key` must be canonical.
pub(crate) fn for_key(key: &str) -> &'static str {
    let matches = |prefixes: &[&str]| prefixes.iter().any(|prefix| key.starts_with(&canonical_key(prefix)));
    let reason = REASONS.iter().find(|(prefixes, _)| matches(prefixes));
    reason.map_or(
        "not a Eureka server setting; it matters only where a placeholder refers to it",
        |(_, reason)| reason,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_prefix_is_shadowed_by_an_earlier_one() {
        for (prefixes, reason) in REASONS {
            for prefix in *prefixes {
                assert_eq!(for_key(&canonical_key(prefix)), *reason, "{prefix}");
            }
        }
    }
}
