//! The Eureka servers that the cluster replicates to.

use std::path::PathBuf;

use rs_registry_core::registry::MAX_EUREKA_PEERS;
use rs_registry_support::http_client::ServerUrl;
use serde::Deserialize;

use super::server_list::{ServerEntry, ServerEntryError, ServerList, expand_optional_path};
use super::{Config, ConfigViolation};

/// The API path used when the URL has none.
const DEFAULT_PATH: &str = "/eureka";

/// Maximum URLs per peer: enough for every node of a cluster plus a proxy or two.
const MAX_URLS_PER_PEER: usize = 10;

/// A Eureka server, or another cluster, that this cluster replicates to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EurekaPeer {
    /// API URLs, as in a client's `serviceUrl`. All of them must point to the same registry.
    pub urls: Vec<ServerUrl>,
    /// File containing the password for the user in the URLs.
    pub password_file: Option<PathBuf>,
    /// CA bundle for HTTPS. Defaults to the system trust store.
    pub ca_file: Option<PathBuf>,
    /// File containing a bearer token, for URLs without a user.
    pub token_file: Option<PathBuf>,
    /// A client certificate chain and its key.
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
}

impl EurekaPeer {
    /// The first URL without its credentials, which identifies the peer on every node.
    pub fn name(&self) -> String {
        self.urls.first().map(ToString::to_string).unwrap_or_default()
    }
}

pub type EurekaPeers = ServerList<EurekaPeer>;

/// An `[[eureka_peer]]` table in the config file.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Table {
    url: Option<String>,
    #[serde(default)]
    urls: Vec<String>,
    password_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
}

impl From<String> for Table {
    fn from(url: String) -> Self {
        Self { url: Some(url), ..Self::default() }
    }
}

impl ServerEntry for EurekaPeer {
    type Table = Table;
    const EXPECTED: &'static str = "URL,... or [[eureka_peer]] tables with url or urls and optional password_file, token_file, cert_file, key_file and ca_file";
    const MAX_ENTRIES: usize = MAX_EUREKA_PEERS;

    fn new(table: Table) -> Result<Self, ServerEntryError> {
        let urls: Vec<String> = table.url.into_iter().chain(table.urls).collect();
        if !(1..=MAX_URLS_PER_PEER).contains(&urls.len()) {
            return Err(ServerEntryError::UrlCount { max: MAX_URLS_PER_PEER });
        }
        let url = |url: &String| Ok(url.parse::<ServerUrl>()?.or_path(DEFAULT_PATH));
        Ok(Self {
            urls: urls.iter().map(url).collect::<Result<_, ServerEntryError>>()?,
            password_file: expand_optional_path(table.password_file)?,
            ca_file: expand_optional_path(table.ca_file)?,
            token_file: expand_optional_path(table.token_file)?,
            cert_file: expand_optional_path(table.cert_file)?,
            key_file: expand_optional_path(table.key_file)?,
        })
    }

    fn redacted(&self) -> String {
        self.urls.iter().map(ToString::to_string).collect::<Vec<_>>().join(" or ")
    }

    /// Compares URLs ignoring credentials.
    fn is_same_server(&self, other: &Self) -> bool {
        self.urls.iter().any(|url| other.urls.iter().any(|it| it.to_string() == url.to_string()))
    }
}

impl Config {
    /// Rejects this node as its own peer: it would mistake its own clients for another server's.
    pub(super) fn check_eureka_peers(&self) -> Result<(), ConfigViolation> {
        if let Some(peer) =
            self.eureka_peer.iter().find(|peer| peer.cert_file.is_some() != peer.key_file.is_some())
        {
            let problem = format!("set both cert_file and key_file for {}", peer.redacted());
            return Err(ConfigViolation { key: "eureka_peer", problem });
        }
        let own_addr = [self.http_addr.to_string(), self.advertised_http_addr().to_string()];
        let mut urls = self.eureka_peer.iter().flat_map(|peer| &peer.urls);
        match urls.find(|url| own_addr.iter().any(|own_addr| own_addr == url.authority())) {
            None => Ok(()),
            Some(url) => Err(ConfigViolation {
                key: "eureka_peer",
                problem: format!("{url} is this node itself; list only Eureka servers and other clusters"),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::config::tests::{required_flags, violation};
    use crate::config::{ConfigError, ConfigFlags};

    fn load_file(text: &str) -> Result<Config, ConfigError> {
        let mut file = tempfile::NamedTempFile::new().expect("create temp file");
        file.write_all(text.as_bytes()).expect("write temp file");
        Config::load(&ConfigFlags::from_pairs(required_flags()), Some(file.path()), [])
    }

    #[test]
    fn url_list_and_tables_are_equivalent() {
        let text: EurekaPeers = "http://u:p@eureka-1:8761/eureka/, https://eureka-2".parse().unwrap();
        let redacted = "http://eureka-1:8761/eureka,https://eureka-2/eureka";
        assert_eq!(text.to_string(), redacted);
        let config = load_file(
            "[[eureka_peer]]\nurl = \"http://u@eureka-1:8761/eureka/\"\npassword_file = \"/p\"\n\
             [[eureka_peer]]\nurl = \"https://eureka-2\"\nca_file = \"/ca\"\n",
        );
        let peers = config.expect("valid config").eureka_peer;
        assert_eq!(peers.to_string(), redacted);
        assert_eq!(peers[0].password_file.as_deref(), Some("/p".as_ref()));
        assert_eq!(peers[1].ca_file.as_deref(), Some("/ca".as_ref()));
        assert!(
            Config::load(&ConfigFlags::from_pairs(required_flags()), None, [])
                .expect("valid config")
                .eureka_peer
                .is_empty()
        );
    }

    #[test]
    fn peer_accepts_multiple_urls() {
        let load_peer = |urls: &str| load_file(&format!("[[eureka_peer]]\n{urls}\n"));
        let config =
            load_peer("urls = [\"http://us1:8761/eureka/lane-eu/\", \"http://us2:8761/eureka/lane-eu/\"]");
        let peers = config.expect("valid config").eureka_peer;
        assert_eq!(peers.to_string(), "http://us1:8761/eureka/lane-eu or http://us2:8761/eureka/lane-eu");
        for without_url in ["ca_file = \"/ca\"", "urls = []"] {
            let error = load_peer(without_url).expect_err(without_url).to_string();
            assert!(error.contains("entry 1 needs url"), "{error}");
        }
        let duplicate =
            load_peer("url = \"http://a\"\n[[eureka_peer]]\nurls = [\"http://b\", \"http://a/eureka/\"]");
        assert!(duplicate.expect_err("duplicate peer").to_string().contains("duplicate server"));
    }

    #[test]
    fn errors_do_not_leak_passwords() {
        let error = "http://a,eureka-2:secret".parse::<EurekaPeers>().unwrap_err().to_string();
        assert!(
            error.starts_with("entry 2 is not a valid server URL") && !error.contains("secret"),
            "{error}"
        );
        let duplicate = "http://u:secret@a/eureka,http://a/eureka/".parse::<EurekaPeers>().unwrap_err();
        assert_eq!(duplicate.to_string(), "entry 2: duplicate server http://a/eureka");
        let many: Vec<String> = (0..=MAX_EUREKA_PEERS).map(|number| format!("http://e{number}")).collect();
        let too_many = many.join(",").parse::<EurekaPeers>().unwrap_err().to_string();
        assert_eq!(too_many, "too many servers: got 17, the maximum is 16");
        let unknown =
            load_file("[[eureka_peer]]\nurl = \"http://a\"\nuser = \"u\"\n").unwrap_err().to_string();
        assert!(unknown.contains("[[eureka_peer]]"), "{unknown}");
    }

    #[test]
    fn rejects_replication_to_self() {
        let (key, problem) =
            violation(|config| config.eureka_peer = format!("http://{}", config.http_addr).parse().unwrap());
        assert_eq!(key, "eureka_peer");
        assert!(problem.contains("is this node itself"), "{problem}");
    }
}
