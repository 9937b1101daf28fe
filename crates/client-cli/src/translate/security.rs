//! Translates authentication and TLS.
//!
//! Java code or a proxy can protect a server without any key, so the output never claims that a server was open. If
//! keys suggest authentication that cannot be translated, the node requires credentials until an operator decides.
//! Only the operator can allow an unprotected listener: without `--insecure`, such a node does not start.

use std::collections::BTreeSet;

use super::Output;
use super::identities::{ClientAuth, JWT_PREFIX, JwtIssuer};
use super::key_reader::{KeyReader, Sourced, abbreviate, parse_bool, parse_name};
use super::topology::{EurekaServers, Topology};
use crate::spring::is_secret;

const AUTH_FILE: &str = "/etc/rs-registry/auth.toml";
const CERT_FILE: &str = "/etc/rs-registry/server.pem";
const KEY_FILE: &str = "/etc/rs-registry/server.key";
const SPRING_DEFAULT_USER: &str = "user";
const UNKNOWN_USER: &str = "USER";
const NODE_CERT_FILE: &str = "/etc/rs-registry/node.pem";
const NODE_KEY_FILE: &str = "/etc/rs-registry/node.key";
/// The paths at which `install` puts the output of `init`.
const PEER_TLS_SETTINGS: [(&str, &str); 3] = [
    ("peer_tls_cert_file", NODE_CERT_FILE),
    ("peer_tls_key_file", NODE_KEY_FILE),
    ("peer_tls_ca_file", "/etc/rs-registry/ca.pem"),
];

pub(crate) struct Security {
    auth: Option<Auth>,
    issuer: Option<JwtIssuer>,
    /// Keys that suggest authentication with no equivalent.
    untranslated_auth_keys: Vec<String>,
    tls: Option<Tls>,
}

struct Auth {
    source_keys: Vec<String>,
    /// The server's own user first, then those in service URLs. Never empty.
    users: Vec<String>,
}

struct Tls {
    source_keys: Vec<String>,
    /// The certificate and private key, if they are PEM files that a node can use as they are.
    pem_files: Option<(String, String)>,
    client_auth: Option<ClientAuth>,
}

impl Security {
    pub(crate) fn read(keys: &mut KeyReader<'_>, servers: &EurekaServers) -> Self {
        let auth = read_auth(keys, servers);
        let issuer = JwtIssuer::read(keys);
        let is_regards = keys.is_set("regards.eureka.client.enabled");
        let mut untranslated_auth_keys = keys.enabled_keys(|key| {
            if is_regards && is_shared_regards_key(key) {
                return false;
            }
            // With basic auth, custom keys most likely just supply its user and password.
            let is_auth_key = is_single_sign_on_key(key) || (auth.is_none() && is_custom_auth_key(key));
            is_auth_key && (issuer.is_none() || !key.starts_with(JWT_PREFIX))
        });
        let from_environment = "spring.security.oauth2.resourceserver.opaquetoken.introspection-uri";
        if untranslated_auth_keys.is_empty() && keys.is_set(from_environment) {
            untranslated_auth_keys.push(from_environment.to_owned());
        }
        Self { auth, issuer, untranslated_auth_keys, tls: read_tls(keys) }
    }

    fn client_auth(&self) -> Option<&ClientAuth> {
        self.tls.as_ref()?.client_auth.as_ref()
    }

    fn has_header_auth(&self) -> bool {
        self.requires_auth() || self.issuer.is_some() || !self.untranslated_auth_keys.is_empty()
    }

    /// Whether the node gets an `auth_file`.
    pub(crate) fn may_require_auth(&self) -> bool {
        self.has_header_auth() || self.client_auth().is_some()
    }

    pub(crate) fn requires_auth(&self) -> bool {
        self.auth.is_some()
    }

    pub(crate) fn uses_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub(crate) fn default_user(&self) -> &str {
        self.auth.as_ref().and_then(|auth| auth.users.first()).map_or(UNKNOWN_USER, String::as_str)
    }

    fn write_auth_file(&self, topology: &Topology, output: &mut Output) {
        output.blank_line();
        let requires_certificate = self.client_auth().is_some_and(|it| it.is_required);
        if requires_certificate && self.has_header_auth() {
            output.todo(
                "the server required a client certificate in addition to a password or token, but on a node each \
                 entry below grants access alone; keep only those that you trust alone, or require the certificate \
                 at a proxy",
            );
        }
        if requires_certificate || self.issuer.is_some() {
            output.todo(if topology.is_in_place {
                "add a client certificate or token to the curl command that saves the registry"
            } else {
                "import and eureka_peer send no client certificate or JWT to the Eureka servers; let them in with \
                 a password, or through a proxy"
            });
        }
        match &self.auth {
            Some(auth) => auth.write(output),
            None if self.untranslated_auth_keys.is_empty() => output.todo(&format!("create {AUTH_FILE}")),
            None => Auth { source_keys: Vec::new(), users: vec![UNKNOWN_USER.to_owned()] }.write(output),
        }
        if let Some(client_auth) = self.client_auth() {
            client_auth.write_entry(output);
        }
        if let Some(issuer) = &self.issuer {
            issuer.write_entry(output);
        }
        output.setting("auth_file", AUTH_FILE);
    }

    pub(crate) fn write(
        &self,
        is_http_local: bool,
        allows_insecure: bool,
        topology: &Topology,
        output: &mut Output,
    ) {
        if !self.untranslated_auth_keys.is_empty() {
            output.blank_line();
            output.todo(&format!(
                "the server may use authentication that cannot be translated ({}); nodes accept only the \
                 identities in auth_file, so list every client there, or remove auth_file if \
                 /eureka/** needs no credentials",
                abbreviate(&self.untranslated_auth_keys)
            ));
        }
        if self.may_require_auth() {
            self.write_auth_file(topology, output);
        }
        if let Some(tls) = &self.tls {
            tls.write(output);
        }
        // An unauthenticated Raft port would bypass the authentication or TLS that the Eureka server had.
        // Even on loopback, it would let any local user bypass authentication.
        let has_raft_port = !topology.is_standalone();
        let needs_raft_tls =
            has_raft_port && (self.may_require_auth() || (self.uses_tls() && !topology.is_local()));
        if needs_raft_tls {
            output.blank_line();
            output.todo(&format!(
                "create the certificates that protect the Raft port: {}",
                certificate_steps(topology)
            ));
            PEER_TLS_SETTINGS.iter().for_each(|(key, path)| output.setting(key, *path));
        }
        let is_raft_open = !topology.is_local() && !needs_raft_tls;
        let missing = match (self.uses_tls(), self.may_require_auth()) {
            (true, true) => return,
            (true, false) => "authentication",
            (false, true) => "TLS",
            (false, false) => "TLS or authentication",
        };
        if is_http_local && !is_raft_open {
            return;
        }
        output.blank_line();
        let replacement = if allows_insecure {
            output.comment(&format!("This node listens without {missing}. Keep it on a trusted network."));
            output.setting("insecure", true);
            "replace `insecure` with"
        } else {
            output.todo(&format!(
                "this node will not start without {missing}, and the files do not show whether Java code or a \
                 proxy provided that for Eureka; add the settings that the file's comments list, or, on a trusted \
                 network, rerun with --insecure"
            ));
            "add"
        };
        output.comment(&format!("To secure the node, {}.", certificate_steps(topology)));
        let next = if topology.is_in_place { "Then" } else { "To use this file instead," };
        output.comment(&format!(
            "{next} {replacement} these settings, and give clients https URLs and credentials:"
        ));
        let mut settings = Vec::new();
        if !self.uses_tls() {
            settings.extend([("tls_cert_file", NODE_CERT_FILE), ("tls_key_file", NODE_KEY_FILE)]);
        }
        if has_raft_port && !needs_raft_tls {
            settings.extend(PEER_TLS_SETTINGS);
        }
        if !self.may_require_auth() {
            settings.push(("auth_file", AUTH_FILE));
        }
        settings.iter().for_each(|(key, path)| output.comment(&format!("  {key} = \"{path}\"")));
    }
}

fn certificate_steps(topology: &Topology) -> String {
    let mut seen = BTreeSet::new();
    let hosts = topology.nodes.iter().map(|node| node.host.as_str()).filter(|host| seen.insert(*host));
    let hosts = hosts.collect::<Vec<_>>().join(" ");
    // A shell would expand the brackets of an IPv6 address.
    let hosts = hosts.replace(['[', ']'], "");
    let usage = if topology.is_in_place {
        "this file in place of the generated node.toml"
    } else {
        "the eureka_peer tables below appended to each generated node.toml"
    };
    format!("run `rs-registry init {hosts}` and follow docs/install/install.md, with {usage}")
}

/// REGARDS gives all its services one file with these secrets. They do not protect its registry, which the
/// services poll without credentials. `key` must be canonical.
fn is_shared_regards_key(key: &str) -> bool {
    ["jwt.", "accesstoken.", "regards."].iter().any(|prefix| key.starts_with(prefix))
}

/// `key` must be canonical.
fn is_single_sign_on_key(key: &str) -> bool {
    const PREFIXES: [&str; 10] = [
        "spring.security.oauth2.",
        "spring.security.saml2.",
        "spring.ldap.",
        "spring.cloud.azure.activedirectory.",
        "security.oauth2.",
        "jhipster.security.",
        "keycloak.",
        "okta.",
        "auth0.",
        "cas.",
    ];
    PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

/// Whether Java code may read this key to authenticate clients. `key` must be canonical.
fn is_custom_auth_key(key: &str) -> bool {
    /// Frameworks define these, and their secrets are for other systems or are handled by [`read_auth`].
    const OTHER_PREFIXES: [&str; 11] = [
        "spring.",
        "server.",
        "management.",
        "endpoints.",
        "logging.",
        "info.",
        "eureka.instance.",
        "eureka.client.tls.",
        "security.user.",
        "encrypt.",
        "jasypt.",
    ];
    const OTHER_SYSTEMS: [&str; 9] =
        ["datasource", "database", "db", "jdbc", "redis", "mail", "rabbitmq", "kafka", "git"];
    const AUTH_WORDS: [&str; 9] =
        ["security", "auth", "authentication", "basicauth", "oauth", "oauth2", "jwt", "login", "apikey"];
    let is_other = OTHER_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
        || key.split('.').any(|segment| OTHER_SYSTEMS.contains(&segment));
    key.starts_with("spring.security.")
        || (!is_other && key.split('.').any(|segment| is_secret(segment) || AUTH_WORDS.contains(&segment)))
}

fn read_auth(keys: &mut KeyReader<'_>, servers: &EurekaServers) -> Option<Auth> {
    const NAME: [&str; 2] = ["spring.security.user.name", "security.user.name"];
    let has_user = keys.is_set(NAME[0]) || keys.is_set("spring.security.user.password");
    // Spring Boot 2 and later ignore this switch.
    let legacy_switch = if has_user { None } else { keys.take(&["security.basic.enabled"], parse_bool) };
    let has_legacy_user = keys.is_set(NAME[1]) || keys.is_set("security.user.password");
    let has_user = has_user || legacy_switch.map_or(has_legacy_user, |switch| switch.value);
    // Credentials in a service URL also reveal authentication that is configured in Java code.
    let has_credentials = servers.urls().any(|url| url.has_credentials);
    if !has_user && !has_credentials {
        return None;
    }
    if has_user != has_credentials {
        keys.assume(
            "every client sends a password, although Java code may admit clients without credentials to /eureka/**",
            "add `anonymous = \"write\"` at the top of auth_file and remove probe_networks, or they get a 401",
        );
    }
    let name = keys.take(&NAME, parse_name);
    let is_default_name = has_user && !NAME.iter().any(|key| keys.is_set(key));
    let own_user =
        name.as_ref().map(|name| name.value.as_str()).or(is_default_name.then_some(SPRING_DEFAULT_USER));
    let mut seen = BTreeSet::new();
    let users = own_user.into_iter().chain(servers.urls().filter_map(|url| url.user.as_deref()));
    let mut users: Vec<String> = users.filter(|user| seen.insert(*user)).map(str::to_owned).collect();
    if users.is_empty() {
        users.push(UNKNOWN_USER.to_owned());
    }
    Some(Auth { source_keys: name.into_iter().map(|name| name.key).collect(), users })
}

impl Auth {
    fn write(&self, output: &mut Output) {
        output.origin(&self.source_keys);
        output.todo(&format!(
            "create {AUTH_FILE}; `rs-registry hash --file PASSWORD_FILE` prints the password hash"
        ));
        for user in &self.users {
            output.comment("  [[user]]");
            output.comment(&format!("  name = \"{user}\""));
            output.comment("  password_hash = \"HASH\"");
            output.comment("  role = \"write\"");
        }
    }
}

fn read_tls(keys: &mut KeyReader<'_>) -> Option<Tls> {
    let enabled = keys.take(&["server.ssl.enabled"], parse_bool);
    let has_identity =
        ["key-store", "certificate", "bundle"].iter().any(|key| keys.is_set(&format!("server.ssl.{key}")));
    if !enabled.as_ref().map_or(has_identity || ClientAuth::is_enabled(keys), |enabled| enabled.value) {
        return None;
    }
    let bundle = keys.take(&["server.ssl.bundle"], parse_name);
    let client_auth = ClientAuth::read(keys, bundle.as_ref().map(|name| name.value.as_str()));
    let [certificate, private_key, key_password] = match &bundle {
        Some(Sourced { value: name, .. }) => ["certificate", "private-key", "private-key-password"]
            .map(|key| format!("spring.ssl.bundle.pem.{name}.keystore.{key}")),
        None => {
            ["certificate", "certificate-private-key", "key-password"].map(|key| format!("server.ssl.{key}"))
        }
    };
    let (certificate, private_key) =
        (keys.take(&[&certificate], parse_file), keys.take(&[&private_key], parse_file));
    if private_key.is_some() && keys.is_set(&key_password) {
        keys.warnings.push("the private key must be unencrypted; decrypt it with `openssl pkey`".to_owned());
    }
    let mut source_keys: Vec<String> =
        enabled.map(|it| it.key).into_iter().chain(bundle.map(|it| it.key)).collect();
    source_keys.extend(certificate.iter().chain(&private_key).map(|file| file.key.clone()));
    let pem_files = match (certificate, private_key) {
        (None, None) => None,
        (certificate, private_key) => Some((
            certificate.map_or(CERT_FILE.to_owned(), |file| file.value),
            private_key.map_or(KEY_FILE.to_owned(), |file| file.value),
        )),
    };
    Some(Tls { source_keys, pem_files, client_auth })
}

/// Accepts only a file system path. Spring also allows classpath resources and inline keys, which must not be printed.
pub(super) fn parse_file(text: &str) -> Result<String, &'static str> {
    let path = text.strip_prefix("file://").or(text.strip_prefix("file:")).unwrap_or(text);
    let is_path =
        !path.contains("-----") && path.chars().all(|c| c.is_alphanumeric() || "/._-@ ".contains(c));
    is_path.then(|| path.to_owned()).ok_or(
        "not a file path; save the PEM data at the path in tls_cert_file, tls_key_file or tls_client_ca_file",
    )
}

impl Tls {
    fn write(&self, output: &mut Output) {
        output.blank_line();
        output.origin(&self.source_keys);
        let (certificate, private_key) =
            self.pem_files.as_ref().map_or((CERT_FILE, KEY_FILE), |(a, b)| (a, b));
        if self.pem_files.is_none() {
            output.todo(&format!(
                "export the server's certificate and private key to {CERT_FILE} and {KEY_FILE}"
            ));
            output.comment(
                "  keytool -importkeystore -srckeystore KEYSTORE.jks -destkeystore KEYSTORE.p12  # JKS only",
            );
            output.comment(&format!("  openssl pkcs12 -in KEYSTORE.p12 -nokeys -out {CERT_FILE}"));
            output.comment(&format!("  openssl pkcs12 -in KEYSTORE.p12 -nocerts -nodes -out {KEY_FILE}"));
        }
        output.setting("tls_cert_file", certificate);
        output.setting("tls_key_file", private_key);
        if let Some(client_auth) = &self.client_auth {
            client_auth.write_setting(output);
        }
    }
}
