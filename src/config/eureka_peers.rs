//! The Eureka servers that the cluster replicates to.

use std::path::PathBuf;

use rs_registry_core::registry::MAX_EUREKA_PEERS;
use rs_registry_support::http_client::ServerUrl;
use serde::Deserialize;

use super::server_list::{Server, ServerError, ServerList, expanded};
use super::{Config, Violation};

/// The API path used when the URL has none.
const DEFAULT_PATH: &str = "/eureka";

/// Maximum URLs per peer: enough for every node of a cluster plus a proxy or two.
const MOST_URLS: usize = 10;

/// A Eureka server, or another cluster, that this cluster replicates to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EurekaPeer {
    /// API URLs, as in a client's `serviceUrl`. All of them must point to the same registry.
    pub urls: Vec<ServerUrl>,
    /// File containing the password for the user in the URLs.
    pub password_file: Option<PathBuf>,
    /// CA bundle for HTTPS. Defaults to the system trust store.
    pub ca_file: Option<PathBuf>,
}

pub type EurekaPeers = ServerList<EurekaPeer>;

/// An `[[eureka_peer]]` table in the config file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Table {
    url: Option<String>,
    #[serde(default)]
    urls: Vec<String>,
    password_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
}

impl From<String> for Table {
    fn from(url: String) -> Self {
        Self { url: Some(url), urls: Vec::new(), password_file: None, ca_file: None }
    }
}

impl Server for EurekaPeer {
    type Table = Table;
    const EXPECTED: &'static str =
        "URL,... or [[eureka_peer]] tables with url or urls and optional password_file and ca_file";
    const MOST: usize = MAX_EUREKA_PEERS;

    fn new(table: Table) -> Result<Self, ServerError> {
        let urls: Vec<String> = table.url.into_iter().chain(table.urls).collect();
        if !(1..=MOST_URLS).contains(&urls.len()) {
            return Err(ServerError::UrlCount { most: MOST_URLS });
        }
        let url = |url: &String| Ok(url.parse::<ServerUrl>()?.or_path(DEFAULT_PATH));
        Ok(Self {
            urls: urls.iter().map(url).collect::<Result<_, ServerError>>()?,
            password_file: expanded(table.password_file)?,
            ca_file: expanded(table.ca_file)?,
        })
    }

    fn shown(&self) -> String {
        self.urls.iter().map(ToString::to_string).collect::<Vec<_>>().join(" or ")
    }

    /// Compares URLs ignoring credentials.
    fn is_same(&self, other: &Self) -> bool {
        self.urls.iter().any(|url| other.urls.iter().any(|it| it.to_string() == url.to_string()))
    }
}

impl Config {
    /// Rejects this node as its own peer: it would mistake its own clients for another server's.
    pub(super) fn check_eureka_peers(&self) -> Result<(), Violation> {
        let own = [self.http_addr.to_string(), self.advertised_http_addr().to_string()];
        let mut urls = self.eureka_peer.iter().flat_map(|peer| &peer.urls);
        match urls.find(|url| own.iter().any(|own| own == url.authority())) {
            None => Ok(()),
            Some(url) => Err(Violation {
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
    use crate::config::tests::{base, violation};
    use crate::config::{ConfigError, Flags};

    fn of_file(text: &str) -> Result<Config, ConfigError> {
        let mut file = tempfile::NamedTempFile::new().expect("create temp file");
        file.write_all(text.as_bytes()).expect("write temp file");
        Config::load(&Flags::from_pairs(base()), Some(file.path()), [])
    }

    #[test]
    fn a_list_of_urls_is_as_good_as_tables() {
        let text: EurekaPeers = "http://u:p@eureka-1:8761/eureka/, https://eureka-2".parse().unwrap();
        let shown = "http://eureka-1:8761/eureka,https://eureka-2/eureka";
        assert_eq!(text.to_string(), shown);
        let config = of_file(
            "[[eureka_peer]]\nurl = \"http://u@eureka-1:8761/eureka/\"\npassword_file = \"/p\"\n\
             [[eureka_peer]]\nurl = \"https://eureka-2\"\nca_file = \"/ca\"\n",
        );
        let peers = config.expect("valid config").eureka_peer;
        assert_eq!(peers.to_string(), shown);
        assert_eq!(peers[0].password_file.as_deref(), Some("/p".as_ref()));
        assert_eq!(peers[1].ca_file.as_deref(), Some("/ca".as_ref()));
        assert!(
            Config::load(&Flags::from_pairs(base()), None, []).expect("valid config").eureka_peer.is_empty()
        );
    }

    #[test]
    fn a_cluster_has_a_url_for_each_node() {
        let of = |urls: &str| of_file(&format!("[[eureka_peer]]\n{urls}\n"));
        let config = of("urls = [\"http://us1:8761/eureka/lane-eu/\", \"http://us2:8761/eureka/lane-eu/\"]");
        let peers = config.expect("valid config").eureka_peer;
        assert_eq!(peers.to_string(), "http://us1:8761/eureka/lane-eu or http://us2:8761/eureka/lane-eu");
        for none in ["ca_file = \"/ca\"", "urls = []"] {
            let error = of(none).expect_err(none).to_string();
            assert!(error.contains("entry 1 needs url"), "{error}");
        }
        let twice = of("url = \"http://a\"\n[[eureka_peer]]\nurls = [\"http://b\", \"http://a/eureka/\"]");
        assert!(twice.expect_err("duplicate peer").to_string().contains("duplicate server"));
    }

    #[test]
    fn what_is_wrong_is_told_without_the_password() {
        let error = "http://a,eureka-2:secret".parse::<EurekaPeers>().unwrap_err().to_string();
        assert!(
            error.starts_with("entry 2 is not a valid server URL") && !error.contains("secret"),
            "{error}"
        );
        let twice = "http://u:secret@a/eureka,http://a/eureka/".parse::<EurekaPeers>().unwrap_err();
        assert_eq!(twice.to_string(), "entry 2: duplicate server http://a/eureka");
        let many: Vec<String> = (0..=MAX_EUREKA_PEERS).map(|number| format!("http://e{number}")).collect();
        let too_many = many.join(",").parse::<EurekaPeers>().unwrap_err().to_string();
        assert_eq!(too_many, "too many servers: got 17, the maximum is 16");
        let unknown = of_file("[[eureka_peer]]\nurl = \"http://a\"\nuser = \"u\"\n").unwrap_err().to_string();
        assert!(unknown.contains("[[eureka_peer]]"), "{unknown}");
    }

    #[test]
    fn a_node_does_not_replicate_to_itself() {
        let (key, problem) =
            violation(|config| config.eureka_peer = format!("http://{}", config.http_addr).parse().unwrap());
        assert_eq!(key, "eureka_peer");
        assert!(problem.contains("is this node itself"), "{problem}");
    }
}
