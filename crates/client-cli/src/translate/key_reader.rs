//! Reads Spring keys and tracks which of them were carried over, so that every other key can be given a reason.

use std::collections::{BTreeMap, BTreeSet};

use crate::spring::{Environment, OPAQUE, assumption, canonical_key, display_key};

/// A parsed value and the key that it came from.
pub(crate) struct Sourced<T> {
    pub key: String,
    pub value: T,
}

impl<T> Sourced<T> {
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Sourced<U> {
        Sourced { key: self.key, value: convert(self.value) }
    }
}

pub(crate) struct KeyReader<'a> {
    environment: &'a Environment,
    /// By canonical key: `None` if the key was carried over, otherwise why its value was rejected.
    outcomes: BTreeMap<String, Option<String>>,
    pub variables: BTreeSet<String>,
    pub defaulted: BTreeSet<String>,
    pub warnings: Vec<String>,
}

impl<'a> KeyReader<'a> {
    pub(crate) fn new(environment: &'a Environment) -> Self {
        Self {
            environment,
            outcomes: BTreeMap::new(),
            variables: BTreeSet::new(),
            defaulted: BTreeSet::new(),
            warnings: Vec::new(),
        }
    }

    pub(crate) fn is_set(&self, key: &str) -> bool {
        self.environment.is_set(key)
    }

    pub(crate) fn assume(&mut self, claim: &str, remedy: &str) {
        self.warnings.push(assumption(claim, remedy));
    }

    /// Reports the environment variables by which Spring gets settings that are not read here.
    pub(crate) fn check_unread_variables(&mut self) {
        for name in UNREAD_VARIABLES {
            let text = self.environment.get(name).unwrap_or_default().text;
            let has_settings = if name.starts_with("SPRING_") {
                !text.is_empty()
            } else {
                ["eureka.", "management.", "server.", "spring."].iter().any(|prefix| text.contains(prefix))
            };
            if has_settings {
                self.assume(
                    &format!("{name}, which is not read, changes nothing"),
                    "pass its settings in a file",
                );
            }
        }
    }

    /// Parses the first of `aliases` that is set. `parse` must reject text whose result depends on an
    /// [`OPAQUE`] character. Its error is a constant so that it cannot quote the value.
    pub(crate) fn take<T>(
        &mut self,
        aliases: &[&str],
        parse: impl FnOnce(&str) -> Result<T, &'static str>,
    ) -> Option<Sourced<T>> {
        let alias = aliases.iter().find(|key| self.is_set(key))?;
        let (key, expansion) = (display_key(alias), self.environment.get(alias)?);
        self.variables.extend(expansion.variables);
        self.defaulted.extend(expansion.defaulted);
        for other in aliases {
            self.outcomes
                .entry(canonical_key(other))
                .or_insert_with(|| Some(format!("{key} takes precedence")));
        }
        if expansion.text.is_empty() {
            self.outcomes.insert(canonical_key(alias), Some("the value is empty".to_owned()));
            return None;
        }
        let parsed = parse_decoded(&expansion.text, parse).map_err(|expected| {
            if !expansion.unresolved.is_empty() {
                let names = Vec::from_iter(expansion.unresolved).join(", ");
                format!("cannot resolve {names}; set it as an environment variable and rerun")
            } else if expansion.text.contains(OPAQUE) {
                format!("{expected} (placeholders named like a secret are not expanded)")
            } else {
                expected.to_owned()
            }
        });
        let reason = parsed.as_ref().err().cloned();
        self.warnings.extend(reason.iter().map(|reason| format!("{key} was not carried over: {reason}")));
        self.outcomes.insert(canonical_key(alias), reason);
        parsed.ok().map(|value| Sourced { key, value })
    }

    /// Parses a key without recording it as carried over or rejected.
    pub(crate) fn peek<T>(
        &self,
        key: &str,
        parse: impl FnOnce(&str) -> Result<T, &'static str>,
    ) -> Option<T> {
        parse_decoded(&self.environment.get(key)?.text, parse).ok()
    }

    /// The printable names of the enabled keys in the files whose canonical form satisfies `is_match`.
    pub(crate) fn enabled_keys(&self, is_match: impl Fn(&str) -> bool) -> Vec<String> {
        let matching = self.environment.properties().filter(|(key, _)| is_match(key) && self.is_enabled(key));
        matching.map(|(_, property)| property.display_name()).collect()
    }

    fn is_enabled(&self, key: &str) -> bool {
        let value = self.environment.get(key).unwrap_or_default().text.to_ascii_lowercase();
        !matches!(value.as_str(), "" | "none") && parse_bool(&value) != Ok(false)
    }

    /// `KEY: REASON` for each key in the files that was not carried over, then one line for all unrelated keys.
    pub(crate) fn unused(&self) -> Vec<String> {
        let (mut lines, mut unrelated) = (Vec::new(), Vec::new());
        for (key, property) in self.environment.properties() {
            let reason = match self.outcomes.get(key) {
                Some(None) => continue,
                Some(Some(rejection)) => Some(rejection.as_str()),
                None => for_key(key),
            };
            match reason {
                Some(reason) => lines.push(format!("{}: {reason}", property.display_name())),
                None => unrelated.push(property.display_name()),
            }
        }
        if !unrelated.is_empty() {
            let namespaces: BTreeSet<String> = unrelated.iter().map(|key| namespace(key)).collect();
            let count =
                if unrelated.len() == 1 { "1 key".to_owned() } else { format!("{} keys", unrelated.len()) };
            lines.push(format!("{}: {count} unrelated to Eureka", abbreviate(&Vec::from_iter(namespaces))));
        }
        lines
    }

    /// Warnings for enabled features that are unsupported and require an operator decision.
    pub(crate) fn unsupported(&self) -> impl Iterator<Item = String> {
        let enabled = NEEDS_ATTENTION.into_iter().filter(|key| self.is_enabled(key));
        enabled.filter_map(|key| Some(format!("{key}: {}", for_key(&canonical_key(key))?)))
    }
}

/// Comments may have any encoding, so a file's invalid bytes are rejected only here.
fn parse_decoded<T>(
    text: &str,
    parse: impl FnOnce(&str) -> Result<T, &'static str>,
) -> Result<T, &'static str> {
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Err("the value is not valid UTF-8; save the file as UTF-8");
    }
    parse(text)
}

/// `logging.*` for `logging.level.root`, and `spring.jpa.*` for `spring.jpa.show-sql`.
fn namespace(key: &str) -> String {
    let mut dots = key.match_indices('.').map(|(at, _)| at);
    dots.nth(usize::from(key.starts_with("spring."))).map_or(key.to_owned(), |at| format!("{}.*", &key[..at]))
}

/// Joins the first few names.
pub(crate) fn abbreviate(names: &[String]) -> String {
    const MAX_LISTED_NAMES: usize = 6;
    let listed = names[..names.len().min(MAX_LISTED_NAMES)].join(", ");
    if names.len() > MAX_LISTED_NAMES { format!("{listed}, …") } else { listed }
}

/// Accepts the same words as Spring.
pub(crate) fn parse_bool(text: &str) -> Result<bool, &'static str> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err("expected true or false"),
    }
}

/// Accepts names that are safe to print and to embed in a key, a URL or a path.
pub(crate) fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_name = text.chars().all(|c| c.is_alphanumeric() || "._-@+".contains(c));
    is_name.then(|| text.to_owned()).ok_or("expected a name of letters, digits and . _ - @ +")
}

const UNREAD_VARIABLES: [&str; 8] = [
    "CATALINA_OPTS",
    "JAVA_OPTS",
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "SPRING_APPLICATION_JSON",
    "SPRING_CONFIG_ADDITIONAL_LOCATION",
    "SPRING_CONFIG_LOCATION",
    "SPRING_CONFIG_NAME",
];

/// Keys that produce a warning, because ignoring them makes the result incomplete, unreachable or less secure.
pub(crate) const NEEDS_ATTENTION: [&str; 8] = [
    "management.server.port",
    "management.port",
    "spring.config.import",
    "spring.cloud.config.uri",
    "spring.security.oauth2.resourceserver.jwt.jws-algorithms",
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
        &["spring.security.oauth2.resourceserver.jwt.jws-algorithm"],
        "nodes accept every asymmetric algorithm that fits a key of the issuer; to restrict that, use keys_file",
    ),
    (
        &["spring.security.oauth2.resourceserver.jwt"],
        "an [[issuer]] in auth_file takes keys from discovery or keys_file, and permissions from its grants",
    ),
    (
        &["spring.security.oauth2", "security.oauth2", "jhipster.security"],
        "JWTs and single sign-on need an [[issuer]] in auth_file; opaque and HMAC-signed tokens are not supported",
    ),
    (&["spring.security", "security."], "authentication is enabled by auth_file, which lists all users"),
    (&["server.ssl.client-auth"], "has no effect without TLS"),
    (&["server.ssl.trust"], "client certificates are verified with tls_client_ca_file, which must be PEM"),
    (
        &["server.ssl.ciphers", "server.ssl.protocol", "server.ssl.enabled-protocols"],
        "TLS 1.2 and 1.3 are always enabled, with fixed cipher suites",
    ),
    (&["server.ssl", "spring.ssl"], "nodes read certificates and keys only from unencrypted PEM files"),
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
        "self-preservation counts expiring leases instead of renewals per minute",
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
        "remote regions are not fetched; to connect two clusters, see docs/clients/lanes.md",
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
        ],
        "tunes Eureka's peer replication; nodes replicate through Raft",
    ),
    (&["eureka.server.my-url"], "only identifies the server in its own service URLs"),
    (&["eureka.dashboard"], "the dashboard is always served at /"),
    (&["eureka.datacenter", "eureka.environment"], "only a label on Eureka's dashboard; see cluster_name"),
    (&["eureka."], "rs-registry has no equivalent setting"),
    (
        &["management.tracing", "management.otlp", "management.zipkin", "spring.zipkin", "spring.sleuth"],
        "traces are exported over OTLP/gRPC; set otlp_endpoint",
    ),
    (
        &["management.server.port", "management.server.address", "management.port", "management.address"],
        "nodes have no management listener; point health checks and scrapers at http_addr",
    ),
    (
        &["management.server.ssl", "management.ssl"],
        "health checks and metrics use the same TLS settings as the registry; see tls_cert_file",
    ),
    (
        &[
            "management.server.base-path",
            "management.server.servlet.context-path",
            "management.context-path",
            "management.endpoints.web.base-path",
            "management.endpoints.web.path-mapping",
            "management.endpoint.health.group",
            "endpoints.health.path",
            "endpoints.info.path",
            "spring.mvc.servlet.path",
        ],
        "health checks are at /readyz, /health, /actuator/health and /management/health, and metrics at /metrics; \
         update callers of other paths",
    ),
    (
        &["zuul.", "ribbon.", "hystrix.", "spring.cloud.gateway"],
        "rs-registry is not a gateway and does not proxy requests",
    ),
    (&["jhipster."], "configures JHipster's administration UI, which rs-registry does not include"),
];

/// Returns `None` if the key is unrelated to Eureka. `key` must be canonical.
fn for_key(key: &str) -> Option<&'static str> {
    let matches = |prefixes: &[&str]| prefixes.iter().any(|prefix| key.starts_with(&canonical_key(prefix)));
    REASONS.iter().find(|(prefixes, _)| matches(prefixes)).map(|(_, reason)| *reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_prefix_is_shadowed_by_an_earlier_one() {
        for (prefixes, reason) in REASONS {
            for prefix in *prefixes {
                assert_eq!(for_key(&canonical_key(prefix)), Some(*reason), "{prefix}");
            }
        }
    }
}
